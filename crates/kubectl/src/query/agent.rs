//! The two processes in a query pod.
//!
//! `wait` is the container's main process. Its output would be logged on the node, so the plugin starts `run` through
//! exec instead. `run` stays connected to a socket of `wait`, and exits when its stdin closes. The pod therefore ends
//! with the plugin's connection, even if the plugin is killed.

use std::io;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::{ExitCode, Stdio};

use druid_backup::commands::history::END_FILE_VARIABLE;
use druid_backup_core::changes::BackupEnd;
use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWriteExt as _, BufReader, Stdout,
};
use tokio::net::{UnixListener, UnixStream};
use tokio::process::{ChildStdin, Command};
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

use crate::args::query::AgentCommand;
use crate::logic::query::protocol::{
    Frame, HEARTBEAT_INTERVAL, Outcome, ProviderConfig, QUERY_WAIT, Request,
};

const AGENT: [&str; 3] = ["druid", "kubectl", "query-agent"];

pub(super) fn wait_command() -> Vec<String> {
    AGENT
        .into_iter()
        .chain(["wait"])
        .map(str::to_owned)
        .collect()
}

pub(super) fn run_command(arguments: Vec<String>) -> Vec<String> {
    let prefix = AGENT.into_iter().chain(["run", "--"]);
    prefix.map(str::to_owned).chain(arguments).collect()
}

pub(crate) async fn run(command: &AgentCommand) -> ExitCode {
    let result = match command {
        AgentCommand::Wait => wait_for_query().await,
        AgentCommand::Run { arguments } => serve(arguments).await,
    };
    result.map_or_else(druid_common::exit::fail, |()| ExitCode::SUCCESS)
}

fn socket_path() -> PathBuf {
    std::env::temp_dir().join("query.sock")
}

fn backup_end_path() -> PathBuf {
    std::env::temp_dir().join("backup-end.json")
}

/// Returns `None` if the query has not reported where the backup ends.
fn read_backup_end() -> Option<BackupEnd> {
    serde_json::from_slice(&std::fs::read(backup_end_path()).ok()?).ok()
}

async fn wait_for_query() -> io::Result<()> {
    let listener = UnixListener::bind(socket_path())?;
    let Ok(accepted) = timeout(QUERY_WAIT, listener.accept()).await else {
        return Ok(());
    };
    let (query, _) = accepted?;
    wait_for_close(query).await
}

async fn wait_for_close(mut stream: impl AsyncRead + Unpin) -> io::Result<()> {
    tokio::io::copy(&mut stream, &mut tokio::io::sink())
        .await
        .map(drop)
}

/// Retries, because a container counts as running before its main process listens.
async fn connect_to_main_process() -> UnixStream {
    loop {
        match UnixStream::connect(socket_path()).await {
            Ok(stream) => return stream,
            Err(_) => sleep(std::time::Duration::from_millis(50)).await,
        }
    }
}

async fn serve(arguments: &[String]) -> io::Result<()> {
    let _keeps_pod_running = timeout(HEARTBEAT_INTERVAL, connect_to_main_process()).await?;

    let mut stdin = BufReader::new(tokio::io::stdin());
    let mut line = String::new();
    stdin.read_line(&mut line).await?;
    let request = serde_json::from_str(&line)?;

    let sender = Sender(Mutex::new(tokio::io::stdout()));
    let respond = async {
        let result = run_query(arguments, request, &sender).await;
        let outcome = result.unwrap_or_else(|error| Outcome::Failed(error.to_string()));
        sender.send(Frame::End(outcome)).await?;

        // An exit would end the container while output may still be on its way to the plugin.
        std::future::pending().await
    };
    tokio::select! {
        failed = respond => failed,
        failed = sender.send_heartbeats() => failed,
        closed = wait_for_close(stdin) => closed,
    }
}

async fn run_query(arguments: &[String], request: Request, sender: &Sender) -> io::Result<Outcome> {
    let input = match request.provider_config {
        Some(ProviderConfig::Text(text)) => text,
        Some(ProviderConfig::Mounted(path)) if !Path::new(&path).exists() => {
            return Ok(Outcome::ConfigMissing);
        }
        Some(ProviderConfig::Mounted(_)) | None => String::new(),
    };

    let mut query = Command::new(std::env::current_exe()?)
        .args(arguments)
        .env(END_FILE_VARIABLE, backup_end_path())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    let stdin = query.stdin.take().ok_or(io::ErrorKind::BrokenPipe)?;
    let stdout = query.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
    let stderr = query.stderr.take().ok_or(io::ErrorKind::BrokenPipe)?;
    tokio::try_join!(
        write_input(stdin, &input),
        sender.forward(stdout, Frame::Stdout),
        sender.forward(stderr, Frame::Stderr),
    )?;

    let status = query.wait().await?;
    if request.wants_backup_end
        && let Some(end) = read_backup_end()
    {
        sender.send(Frame::BackupEnd(end)).await?;
    }

    Ok(match status.code() {
        Some(code) => Outcome::Exited(u8::try_from(code).unwrap_or(u8::MAX)),
        None => Outcome::Killed {
            signal: status.signal().unwrap_or_default(),
        },
    })
}

async fn write_input(mut stdin: ChildStdin, input: &str) -> io::Result<()> {
    match stdin.write_all(input.as_bytes()).await {
        // A query that fails before it reads its input reports its own error.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        written => written,
    }
}

/// Writes one frame at a time.
struct Sender(Mutex<Stdout>);

impl Sender {
    async fn send(&self, frame: Frame) -> io::Result<()> {
        let bytes = frame.encode().ok_or(io::ErrorKind::InvalidInput)?;
        let mut stdout = self.0.lock().await;
        stdout.write_all(&bytes).await?;
        stdout.flush().await
    }

    async fn forward(
        &self,
        mut pipe: impl AsyncRead + Unpin,
        frame: fn(Vec<u8>) -> Frame,
    ) -> io::Result<()> {
        let mut buffer = vec![0; Frame::MAX_PAYLOAD];
        loop {
            let length = pipe.read(&mut buffer).await?;
            if length == 0 {
                return Ok(());
            }
            self.send(frame(buffer[..length].to_vec())).await?;
        }
    }

    async fn send_heartbeats(&self) -> io::Result<()> {
        loop {
            sleep(HEARTBEAT_INTERVAL).await;
            self.send(Frame::Heartbeat).await?;
        }
    }
}
