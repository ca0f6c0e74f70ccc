//! A gateway in front of an S3 server that checks signatures against Alibaba's own client.

use std::net::SocketAddrV4;
use std::path::PathBuf;
use std::process::Command;

use super::process::Process;
use super::{S3_KEY, S3_SECRET, S3Server, free_address};

/// The service endpoint, reachable only with the gateway as HTTP proxy.
const SERVICE: &str = "http://oss.test";

/// A gateway with an empty bucket.
#[derive(Debug)]
pub struct AlibabaServer {
    process: Process,
    /// The backend that stores the objects.
    pub s3: S3Server,
    program: PathBuf,
    /// The region passed to clients. They use signature V4 if it is set, and V1 if it is empty.
    region: &'static str,
}

impl AlibabaServer {
    /// The region of the gateway.
    pub const REGION: &'static str = "test";

    /// Starts a gateway whose clients use `region`, which may be empty.
    pub fn start(region: &'static str) -> Self {
        let mut command = testbed::cluster::alibaba().unwrap();
        let program = command.get_program().into();
        let s3 = S3Server::start();
        let address = free_address();
        command.args(["serve", &address.to_string(), &s3.address().to_string()]);
        let mut process = Process::spawn(&mut command, address, &s3.beside("gateway.log"));
        process.wait();
        Self {
            process,
            s3,
            program,
            region,
        }
    }

    /// `host:port`.
    pub fn address(&self) -> SocketAddrV4 {
        self.process.address()
    }

    /// Returns a client's environment variables except for the proxy, with a valid or an invalid secret.
    pub fn variables(&self, right: bool) -> Vec<(String, String)> {
        let secret = if right { S3_SECRET } else { "wrong" };
        let fields = [
            ("storageEndpoint", SERVICE),
            ("accessKeyID", S3_KEY),
            ("accessKeySecret", secret),
            ("region", self.region),
        ];
        let directory = self.s3.write_fields(secret, &fields);
        vec![("ALICLOUD_APPLICATION_CREDENTIALS".to_owned(), directory)]
    }

    /// Copies the objects under a prefix with the vendor's multipart client, and returns their names.
    pub fn copy(&self, from: &str, to: &str) -> Vec<String> {
        let mut copy = Command::new(&self.program);
        copy.args(["copy", &format!("http://{}", self.address()), from, to]);
        let output = copy.output().unwrap();
        let text = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{text}");
        let names = String::from_utf8(output.stdout).unwrap();
        names.lines().map(str::to_owned).collect()
    }
}
