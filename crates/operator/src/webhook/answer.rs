//! Handles admission requests. Objects are read live, not from a watch cache: a new Etcd or a disabled protection must
//! take effect immediately, and only the leader has watches.

use std::time::Duration;

use druid_api::names;
use druid_common::web::serve::{self, ServerResponse, Service};
use druid_operator_core::config::Protection;
use druid_operator_core::webhook::metrics::End;
use druid_operator_core::webhook::{
    Admission, Item, Next, Object, ProtectedEtcd, Request as AdmissionRequest, failure, judge,
    scaled,
};
use druid_util::routes::{Access, Listener};
use http::header::{CONNECTION, HeaderValue};
use http::{Method, Request, StatusCode};
use hyper::body::Incoming;
use k8s_openapi::api::apps::v1::StatefulSet;
use kube::api::{Api, ApiResource, DynamicObject};
use kube::core::GroupVersionKind;
use kube::{Client, ResourceExt as _};
use serde_json::Value;
use thiserror::Error;
use tokio::sync::watch;

use super::Counts;
use crate::request::{ApiError, with_timeout};

/// The timeout of a verdict, below the API server's 10 s.
const DEADLINE: Duration = Duration::from_secs(8);
/// A review contains the old and the new object. The API server limits a request to 3 MiB.
const MAX_BODY_BYTES: usize = 4 << 20;

/// A failure to reach an admission decision.
#[derive(Debug, Error)]
enum AnswerError {
    #[error("cannot validate the change to {item}: lookup of {of} failed: {source}")]
    LookUp {
        of: &'static str,
        item: String,
        source: ApiError,
    },
    #[error("cannot validate the change to {item}: timed out after {} s; retry the request", DEADLINE.as_secs())]
    Timeout { item: String },
}

/// The webhook's HTTP service.
pub(super) struct Webhook {
    client: Client,
    etcds: ApiResource,
    rules: Protection,
    metrics: Counts,
    /// Whether this replica is shutting down.
    draining: watch::Receiver<bool>,
}

impl Service for Webhook {
    /// Exceeds the API server's idle timeout of 90 s. Closing the connection first could race with a request.
    const HEAD: Duration = Duration::from_mins(2);

    fn access(path: &str) -> Option<Access> {
        Listener::Webhook.access(path)
    }

    async fn answer(&self, request: Request<Incoming>) -> ServerResponse {
        let mut answer = self.handle(request).await;
        if *self.draining.borrow() {
            // Close the connection now, so that no request is in flight when the server stops.
            let close = HeaderValue::from_static("close");
            answer.headers_mut().insert(CONNECTION, close);
        }
        answer
    }
}

impl Webhook {
    async fn handle(&self, request: Request<Incoming>) -> ServerResponse {
        if request.method() != Method::POST {
            return serve::text(StatusCode::METHOD_NOT_ALLOWED, "POST an AdmissionReview\n");
        }
        let body = match serve::body(request, MAX_BODY_BYTES, DEADLINE).await {
            Ok(body) => body,
            Err(error) => return self.malformed(&error.to_string()),
        };
        match AdmissionRequest::read(&body) {
            Ok(request) => json(&self.review(&request).await),
            Err(error) => self.malformed(&error.to_string()),
        }
    }

    pub(super) fn new(
        client: Client,
        rules: Protection,
        metrics: Counts,
        draining: watch::Receiver<bool>,
    ) -> Self {
        let kind = GroupVersionKind::gvk(names::GROUP, names::VERSION, "Etcd");
        Self {
            client,
            etcds: ApiResource::from_gvk(&kind),
            rules,
            metrics,
            draining,
        }
    }

    pub(super) async fn review(&self, request: &AdmissionRequest) -> Value {
        let answer = match tokio::time::timeout(DEADLINE, self.verdict(request)).await {
            Ok(answer) => answer,
            Err(_) => Err(AnswerError::Timeout {
                item: item(request),
            }),
        };
        match answer {
            Ok(verdict) => {
                self.metrics.with(|it| it.count(End::with(&verdict)));
                match &verdict {
                    Admission::Allowed(why) => {
                        tracing::debug!(?why, user = request.user, "request allowed");
                    }
                    Admission::Warned(warning) => {
                        tracing::info!(%warning, user = request.user, "request allowed with a warning");
                    }
                    Admission::Denied(denial) => {
                        tracing::info!(%denial, user = request.user, "request denied");
                    }
                }
                verdict.review(&request.uid)
            }
            Err(error) => {
                self.metrics.with(|it| it.count(End::FAILED));
                tracing::warn!(%error, user = request.user, "admission review failed");
                failure(&request.uid, &error.to_string())
            }
        }
    }

    async fn verdict(&self, request: &AdmissionRequest) -> Result<Admission, AnswerError> {
        let mut next = judge(request, &self.rules);
        loop {
            next = match next {
                Next::Answer(verdict) => return Ok(verdict),
                Next::StatefulSet(item) => scaled(request, self.stateful_set(&item).await?),
                Next::Etcds(case) => {
                    let mut etcds = Vec::new();
                    for name in case.etcds() {
                        etcds.extend(self.etcd(request, name).await?);
                    }
                    return Ok(case.decide(&self.rules, &etcds));
                }
            }
        }
    }

    async fn stateful_set(&self, item: &Item) -> Result<Option<Object>, AnswerError> {
        let api: Api<StatefulSet> = Api::namespaced(self.client.clone(), &item.namespace);
        let found = with_timeout("get the StatefulSet", api.get_metadata_opt(&item.name)).await;
        let found = found.map_err(|source| AnswerError::LookUp {
            of: "the StatefulSet",
            item: item.to_string(),
            source,
        })?;
        Ok(found.map(|it| Object::of(it.labels(), it.metadata.deletion_timestamp.is_some())))
    }

    async fn etcd(
        &self,
        request: &AdmissionRequest,
        name: &str,
    ) -> Result<Option<ProtectedEtcd>, AnswerError> {
        let client = self.client.clone();
        let api: Api<DynamicObject> = Api::namespaced_with(client, &request.namespace, &self.etcds);
        let found = with_timeout("get the Etcd", api.get_opt(name)).await;
        let found = found.map_err(|source| AnswerError::LookUp {
            of: "its Etcd",
            item: item(request),
            source,
        })?;
        // Serialization cannot fail, because the object was parsed from JSON.
        let found = found.and_then(|it| serde_json::to_value(it).ok());
        Ok(found.as_ref().map(ProtectedEtcd::of))
    }

    fn malformed(&self, why: &str) -> ServerResponse {
        self.metrics.with(|it| it.count(End::MALFORMED));
        serve::text(StatusCode::BAD_REQUEST, format!("{why}\n"))
    }
}

fn item(request: &AdmissionRequest) -> String {
    match request.component {
        Some(component) => request.item(component).to_string(),
        None => format!("{}/{}", request.namespace, request.name),
    }
}

fn json(review: &Value) -> ServerResponse {
    serve::reply(StatusCode::OK, "application/json", review.to_string())
}
