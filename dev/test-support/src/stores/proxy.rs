//! A proxy for an S3 server that returns errors, hangs or drops connections.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

use super::S3Server;

/// How the proxy handles a request.
#[derive(Clone, Copy, Debug)]
pub enum Act {
    /// Forwards the request to the server.
    Pass,
    /// Responds with this status and an empty body.
    Status(u16),
    /// Forwards the request after this many milliseconds.
    Delay(u64),
    /// Never responds.
    Hang,
    /// Forwards the request and truncates the response after this many bytes.
    Cut(usize),
}

/// A request, such as `PUT /backups/p/a?partNumber=1...`, and the number of identical earlier requests.
pub struct ReceivedRequest<'a> {
    pub line: &'a str,
    pub before: usize,
}

type Rule = Arc<dyn Fn(ReceivedRequest<'_>) -> Act + Send + Sync>;

/// A proxy that records requests.
pub struct Proxy {
    address: SocketAddr,
    seen: Arc<Mutex<Vec<String>>>,
    task: JoinHandle<()>,
}

impl Proxy {
    pub async fn start(
        server: &S3Server,
        rule: impl Fn(ReceivedRequest<'_>) -> Act + Send + Sync + 'static,
    ) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let upstream = server.address();
        let seen = Arc::new(Mutex::new(Vec::new()));
        let log = Arc::clone(&seen);
        let rule: Rule = Arc::new(rule);
        let task = tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let (rule, log) = (Arc::clone(&rule), Arc::clone(&log));
                tokio::spawn(async move {
                    // Ignore client disconnects. The tests check the recorded requests.
                    let _ = serve(client, upstream.into(), &rule, &log).await;
                });
            }
        });
        Self {
            address,
            seen,
            task,
        }
    }

    pub fn seen(&self) -> Vec<String> {
        self.seen.lock().unwrap().clone()
    }

    pub fn count(&self, wanted: impl Fn(&str) -> bool) -> usize {
        self.seen().iter().filter(|it| wanted(it)).count()
    }

    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Serves one request and closes the connection.
async fn serve(
    mut client: TcpStream,
    upstream: SocketAddr,
    rule: &Rule,
    log: &Mutex<Vec<String>>,
) -> std::io::Result<()> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(client.read_u8().await?);
    }
    let head = String::from_utf8_lossy(&head).into_owned();
    let line = head
        .lines()
        .next()
        .unwrap_or_default()
        .replace(" HTTP/1.1", "");
    let range = header(&head, "range").unwrap_or_default();
    let line = format!("{line} {range}").trim_end().to_owned();
    let length = header(&head, "content-length").and_then(|it| it.parse().ok());
    let mut content = vec![0; length.unwrap_or(0)];
    client.read_exact(&mut content).await?;
    let before = {
        let mut log = log.lock().unwrap();
        let before = log.iter().filter(|it| **it == line).count();
        log.push(line.clone());
        before
    };
    let keep = match rule(ReceivedRequest {
        line: &line,
        before,
    }) {
        Act::Pass => usize::MAX,
        Act::Cut(bytes) => bytes,
        Act::Delay(millis) => {
            tokio::time::sleep(std::time::Duration::from_millis(millis)).await;
            usize::MAX
        }
        Act::Hang => {
            // Wait until the client disconnects.
            client.read_u8().await?;
            return Ok(());
        }
        Act::Status(status) => {
            let answer =
                format!("HTTP/1.1 {status} No\r\nconnection: close\r\ncontent-length: 0\r\n\r\n");
            return client.write_all(answer.as_bytes()).await;
        }
    };
    let mut server = TcpStream::connect(upstream).await?;
    let head = head.replacen("\r\n", "\r\nconnection: close\r\n", 1);
    server.write_all(head.as_bytes()).await?;
    server.write_all(&content).await?;
    let mut answer = Vec::new();
    server.read_to_end(&mut answer).await?;
    client.write_all(&answer[..answer.len().min(keep)]).await?;
    client.shutdown().await
}

fn header<'a>(head: &'a str, name: &str) -> Option<&'a str> {
    let mut lines = head.lines().filter_map(|it| it.split_once(": "));
    lines
        .find(|(it, _)| it.eq_ignore_ascii_case(name))
        .map(|(_, value)| value)
}
