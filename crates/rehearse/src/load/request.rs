//! Sends one request as gRPC does for an application that uses clientv3, and records what that application sees.

use std::time::{Duration, Instant};

use druid_etcd::{Client, Error, Kind};

use super::roster::RosterMember;
use super::{Shared, TIMEOUT};
use crate::logic::oracle::client_impact::Request;
use crate::logic::oracle::gaps::Window;

const RESEND_DELAY: Duration = Duration::from_millis(10);

/// Sends a request to `first`, and resends it until a member accepts it or [`TIMEOUT`] expires. `attempt` gets the
/// remaining time.
pub(super) async fn send<T, F: Future<Output = Result<T, Error>>>(
    shared: &Shared,
    client_id: u16,
    first: &RosterMember,
    attempt: impl Fn(Client, Duration) -> F,
) -> Result<T, Error> {
    let from = shared.now();
    let started = Instant::now();
    let mut seat = first;

    let result = loop {
        let remaining = TIMEOUT.saturating_sub(started.elapsed());
        let error = match attempt(seat.client.clone(), remaining).await {
            Ok(response) => break Ok(response),
            Err(error) => error,
        };
        if error.is_retryable() || error.is_ambiguous() {
            seat.failed();
        }
        if !is_unprocessed(&error.kind) {
            break Err(error);
        }

        tokio::time::sleep(RESEND_DELAY).await;
        if started.elapsed() >= TIMEOUT {
            break Err(error);
        }
        seat = shared.roster.pick(client_id.into());
    };

    shared.log.request_ended(Request {
        in_flight: Window {
            from,
            to: shared.now(),
        },
        error: result.as_ref().err().map(describe),
    });
    result
}

fn is_unprocessed(kind: &Kind) -> bool {
    matches!(kind, Kind::Unreachable(_) | Kind::Declined(_))
}

/// Omits the member and the remaining time of the last attempt, so that equal failures are counted together.
fn describe(error: &Error) -> String {
    if matches!(error.kind, Kind::DeadlineExceeded(_)) {
        return Kind::DeadlineExceeded(TIMEOUT).to_string();
    }
    error.kind.to_string()
}
