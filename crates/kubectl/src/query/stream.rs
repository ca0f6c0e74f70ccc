//! The plugin's side of the exec stream: sends the request, and prints the frames.

use std::io::{self, IsTerminal as _, Write as _};

use druid_backup_core::changes::BackupEnd;
use druid_common::output::{Stdout, eprint};
use kube::api::AttachedProcess;
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

use crate::connect::IDLE_TIMEOUT;
use crate::logic::query::display::{Content, LineBuffer, relayed_message};
use crate::logic::query::protocol::{Frame, Outcome, Request};

#[derive(Debug, Error)]
pub(super) enum StreamError {
    #[error("the connection to the query pod was closed")]
    Closed,
    #[error("the connection to the query pod failed: {0}")]
    Io(#[from] io::Error),
    #[error("{0}")]
    AgentFailed(String),
    #[error("the query pod has sent nothing for {} s", IDLE_TIMEOUT.as_secs())]
    Silent,
    #[error("the query pod has sent a message that this version of the plugin cannot read")]
    InvalidFrame,
}

pub(super) async fn exchange(
    mut agent: AttachedProcess,
    request: &Request,
    printer: &mut Printer,
) -> Result<Outcome, StreamError> {
    let mut stdin = agent.stdin().ok_or(StreamError::Closed)?;
    let frames = agent.stdout().ok_or(StreamError::Closed)?;
    let status = agent.take_status().ok_or(StreamError::Closed)?;

    let mut line = serde_json::to_vec(request).map_err(io::Error::from)?;
    line.push(b'\n');
    let conversation = async {
        stdin.write_all(&line).await?;
        receive(frames, printer).await
    };

    // The agent runs until the plugin disconnects, so every status is a failure. After a network error, kube resolves
    // the status, but does not close `frames`.
    tokio::select! {
        biased;
        status = status => {
            let message = status.and_then(|status| status.message);
            Err(message.map_or(StreamError::Closed, StreamError::AgentFailed))
        }
        outcome = conversation => outcome,
    }
}

async fn receive(
    mut frames: impl AsyncRead + Unpin,
    printer: &mut Printer,
) -> Result<Outcome, StreamError> {
    loop {
        let frame = timeout(IDLE_TIMEOUT, read_frame(&mut frames)).await;
        match frame.map_err(|_| StreamError::Silent)?? {
            Frame::Stdout(bytes) => {
                if printer.print_stdout(bytes).await.is_err() {
                    // A reader such as `head` has what it needs. `exit::after_output` fails for every other error.
                    return Ok(Outcome::Exited(0));
                }
            }
            Frame::Stderr(bytes) => printer.print_stderr(&bytes),
            Frame::Heartbeat => {}
            Frame::BackupEnd(end) => printer.backup_end = Some(end),
            Frame::End(outcome) => {
                printer.finish().await;
                return Ok(outcome);
            }
        }
    }
}

async fn read_frame(frames: &mut (impl AsyncRead + Unpin)) -> Result<Frame, StreamError> {
    let tag = frames.read_u8().await?;
    let mut payload = vec![0; frames.read_u16().await?.into()];
    frames.read_exact(&mut payload).await?;
    Frame::decode(tag, payload).ok_or(StreamError::InvalidFrame)
}

pub(super) struct Printer {
    /// `NAMESPACE/NAME`.
    etcd: String,
    content: Content,
    stdout: LineBuffer,
    stderr: LineBuffer,
    pub(super) backup_end: Option<BackupEnd>,
}

impl Printer {
    pub(super) fn new(etcd: String, content: Content) -> Self {
        Self {
            etcd,
            content,
            stdout: LineBuffer::default(),
            stderr: LineBuffer::default(),
            backup_end: None,
        }
    }

    async fn print_stdout(&mut self, bytes: Vec<u8>) -> io::Result<()> {
        if !io::stdout().is_terminal() {
            return write_stdout(bytes).await;
        }
        write_stdout(self.content.for_terminal(self.stdout.push(&bytes))).await
    }

    fn print_stderr(&mut self, bytes: &[u8]) {
        for line in self.stderr.push(bytes) {
            eprint(&relayed_message(&line, &self.etcd));
        }
    }

    async fn finish(&mut self) {
        let last_line = std::mem::take(&mut self.stdout).finish();
        // `exit::after_output` reports a failure.
        let _ = write_stdout(self.content.for_terminal(last_line)).await;
    }
}

/// Writes on another thread, so that the plugin handles signals while a pipe is full.
async fn write_stdout(bytes: Vec<u8>) -> io::Result<()> {
    tokio::task::spawn_blocking(move || Stdout.write_all(&bytes)).await?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn truncated_stream_has_no_outcome() {
        // Images of other versions send these bytes, so the encoding must not change.
        let stream = b"h\0\0o\0\0e\0\x01ax\0\x0c{\"Exited\":0}";
        let printer = || Printer::new("a/b".to_owned(), Content::Text);

        for end in 0..stream.len() {
            assert!(
                receive(&stream[..end], &mut printer()).await.is_err(),
                "{end}"
            );
        }
        assert_eq!(
            receive(&stream[..], &mut printer()).await.unwrap(),
            Outcome::Exited(0)
        );
    }
}
