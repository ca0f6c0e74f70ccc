//! Starts etcd from the final backups, to check that they contain every acknowledged write.

use std::error::Error;
use std::fs::File;
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use tempfile::TempDir;
use testbed::cluster::ports;

use super::environment::{Environment, output_of};
use xtask::etcd;

const START_TIMEOUT: Duration = Duration::from_mins(1);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// A single-member cluster, stopped on drop.
pub(super) struct Restored {
    child: Child,
    client: SocketAddr,
    _directory: TempDir,
}

impl Restored {
    /// Restores the latest backup and starts the new etcd version on it, logging to `directory`.
    pub(super) fn start(
        environment: &Environment,
        directory: &Path,
    ) -> Result<Self, Box<dyn Error>> {
        let own = tempfile::tempdir()?;
        let data = own.path().join("data");
        let [client, peer] = ports::free()?;
        let url = |port: u16| format!("http://127.0.0.1:{port}");
        let cluster = [
            format!("--initial-cluster=default={}", url(peer)),
            format!("--initial-advertise-peer-urls={}", url(peer)),
        ];
        let mut restore = environment.on_backups("restore")?;
        restore
            .args(["--bump-revision=0", "--data-dir"])
            .arg(&data)
            .args(&cluster);
        output_of(&mut restore)?;
        let [_, (_, program)] = etcd::workspace_binaries()?;
        let log = File::create(directory.join("restored-etcd.log"))?;
        // etcd must exit with this process, even if this process is killed.
        let child = Command::new("setpriv")
            .args(["--pdeathsig", "KILL"])
            .arg(program)
            .arg("--data-dir")
            .arg(&data)
            .args(&cluster)
            .arg(format!("--listen-peer-urls={}", url(peer)))
            .arg(format!("--listen-client-urls={}", url(client)))
            .arg(format!("--advertise-client-urls={}", url(client)))
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()?;
        let client = SocketAddr::from((Ipv4Addr::LOCALHOST, client));
        let mut restored = Self {
            child,
            client,
            _directory: own,
        };
        restored.await_it()?;
        Ok(restored)
    }

    /// Returns the client URL.
    pub(super) fn url(&self) -> String {
        format!("http://{}", self.client)
    }

    fn await_it(&mut self) -> Result<(), Box<dyn Error>> {
        let start = Instant::now();
        while !serves(self.client).unwrap_or(false) {
            if let Some(status) = self.child.try_wait()? {
                return Err(format!("etcd exited on the restored data: {status}").into());
            }
            if start.elapsed() > START_TIMEOUT {
                let seconds = START_TIMEOUT.as_secs();
                return Err(format!("etcd did not become ready within {seconds} s").into());
            }
            std::thread::sleep(Duration::from_millis(100));
        }
        Ok(())
    }
}

impl Drop for Restored {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn serves(address: SocketAddr) -> std::io::Result<bool> {
    let mut stream = TcpStream::connect_timeout(&address, REQUEST_TIMEOUT)?;
    stream.set_read_timeout(Some(REQUEST_TIMEOUT))?;
    write!(stream, "GET /health HTTP/1.0\r\nHost: {address}\r\n\r\n")?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    Ok(answer.contains(r#""health":"true""#))
}
