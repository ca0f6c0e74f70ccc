//! The S3 server of the chaos test and the benchmarks, behind a proxy that can return 503 or stop responding.

use std::error::Error;
use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use tempfile::TempDir;
use testbed::cluster::{ports, versitygw};
use testbed::relay::{Mode, Relay};

pub(crate) const BUCKET: &str = "backups";
const KEY: &str = "chaos";
const SECRET: &str = "chaos-secret";
/// The startup timeout.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The object store, stopped on drop.
pub(crate) struct Store {
    server: Child,
    address: SocketAddrV4,
    relay: Relay,
    directory: TempDir,
}

impl Store {
    /// Starts the store, with its files below `parent`. Pods reach the proxy at an address of the host.
    pub(crate) fn start(machine: Ipv4Addr, parent: &Path) -> Result<Self, Box<dyn Error>> {
        let server = versitygw()?;
        let directory = tempfile::tempdir_in(parent)?;
        let objects = directory.path().join("objects");
        std::fs::create_dir_all(objects.join(BUCKET))?;
        let log = File::create(directory.path().join("log"))?;
        let [port] = ports::free()?;
        let address = SocketAddrV4::new(Ipv4Addr::LOCALHOST, port);
        // The server must exit with this process, even if this process is killed.
        let server = Command::new("setpriv")
            .args(["--pdeathsig", "KILL"])
            .arg(server.get_program())
            .args(["--port", &address.to_string(), "--quiet"])
            .args(["--access", KEY, "--secret", SECRET, "--keep-alive", "posix"])
            .arg(objects)
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()?;
        let relay = Relay::start((machine, 0), SocketAddr::V4(address), Mode::Up)?;
        let mut store = Self {
            server,
            address,
            relay,
            directory,
        };
        store.await_it()?;
        Ok(store)
    }

    fn await_it(&mut self) -> Result<(), Box<dyn Error>> {
        let start = Instant::now();
        while TcpStream::connect(self.address).is_err() {
            if self.server.try_wait()?.is_some() || start.elapsed() > TIMEOUT {
                let log = std::fs::read_to_string(self.directory.path().join("log"))?;
                return Err(format!("the object store did not start: {log}").into());
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        Ok(())
    }

    pub(crate) fn set_mode(&self, mode: Mode) {
        self.relay.set_mode(mode);
    }

    /// Returns the data of the S3 Secret for pods.
    pub(crate) fn secret(&self) -> [(&'static str, String); 5] {
        Self::fields(&format!("http://{}", self.relay.address()))
    }

    fn fields(endpoint: &str) -> [(&'static str, String); 5] {
        [
            ("region", "us-east-1".to_owned()),
            ("accessKeyID", KEY.to_owned()),
            ("secretAccessKey", SECRET.to_owned()),
            ("endpoint", endpoint.to_owned()),
            ("s3ForcePathStyle", "true".to_owned()),
        ]
    }

    /// Returns a credentials directory for direct access from the host, without the proxy.
    pub(crate) fn credentials(&self) -> Result<PathBuf, Box<dyn Error>> {
        let directory = self.directory.path().join("credentials");
        std::fs::create_dir_all(&directory)?;
        for (field, value) in Self::fields(&format!("http://{}", self.address)) {
            std::fs::write(directory.join(field), value)?;
        }
        Ok(directory)
    }

    /// Returns the directory that holds the bucket's objects as files.
    pub(crate) fn bucket_directory(&self) -> PathBuf {
        self.directory.path().join("objects").join(BUCKET)
    }

    pub(crate) fn log(&self) -> PathBuf {
        Path::new(self.directory.path()).join("log")
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.server.kill();
        let _ = self.server.wait();
    }
}
