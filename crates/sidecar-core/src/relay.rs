//! The relay: the operator calls a member that it cannot reach through annotations of the member's Lease.
//!
//! Each exchange has a random [`Nonce`] and two annotations named after it, so concurrent callers never overwrite
//! each other. The operator writes the [`Request`], the sidecar writes the [`Response`], and the operator removes
//! both. A response counts only with the nonce of its request and within the caller's monotonic deadline. No wall
//! clocks are compared.
//!
//! A request that changes something, or may take long, has two more steps: the sidecar offers to execute it, and the
//! caller confirms that offer. A request that was withdrawn, or left behind by a dead operator, is never confirmed.
//! An offer names one sidecar process, so a restarted sidecar never executes the request a second time.
//! [`Responder`] has the sidecar's rules.

mod responder;
mod sidecar_request;

use std::collections::BTreeMap;
use std::time::Duration;

use druid_etcd_format::call::Call;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

pub use responder::{Action, Responder};
pub use sidecar_request::{SidecarReply, SidecarRequest};

/// Every annotation of the relay starts with this. The annotation of exactly this name is the capability marker.
pub const PREFIX: &str = "druid.gardener.cloud/relay";
const REQUEST: &str = "druid.gardener.cloud/relay-request-";
const RESPONSE: &str = "druid.gardener.cloud/relay-response-";

/// The time allowed for a message to pass through the API server and be answered. An offer is valid for this long.
pub const TRANSIT: Duration = Duration::from_secs(5);
/// A request with a longer timeout is confirmed first, so that its caller notices a dead sidecar early.
const MAX_UNCONFIRMED_TIMEOUT: Duration = Duration::from_secs(10);
/// Kubernetes limits all annotations of an object to 256 KiB.
const MAX_RESPONSE_BYTES: usize = 96 << 10;

/// The annotations of a Lease.
pub type Annotations = BTreeMap<String, String>;

/// Whether the sidecar that renewed a Lease last answers relayed calls. Each heartbeat copies `spec.renewTime` into
/// the marker, so a marker that an earlier sidecar left behind does not match.
pub fn is_supported(annotations: &Annotations, renewed: Option<Timestamp>) -> bool {
    let marker = annotations.get(PREFIX).and_then(|it| it.parse().ok());
    marker.is_some() && marker == renewed
}

/// A random value that identifies one exchange, or one sidecar process.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Nonce(String);

/// What a sidecar is requested to do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Operation {
    /// Call its member.
    Etcd(Call),
    /// Serve one of its own routes.
    Sidecar(SidecarRequest),
}

/// The value of a request annotation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Request {
    pub operation: Operation,
    /// How long the operation itself may take.
    pub timeout: Duration,
    /// The sidecar process whose offer the caller has confirmed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub confirmed: Option<Nonce>,
}

/// The value of a response annotation, without its nonce.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Response {
    /// This sidecar process executes the request once the caller confirms.
    Offered(Nonce),
    /// The result of the operation.
    Done(Value),
    /// Why there is no result.
    Failed(String),
}

#[derive(Serialize, Deserialize)]
struct Envelope<R> {
    nonce: Nonce,
    response: R,
}

impl Request {
    /// Whether the sidecar waits for a confirmation before it executes the request.
    pub fn needs_confirmation(&self) -> bool {
        let is_mutating = match &self.operation {
            Operation::Etcd(call) => call.is_mutating(),
            Operation::Sidecar(request) => request.is_mutating(),
        };
        is_mutating || self.timeout > MAX_UNCONFIRMED_TIMEOUT
    }
}

impl Nonce {
    /// Takes its value from a random number.
    pub fn new(random: u128) -> Self {
        Self(format!("{random:032x}"))
    }

    /// The merge patch that writes the request of this exchange.
    pub fn request_patch(&self, request: &Request) -> Value {
        patch(&json!({ self.key(REQUEST): json!(request).to_string() }))
    }

    /// The merge patch that writes the response. An oversized response is replaced by a failure.
    pub fn response_patch(&self, response: &Response) -> Value {
        let encode = |response| {
            let nonce = self.clone();
            json!(Envelope { nonce, response }).to_string()
        };
        let mut text = encode(response.clone());
        if text.len() > MAX_RESPONSE_BYTES {
            text = encode(Response::Failed(format!(
                "the response has {} bytes, and the limit for a Lease is {MAX_RESPONSE_BYTES}",
                text.len()
            )));
        }
        patch(&json!({ self.key(RESPONSE): text }))
    }

    /// The merge patch that removes both annotations. It withdraws a request that has no response yet.
    pub fn removal_patch(&self) -> Value {
        patch(&json!({ self.key(REQUEST): null, self.key(RESPONSE): null }))
    }

    /// The response of this exchange. A response that was written for another exchange is ignored.
    pub fn response(&self, annotations: &Annotations) -> Option<Response> {
        let text = annotations.get(&self.key(RESPONSE))?;
        let envelope: Envelope<Response> = serde_json::from_str(text).ok()?;
        (envelope.nonce == *self).then_some(envelope.response)
    }

    fn key(&self, prefix: &str) -> String {
        format!("{prefix}{}", self.0)
    }
}

fn patch(annotations: &Value) -> Value {
    json!({ "metadata": { "annotations": annotations } })
}

#[cfg(test)]
mod tests;
