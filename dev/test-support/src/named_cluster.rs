//! Named clusters, managed through the command line as a developer would.

use std::path::PathBuf;
use std::process::{Command, Output, Stdio};

use serde_json::Value;
use testbed::cluster::Traces;

/// The exit code of `up` if the machine cannot run containers.
pub const UNABLE: i32 = 3;

/// A cluster private to one test. It is removed however the test ends.
pub struct Named(pub String);

impl Named {
    pub fn new(what: &str) -> Self {
        Self(format!("{what}-{}", std::process::id()))
    }

    pub fn command(&self, verb: &str) -> Command {
        let mut command = Command::new(crate::workspace_binary("testbed"));
        command
            .args(["cluster", verb, "--name", &self.0])
            .stdin(Stdio::null());
        command
    }

    pub fn run(&self, verb: &str) -> Output {
        self.command(verb).output().unwrap()
    }

    pub fn says(&self, verb: &str) -> String {
        let output = self.run(verb);
        assert!(output.status.success(), "{verb}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    pub fn directory(&self) -> PathBuf {
        testbed::root().join("target/cluster").join(&self.0)
    }

    pub fn record(&self) -> Option<Value> {
        let text = std::fs::read(self.directory().join("cluster.json")).ok()?;
        serde_json::from_slice(&text).unwrap()
    }

    pub fn pid(&self, process: &str) -> Option<i32> {
        let record = self.record()?;
        let processes = record["processes"].as_array()?;
        let it = processes.iter().find(|it| it["name"] == process)?;
        i32::try_from(it["pid"].as_i64()?).ok()
    }

    pub fn traces(&self) -> Traces {
        let network = &self.record().unwrap()["network"];
        let device = network["index"].as_u64().map(|it| format!("druid{it}"));
        let init = self.pid("init").unwrap();
        Traces::of(init, device.as_deref(), &self.directory()).unwrap()
    }

    /// Starts the cluster. Returns false and prints the reason if the machine cannot run containers.
    pub fn up(&self) -> bool {
        let output = self.run("up");
        if output.status.code() == Some(UNABLE) {
            crate::skip(String::from_utf8_lossy(&output.stderr));
            return false;
        }
        assert!(output.status.success(), "{output:?}");
        true
    }
}

impl Drop for Named {
    fn drop(&mut self) {
        let _ = self.run("down");
    }
}
