//! A mock object store, for responses that no real server produces on demand.

use std::sync::{Arc, Mutex};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

/// A response: status, additional headers and body.
pub type Reply = (&'static str, String, String);

/// A mock server and the requests that it received.
pub struct Scripted {
    pub url: String,
    asked: Arc<Mutex<Vec<String>>>,
    task: JoinHandle<()>,
}

impl Scripted {
    pub async fn start(answer: impl Fn(&str, usize) -> Reply + Send + Sync + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let asked = Arc::new(Mutex::new(Vec::new()));
        let log = Arc::clone(&asked);
        let task = tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                // Ignore client disconnects. The tests check the recorded requests.
                let _ = serve(client, &answer, &log).await;
            }
        });
        Self { url, asked, task }
    }

    pub fn asked(&self) -> Vec<String> {
        self.asked.lock().unwrap().clone()
    }
}

impl Drop for Scripted {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Serves one request and closes the connection.
async fn serve(
    mut client: TcpStream,
    answer: impl Fn(&str, usize) -> Reply,
    log: &Mutex<Vec<String>>,
) -> std::io::Result<()> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(client.read_u8().await?);
    }
    let head = String::from_utf8_lossy(&head).into_owned();
    let length = head.lines().filter_map(|it| it.split_once(": "));
    let mut length = length.filter(|(name, _)| name.eq_ignore_ascii_case("content-length"));
    let length = length.next_back().map_or(0, |(_, it)| it.parse().unwrap());
    let mut content = vec![0; length];
    client.read_exact(&mut content).await?;
    let before = {
        let mut log = log.lock().unwrap();
        log.push(head.clone() + &String::from_utf8_lossy(&content));
        log.len() - 1
    };
    let (status, headers, body) = broken_rule(&head).map_or_else(
        || answer(&head, before),
        |rule| error("400 Bad Request", rule),
    );
    let length = body.len();
    let body = if head.starts_with("HEAD") { "" } else { &body };
    let answer = format!(
        "HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {length}\r\n{headers}\r\n{body}"
    );
    client.write_all(answer.as_bytes()).await?;
    client.shutdown().await
}

/// Returns the documented rule that a request breaks. The emulators do not enforce these rules.
fn broken_rule(head: &str) -> Option<&'static str> {
    let has = |text| head.contains(text);
    if head.starts_with('P') && !has("content-length: ") {
        Some("MissingContentLength")
    } else if has("uploadId=") && has("x-amz-server-side-encryption: ") {
        Some("InvalidArgument")
    } else if head.starts_with("PUT")
        && has("x-amz-date: ")
        && !has("content-md5: ")
        && !has("x-amz-checksum-crc32c: ")
    {
        Some("InvalidRequest")
    } else {
        None
    }
}

pub fn error(status: &'static str, code: &str) -> Reply {
    (
        status,
        String::new(),
        format!("<Error><Code>{code}</Code></Error>"),
    )
}

pub fn ok(body: &str) -> Reply {
    ("200 OK", String::new(), body.to_owned())
}

/// Returns an entry of an S3 version listing.
pub fn version(key: &str, id: &str, day: u8) -> String {
    format!(
        "<Version><Key>{key}</Key><VersionId>{id}</VersionId><IsLatest>{}</IsLatest>\
         <LastModified>2026-01-0{day}T00:00:00.000Z</LastModified><Size>5</Size></Version>",
        id == "forged"
    )
}

pub fn versions(entries: &[String]) -> Reply {
    ok(&format!(
        "<ListVersionsResult>{}</ListVersionsResult>",
        entries.concat()
    ))
}

/// Returns the paths of the requests with this method.
pub fn request_lines(server: &Scripted, method: &str) -> Vec<String> {
    let all = server
        .asked()
        .into_iter()
        .filter(|it| it.starts_with(method));
    all.map(|it| it.split(' ').nth(1).unwrap().to_owned())
        .collect()
}
