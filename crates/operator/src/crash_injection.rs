//! Crashes the operator after a given number of API writes. Only debug builds include this module, for tests.

use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use http::{Method, Request};
use tower::{Layer, Service};

/// The number of writes between crashes. A crash re-executes the binary, which loses all state like a container restart
/// but avoids kubelet's backoff.
const EVERY: &str = "DRUID_TEST_DIES_EVERY_WRITES";
/// The number of writes before a single crash.
const ONCE: &str = "DRUID_TEST_DIES_AFTER_WRITES";

#[derive(Clone, Debug)]
pub(super) struct CrashInjection {
    left: Option<Arc<AtomicU64>>,
}

impl CrashInjection {
    pub(super) fn from_env() -> Self {
        let mut setting = [EVERY, ONCE].into_iter();
        let setting = setting.find_map(|it| std::env::var(it).ok());
        let setting = setting.and_then(|it| it.parse().ok());
        Self {
            left: setting.map(|it: u64| Arc::new(AtomicU64::new(it))),
        }
    }
}

impl<S> Layer<S> for CrashInjection {
    type Service = CrashingService<S>;

    fn layer(&self, inner: S) -> CrashingService<S> {
        CrashingService {
            inner,
            left: self.left.clone(),
        }
    }
}

/// An API client that counts its writes.
#[derive(Clone, Debug)]
pub(super) struct CrashingService<S> {
    inner: S,
    left: Option<Arc<AtomicU64>>,
}

impl<S, B> Service<Request<B>> for CrashingService<S>
where
    S: Service<Request<B>>,
    S::Future: Send + 'static,
    S::Response: 'static,
    S::Error: 'static,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = BoxFuture<'static, Result<S::Response, S::Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let is_dry = request
            .uri()
            .query()
            .is_some_and(|it| it.contains("dryRun"));
        let left = self
            .left
            .clone()
            .filter(|_| request.method() != Method::GET && !is_dry);
        let answer = self.inner.call(request);
        Box::pin(async move {
            let answer = answer.await;
            if let Some(left) = left
                && left.fetch_sub(1, Ordering::SeqCst) == 1
            {
                die();
            }
            answer
        })
    }
}

fn die() {
    let Ok(program) = std::env::current_exe() else {
        return;
    };
    // `exec` returns only on failure.
    let _ = Command::new(program)
        .args(std::env::args_os().skip(1))
        .env_remove(ONCE)
        .exec();
}
