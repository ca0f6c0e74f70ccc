//! fake-gcs-server, which serves the Google Cloud Storage JSON API without authentication.

use std::net::SocketAddrV4;

use tempfile::TempDir;

use super::process::Process;
use super::{BUCKET, free_address, http};

/// A server with an empty bucket.
#[derive(Debug)]
pub struct GoogleServer {
    process: Process,
    _dir: TempDir,
}

impl GoogleServer {
    pub fn start() -> Self {
        let dir = TempDir::new().unwrap();
        let address = free_address();
        let mut command = testbed::cluster::fake_gcs_server().unwrap();
        command
            .args(["-scheme=http", "-host=127.0.0.1", "-backend=memory"])
            .arg(format!("-port={}", address.port()))
            .arg(format!("-public-host={address}"))
            .arg("-log-level=error");
        let mut process = Process::spawn(&mut command, address, &dir.path().join("log"));
        process.wait();
        let bucket = format!("{{\"name\": \"{BUCKET}\"}}");
        let url = format!("http://{address}/storage/v1/b?project=tests");
        let json = [("Content-Type", "application/json")];
        http::ask("POST", &url, &json, &bucket);
        Self { process, _dir: dir }
    }

    /// `host:port`.
    pub fn address(&self) -> SocketAddrV4 {
        self.process.address()
    }
}
