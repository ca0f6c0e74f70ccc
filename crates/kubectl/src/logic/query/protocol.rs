//! The messages between the plugin and the agent in a query pod. The two can have different versions.
//!
//! The plugin writes one [`Request`] as a line of JSON to the agent's stdin, and keeps stdin open while it wants the
//! result. The agent writes [`Frame`]s to its stdout. All frames share one ordered stream, so a plugin that has received
//! [`Frame::End`] has received all output.

use std::time::Duration;

use druid_backup_core::changes::BackupEnd;
use serde::{Deserialize, Serialize};

pub(crate) const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);
/// How long a started pod waits for its query.
pub(crate) const QUERY_WAIT: Duration = Duration::from_mins(5);
/// The file from which the query reads [`ProviderConfig::Text`].
pub(crate) const PIPED_CONFIG: &str = "/dev/stdin";

/// The input that must not be in the command line, which the API server's audit log records.
#[derive(Serialize, Deserialize)]
pub(crate) struct Request {
    pub(crate) provider_config: Option<ProviderConfig>,
    /// Requests [`Frame::BackupEnd`]. An older plugin cannot read that frame, and an older agent ignores this field.
    #[serde(default)]
    pub(crate) wants_backup_end: bool,
}

/// The source of `--encryption-provider-config`.
#[derive(Serialize, Deserialize)]
pub(crate) enum ProviderConfig {
    Text(String),
    /// The path of a Secret's value in the pod.
    Mounted(String),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Outcome {
    Exited(u8),
    Killed {
        signal: i32,
    },
    /// The file of [`ProviderConfig::Mounted`] does not exist.
    ConfigMissing,
    /// The agent could not run the query.
    Failed(String),
}

/// On the wire, a frame is a tag byte, the payload's length as a big-endian `u16`, and the payload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Frame {
    Stdout(Vec<u8>),
    Stderr(Vec<u8>),
    /// Distinguishes a silent query from a dead connection.
    Heartbeat,
    /// Where the backup ended when the query listed the store.
    BackupEnd(BackupEnd),
    End(Outcome),
}

impl Frame {
    pub(crate) const MAX_PAYLOAD: usize = u16::MAX as usize;

    /// Returns `None` if the payload is too long.
    pub(crate) fn encode(self) -> Option<Vec<u8>> {
        let (tag, payload) = match self {
            Self::Stdout(bytes) => (b'o', bytes),
            Self::Stderr(bytes) => (b'e', bytes),
            Self::Heartbeat => (b'h', Vec::new()),
            Self::BackupEnd(end) => (b'b', serde_json::to_vec(&end).ok()?),
            Self::End(outcome) => (b'x', serde_json::to_vec(&outcome).ok()?),
        };
        let length = u16::try_from(payload.len()).ok()?;
        Some([&[tag][..], &length.to_be_bytes(), &payload].concat())
    }

    pub(crate) fn decode(tag: u8, payload: Vec<u8>) -> Option<Self> {
        match tag {
            b'o' => Some(Self::Stdout(payload)),
            b'e' => Some(Self::Stderr(payload)),
            b'h' => Some(Self::Heartbeat),
            b'b' => serde_json::from_slice(&payload).ok().map(Self::BackupEnd),
            b'x' => serde_json::from_slice(&payload).ok().map(Self::End),
            _ => None,
        }
    }
}
