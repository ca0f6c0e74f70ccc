//! `cargo xtask bench`: benchmarks of a release build.

pub(crate) mod backup;
mod cpu_limit;
mod data;
mod etcd;
pub(crate) mod fleet;
pub(crate) mod growth;
mod measure;
pub(crate) mod operator;
pub(crate) mod outage;
mod process;
mod simulated;
pub(crate) mod upgrade;
pub(crate) mod write_gaps;

use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::path::PathBuf;
use std::time::Duration;

use clap::builder::RangedU64ValueParser;
use xtask::command::{Profile, build_druid};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

#[derive(clap::Args)]
struct DruidArg {
    /// The binary to measure. Default: a release build of this checkout
    #[arg(long, value_name = "FILE")]
    druid: Option<PathBuf>,
}

impl DruidArg {
    fn program(&self) -> Result<PathBuf> {
        let named = self.druid.clone();
        Ok(named.map_or_else(|| build_druid(Profile::Release), Ok)?)
    }
}

/// Parses the member count of a simulated Etcd.
fn members() -> RangedU64ValueParser<usize> {
    (1..=7).into()
}

/// Sends a GET request to a local port, accepting gzip as Prometheus does. Returns the raw headers and body.
fn get(port: u16, path: &str) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
    stream.set_read_timeout(Some(Duration::from_mins(2)))?;
    let headers = "Host: d\r\nAccept-Encoding: gzip\r\nConnection: close";
    write!(stream, "GET /{path} HTTP/1.1\r\n{headers}\r\n\r\n")?;
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer)?;
    Ok(answer)
}
