//! An HTTP health probe on a client socket, used before a member has a client.

use std::io;
use std::path::Path;
use std::time::Duration;

use druid_common::web::HttpClient;

const DEADLINE: Duration = Duration::from_secs(1);

/// Sends a GET request and returns the body of a 200 response.
pub(crate) async fn get(socket: &Path, path: &str) -> io::Result<String> {
    let client = HttpClient::for_socket(socket.to_owned(), None).map_err(io::Error::other)?;
    let answer = client
        .get(&format!("http://localhost{path}"), DEADLINE)
        .await;
    let answer = answer.map_err(io::Error::other)?;
    if !answer.status.is_success() {
        return Err(io::Error::other(answer.status.to_string()));
    }
    Ok(String::from_utf8_lossy(&answer.body).into_owned())
}

/// Returns whether a member can commit.
pub(crate) async fn healthy(socket: &Path) -> bool {
    get(socket, "/health")
        .await
        .is_ok_and(|body| body.contains("\"health\":\"true\""))
}
