//! Azurite, Microsoft's emulator for Azure Blob Storage.

use std::net::SocketAddrV4;
use std::path::PathBuf;
use std::process::Command;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use jiff::Timestamp;
use tempfile::TempDir;

use super::process::Process;
use super::signed::hmac;
use super::{BUCKET, free_address, http, tools, write_fields};

const ACCOUNT: &str = "tester";
/// The page size of listings. Azurite's default is 5000.
pub const PAGE: usize = 50;
/// The account key.
const KEY: &[u8; 64] = b"tester-key-tester-key-tester-key-tester-key-tester-key-tester-ke";
/// The API version.
const VERSION: &str = "2024-11-04";

/// A server with an account and an empty container.
#[derive(Debug)]
pub struct AzureServer {
    process: Process,
    dir: TempDir,
}

impl AzureServer {
    /// Returns the installation directory, if this machine can run Azurite.
    pub fn installed() -> Option<PathBuf> {
        tools::npm("azure")
    }

    /// Starts a server, if this machine can run Azurite.
    pub fn start() -> Option<Self> {
        let modules = Self::installed()?;
        let dir = TempDir::new().unwrap();
        let address = free_address();
        // Azurite has no flag for the page size.
        let script = format!(
            "require('./utils/constants').DEFAULT_LIST_BLOBS_MAX_RESULTS = {PAGE}; require('./main')"
        );
        let mut command = Command::new("node");
        command
            .current_dir(modules.join("node_modules/azurite/dist/src/blob"))
            .args(["--eval", &script, "--", "main.js"])
            .args(["--blobHost", "127.0.0.1"])
            .args(["--blobPort", &address.port().to_string()])
            .args(["--silent", "--disableTelemetry", "--location"])
            .arg(dir.path().join("blobs"))
            .env("AZURITE_ACCOUNTS", format!("{ACCOUNT}:{}", key()));
        let mut process = Process::spawn(&mut command, address, &dir.path().join("log"));
        process.wait();
        let server = Self { process, dir };
        server.create_container();
        Some(server)
    }

    /// `host:port`.
    pub fn address(&self) -> SocketAddrV4 {
        self.process.address()
    }

    /// For `--store-endpoint-override`: the account is a part of the path.
    pub fn endpoint(address: &str) -> String {
        format!("http://{address}/{ACCOUNT}")
    }

    /// Returns a client's environment variables, with a valid or an invalid key.
    pub fn variables(&self, right: bool) -> Vec<(String, String)> {
        let key = if right {
            key()
        } else {
            BASE64_STANDARD.encode("wrong")
        };
        let fields = [("storageAccount", ACCOUNT), ("storageKey", &key)];
        let directory = write_fields(self.dir.path(), &format!("credentials-{right}"), &fields);
        vec![("AZURE_APPLICATION_CREDENTIALS".to_owned(), directory)]
    }

    /// Creates the container with a Shared Key request, because druid never creates containers.
    fn create_container(&self) {
        #[allow(clippy::disallowed_methods, reason = "the server has the same clock")]
        let date = Timestamp::now().strftime("%a, %d %b %Y %H:%M:%S GMT");
        let date = date.to_string();
        let empty = "\n".repeat(11);
        let text = format!(
            "PUT\n{empty}x-ms-date:{date}\nx-ms-version:{VERSION}\n/{ACCOUNT}/{ACCOUNT}/{BUCKET}\nrestype:container"
        );
        let signature = BASE64_STANDARD.encode(hmac(KEY, text.as_bytes()));
        let endpoint = Self::endpoint(&self.address().to_string());
        http::ask(
            "PUT",
            &format!("{endpoint}/{BUCKET}?restype=container"),
            &[
                ("x-ms-date", &date),
                ("x-ms-version", VERSION),
                ("Authorization", &format!("SharedKey {ACCOUNT}:{signature}")),
            ],
            "",
        );
    }
}

fn key() -> String {
    BASE64_STANDARD.encode(KEY)
}
