//! Object store servers for tests. Each is built on first use.

use std::process::Command;

use super::tools::{ToolsError, store};
use xtask::go::Programs;

/// Returns a command for `versitygw`, an S3 server that stores objects as files.
pub fn versitygw() -> Result<Command, ToolsError> {
    let programs = Programs {
        what: "an S3 server",
        packages: &["./versitygw"],
    };
    Ok(Command::new(store(programs)?.join("versitygw")))
}

/// Returns a command for `fake-gcs-server`, which implements the Google Cloud Storage JSON API.
pub fn fake_gcs_server() -> Result<Command, ToolsError> {
    let programs = Programs {
        what: "a Google Cloud Storage emulator",
        packages: &["github.com/fsouza/fake-gcs-server"],
    };
    Ok(Command::new(store(programs)?.join("fake-gcs-server")))
}

/// Returns a command for the gateway in `druid/tests/stores/alibaba`.
pub fn alibaba() -> Result<Command, ToolsError> {
    let programs = Programs {
        what: "an Alibaba Cloud OSS emulator",
        packages: &["./alibaba"],
    };
    Ok(Command::new(store(programs)?.join("alibaba")))
}
