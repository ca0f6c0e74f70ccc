//! Azurite, which Microsoft makes to stand for Azure Blob Storage in tests.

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
/// How many names it gives at once here; it is 5000 where nobody changes it.
pub const PAGE: usize = 50;
/// The bytes of its key.
const KEY: &[u8; 64] = b"tester-key-tester-key-tester-key-tester-key-tester-key-tester-ke";
/// Of the protocol.
const VERSION: &str = "2024-11-04";

/// One, with an account and an empty container.
#[derive(Debug)]
pub struct AzureServer {
    process: Process,
    dir: TempDir,
}

impl AzureServer {
    /// Where its files are, if there can be one on this machine.
    pub fn installed() -> Option<PathBuf> {
        tools::npm("azure")
    }

    /// Starts one, if there can be one on this machine.
    pub fn start() -> Option<Self> {
        let modules = Self::installed()?;
        let dir = TempDir::new().unwrap();
        let address = free_address();
        // It has no flag for the size of a page.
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

    /// What a program needs in its environment, with the right key or another.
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

    /// No client of ours makes one. Signed as "Authorize with Shared Key" in the documentation of the
    /// service says.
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
