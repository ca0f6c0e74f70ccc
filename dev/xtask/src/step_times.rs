//! Records how long each step of a test run takes, in the file that [`VARIABLE`] names.
//!
//! The runner, the tests that install a tool, and `.ci/run` all append to that file. A step gets one line when it starts
//! and another when it ends, so the file also shows what was running when a run was killed.

use std::fs::File;
use std::io::Write as _;
use std::time::Instant;

/// Nothing is recorded unless this environment variable is set.
pub const VARIABLE: &str = "DRUID_STEP_TIMES";

/// A step that ends when it is dropped.
#[derive(Debug)]
#[must_use]
pub struct Step {
    name: String,
    started: Instant,
}

impl Step {
    pub fn start(name: impl Into<String>) -> Self {
        let name = name.into();
        append(&format!("started  {name}\n"));
        Self {
            name,
            started: Instant::now(),
        }
    }
}

impl Drop for Step {
    fn drop(&mut self) {
        let seconds = self.started.elapsed().as_secs();
        append(&format!("{seconds:5} s  {}\n", self.name));
    }
}

/// Records an event that explains a duration.
pub fn note(message: &str) {
    append(&format!("         {message}\n"));
}

/// Uses a single write, so that the lines of concurrent processes do not mix. A failure does not fail the tests.
fn append(line: &str) {
    let Some(path) = std::env::var_os(VARIABLE) else {
        return;
    };
    let file = File::options().create(true).append(true).open(&path);
    if let Err(error) = file.and_then(|mut file| file.write_all(line.as_bytes())) {
        eprintln!("cannot record step times in {}: {error}", path.display());
    }
}
