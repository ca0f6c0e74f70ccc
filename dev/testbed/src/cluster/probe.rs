//! Polls a starting API server in-process. Running kubectl for each request would compete with it for CPU.

use std::time::Duration;

use http::Request;
use kube::Client;

use super::layout::Layout;

const TIMEOUT: Duration = Duration::from_secs(5);

/// Sends a GET request as the administrator and returns the body of a successful response.
pub(crate) fn get(layout: &Layout, path: &str) -> Option<String> {
    let wait = || {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_all().build().ok()?;
        runtime.block_on(async {
            tokio::time::timeout(TIMEOUT, ask(layout, path))
                .await
                .ok()?
        })
    };
    // The caller may already be inside a Tokio runtime.
    std::thread::scope(|scope| scope.spawn(wait).join().ok()?)
}

async fn ask(layout: &Layout, path: &str) -> Option<String> {
    let config = layout.client_config().await.ok()?;
    let request = Request::get(path).body(Vec::new()).ok()?;
    let client = Client::try_from(config).ok()?;
    client.request_text(request).await.ok()
}
