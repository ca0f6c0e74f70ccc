//! The simulation's Kubernetes API client, using untyped JSON.

use std::sync::Arc;

use http::header::CONTENT_TYPE;
use http::{Method, Request};
use kube::Client;
use serde_json::Value;
use tokio::sync::Semaphore;

use super::FleetError;
use super::etcds::namespace;

/// The objects in the namespace of an Etcd.
pub(super) struct Objects {
    client: Client,
    namespace: String,
    permits: Arc<Semaphore>,
}

impl Objects {
    /// `permits` limits the number of concurrent requests.
    pub(super) fn of(client: &Client, etcd: usize, permits: &Arc<Semaphore>) -> Self {
        Self {
            client: client.clone(),
            namespace: namespace(etcd),
            permits: Arc::clone(permits),
        }
    }

    /// Returns null if the object to create already exists, or the object to change does not.
    pub(super) async fn send(
        &self,
        method: Method,
        group: &str,
        path: &str,
        body: &Value,
    ) -> Result<Value, FleetError> {
        let kind = match method {
            Method::PATCH => "application/merge-patch+json",
            _ => "application/json",
        };
        let request = Request::builder()
            .method(method)
            .uri(format!("{group}/namespaces/{}/{path}", self.namespace))
            .header(CONTENT_TYPE, kind)
            .body(serde_json::to_vec(body)?)
            .map_err(kube::Error::HttpError)?;
        let _permit = self.permits.acquire().await;
        match self.client.request(request).await {
            Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => Ok(Value::Null),
            answer => Ok(answer?),
        }
    }
}
