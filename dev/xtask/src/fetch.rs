//! Downloads files and computes their digests.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use sha2::{Digest as _, Sha256};

use crate::debian::search_path;
use crate::hex;

const PRINT_INTERVAL: Duration = Duration::from_secs(10);
const POLL_EVERY: Duration = Duration::from_millis(50);
/// A download is aborted after this many seconds without data.
const STALLED: &str = "60";

/// Downloads a file. The error is curl's message.
pub fn download(url: &str, to: &Path, megabytes: u64) -> Result<(), String> {
    download_within(url, to, megabytes, STALLED)
}

fn download_within(url: &str, to: &Path, megabytes: u64, stalled: &str) -> Result<(), String> {
    let text = |error: io::Error| error.to_string();
    let mut curl = Command::new("curl")
        .args(["--fail", "--location", "--silent", "--show-error"])
        .args(["--retry", "3", "--connect-timeout", "20"])
        .args(["--speed-limit", "1", "--speed-time", stalled, "--output"])
        .arg(to)
        .arg(url)
        .env("PATH", search_path())
        .stdin(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(text)?;
    let mut next = Instant::now() + PRINT_INTERVAL;
    while curl.try_wait().map_err(text)?.is_none() {
        std::thread::sleep(POLL_EVERY);
        if Instant::now() > next {
            let has = fs::metadata(to).map_or(0, |it| it.len()) / 1_000_000;
            eprintln!("  {has} of {megabytes} MB");
            next += PRINT_INTERVAL;
        }
    }
    let output = curl.wait_with_output().map_err(text)?;
    if output.status.success() {
        return Ok(());
    }
    Err(String::from_utf8_lossy(&output.stderr).trim().to_owned())
}

/// Returns the SHA-256 of a file.
pub fn digest(path: &Path) -> io::Result<String> {
    let mut file = File::open(path)?;
    let mut hash = Sha256::new();
    let mut buffer = vec![0; 1 << 20];
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(hex(hash.finalize().as_slice())),
            read => hash.update(&buffer[..read]),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stalled_download_times_out() {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", silent.local_addr().unwrap());
        let directory = tempfile::tempdir().unwrap();
        let why = download_within(&url, &directory.path().join("file"), 1, "1").unwrap_err();
        assert!(why.contains("too slow"), "{why}");
    }
}
