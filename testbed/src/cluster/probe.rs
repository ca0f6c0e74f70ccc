//! Asks an API server that is starting. A kubectl for each question would take the processor from it.

use std::time::Duration;

use http::Request;
use kube::Client;

use super::layout::Layout;

const ANSWER: Duration = Duration::from_secs(5);

/// What the administrator is answered; nothing unless that is a success.
pub(crate) fn get(layout: &Layout, path: &str) -> Option<String> {
    let wait = || {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_all().build().ok()?;
        runtime.block_on(async { tokio::time::timeout(ANSWER, ask(layout, path)).await.ok()? })
    };
    // The caller may be in a runtime of its own.
    std::thread::scope(|scope| scope.spawn(wait).join().ok()?)
}

async fn ask(layout: &Layout, path: &str) -> Option<String> {
    let config = layout.client_config().await.ok()?;
    let request = Request::get(path).body(Vec::new()).ok()?;
    let client = Client::try_from(config).ok()?;
    client.request_text(request).await.ok()
}
