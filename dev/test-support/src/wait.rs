//! Waits for a condition by polling it. Each function panics at its deadline, and names `what` it waited for.

use std::time::{Duration, Instant};

/// The timeout of [`eventually`], for conditions that involve pods.
pub const TIMEOUT: Duration = Duration::from_mins(2);
/// The timeout of [`until`] and [`until_async`], for local processes.
const LOCAL_TIMEOUT: Duration = Duration::from_mins(1);
const SHORTEST_PAUSE: Duration = Duration::from_millis(30);
const LONGEST_PAUSE: Duration = Duration::from_millis(400);

/// Polls until `holds` returns true.
pub fn until(what: &str, mut holds: impl FnMut() -> bool) {
    within(LOCAL_TIMEOUT, what, || holds().then_some(()));
}

/// Like [`until`], without blocking the runtime.
pub async fn until_async(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let start = Instant::now();
    while !holds().await {
        assert!(
            start.elapsed() < LOCAL_TIMEOUT,
            "not within {LOCAL_TIMEOUT:?}: {what}"
        );
        tokio::time::sleep(SHORTEST_PAUSE).await;
    }
}

/// Polls until `ask` returns a value.
pub fn eventually<T>(what: &str, ask: impl FnMut() -> Option<T>) -> T {
    within(TIMEOUT, what, ask)
}

/// Like [`eventually`], with a custom timeout.
pub fn within<T>(timeout: Duration, what: &str, ask: impl FnMut() -> Option<T>) -> T {
    poll(timeout, SHORTEST_PAUSE, what, ask)
}

/// Like [`within`], with a minimum polling interval.
pub fn poll<T>(
    timeout: Duration,
    pause: Duration,
    what: &str,
    mut ask: impl FnMut() -> Option<T>,
) -> T {
    let start = Instant::now();
    loop {
        let asked = Instant::now();
        if let Some(answer) = ask() {
            return answer;
        }
        assert!(start.elapsed() < timeout, "not within {timeout:?}: {what}");
        // Without this backoff, polling with kubectl would occupy a whole CPU.
        std::thread::sleep((3 * asked.elapsed()).min(LONGEST_PAUSE).max(pause));
    }
}
