//! Real object stores on loopback. They are installed once, run as child processes, and are killed on drop.

mod alibaba;
mod azure;
mod ceph;
mod google;
mod http;
mod openstack;
mod process;
pub mod proxy;
pub mod scripted;
mod signed;
mod tools;

use std::fs;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::{Path, PathBuf};
use std::process::Command;

use jiff::Timestamp;
use tempfile::TempDir;

pub use alibaba::AlibabaServer;
pub use azure::{AzureServer, PAGE as AZURE_PAGE};
pub use ceph::Ceph;
pub use google::GoogleServer;
pub use openstack::{OpenStack, PAGE as SWIFT_PAGE};
use process::Process;

/// The bucket that every server has.
pub const BUCKET: &str = "backups";

/// The account of the S3 server.
pub const S3_KEY: &str = "tester";
pub const S3_SECRET: &str = "tester-secret";
const S3_REGION: &str = "us-east-1";

/// `versitygw`, an S3 server that keeps its objects as files.
#[derive(Debug)]
pub struct S3Server {
    process: Process,
    dir: TempDir,
}

impl S3Server {
    /// Starts a server with an empty bucket.
    pub fn start() -> Self {
        Self::start_in(S3_REGION)
    }

    /// Like [`Self::start`], in another region.
    pub fn start_in(region: &str) -> Self {
        let server = Self::start_with(region, &[]);
        fs::create_dir(server.objects()).unwrap();
        server
    }

    /// Starts a server with a versioned bucket that locks each version for a day.
    pub fn start_locked() -> Self {
        let server = Self::start_with(S3_REGION, &["--versioning-dir"]);
        let lock = [("x-amz-bucket-object-lock-enabled", "true")];
        server.ask("PUT", "", "", &lock, "");
        let rule = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>\
            <Rule><DefaultRetention><Mode>GOVERNANCE</Mode><Days>1</Days></DefaultRetention></Rule>\
            </ObjectLockConfiguration>";
        server.ask("PUT", "", "object-lock=", &[], rule);
        server
    }

    /// Sends a raw request for the bucket or an object, and asserts that it succeeds.
    pub fn ask(&self, method: &str, key: &str, query: &str, headers: &[(&str, &str)], body: &str) {
        let path = format!("/{BUCKET}/{key}");
        let path = path.trim_end_matches('/');
        signed::ask(self.address(), method, path, query, headers, body);
    }

    fn start_with(region: &str, versions: &[&str]) -> Self {
        let program = testbed::cluster::versitygw().unwrap();
        let program = program.get_program();
        let dir = TempDir::new().unwrap();
        for directory in ["objects", "versions"] {
            fs::create_dir(dir.path().join(directory)).unwrap();
        }
        let address = free_address();
        let mut command = Command::new(program);
        command
            .args(["--port", &address.to_string(), "--quiet"])
            .args(["--access", S3_KEY, "--secret", S3_SECRET, "--keep-alive"])
            .args(["--region", region])
            .arg("posix");
        for flag in versions {
            command.arg(flag).arg(dir.path().join("versions"));
        }
        command.arg(dir.path().join("objects"));
        let mut process = Process::spawn(&mut command, address, &dir.path().join("log"));
        process.wait();
        Self { process, dir }
    }

    /// `host:port`.
    pub fn address(&self) -> SocketAddrV4 {
        self.process.address()
    }

    pub fn url(&self) -> String {
        format!("http://{}", self.address())
    }

    pub fn pid(&self) -> u32 {
        self.process.pid()
    }

    /// Returns a client's environment variables.
    pub fn variables(&self) -> Vec<(String, String)> {
        self.variables_for(&self.url(), S3_SECRET)
    }

    /// Like [`Self::variables`], with another endpoint or secret.
    pub fn variables_for(&self, url: &str, secret: &str) -> Vec<(String, String)> {
        s3_variables(self.dir.path(), url, secret)
    }

    /// Writes credential files, and returns their directory.
    pub fn write_fields(&self, name: &str, fields: &[(&str, &str)]) -> String {
        write_fields(self.dir.path(), name, fields)
    }

    /// Returns a path next to the server's data.
    pub fn beside(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Parts of uploads that are neither complete nor aborted.
    pub fn open_uploads(&self) -> Vec<PathBuf> {
        let mut files = Vec::new();
        let objects = self.dir.path().join("objects");
        collect(&objects.join(BUCKET).join(".sgwtmp"), &mut files);
        collect(&objects.join(".sgwtmp"), &mut files);
        files
    }

    /// Returns the directory that holds the bucket's objects.
    pub fn objects(&self) -> PathBuf {
        self.dir.path().join("objects").join(BUCKET)
    }
}

fn collect(directory: &Path, files: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(directory).into_iter().flatten() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            collect(&path, files);
        } else {
            files.push(path);
        }
    }
}

/// Returns an unused address below the ephemeral port range.
pub fn free_address() -> SocketAddrV4 {
    let [port] = testbed::cluster::ports::free().unwrap();
    SocketAddrV4::new(Ipv4Addr::LOCALHOST, port)
}

/// Writes one file per credential field, and returns the directory.
/// Writes credentials for the S3 server at `url` into `root`, and returns the environment that selects them.
pub fn s3_variables(root: &Path, url: &str, secret: &str) -> Vec<(String, String)> {
    let name = format!("credentials-{}-{secret}", url.replace(['/', ':'], "_"));
    let fields = [
        ("region", S3_REGION),
        ("accessKeyID", S3_KEY),
        ("secretAccessKey", secret),
        ("endpoint", url),
        ("s3ForcePathStyle", "true"),
    ];
    let directory = write_fields(root, &name, &fields);
    vec![
        ("AWS_APPLICATION_CREDENTIALS".to_owned(), directory),
        ("STORAGE_CONTAINER".to_owned(), BUCKET.to_owned()),
    ]
}

/// Returns the body of an S3 request that locks an object.
pub fn retention(until: Timestamp) -> String {
    format!(
        "<Retention><Mode>GOVERNANCE</Mode><RetainUntilDate>{until:.0}</RetainUntilDate></Retention>"
    )
}

fn write_fields(root: &Path, name: &str, fields: &[(&str, &str)]) -> String {
    let directory = root.join(name);
    fs::create_dir_all(&directory).unwrap();
    for (field, value) in fields {
        fs::write(directory.join(field), format!("{value}\n")).unwrap();
    }
    directory.to_str().unwrap().to_owned()
}
