//! The routes that list the backup store.

use std::sync::Arc;

use druid_backup_core::catalog::Detail;
use druid_common::web::serve::{self, ServerResponse};
use druid_util::routes::SidecarRoute;
use http::{Request, StatusCode};

use super::shared_response::SharedResponse;
use super::{Api, JSON, NO_STORE, internal_error, refusal, to_response};
use crate::delegate;

#[derive(Debug, Default)]
pub(crate) struct Listings {
    access: SharedResponse,
    own_latest: SharedResponse,
    /// Separate from `own_latest`, so that two sidecars that forward to each other do not deadlock.
    forwarded_latest: SharedResponse,
    catalog_summary: SharedResponse,
    full_catalog: SharedResponse,
}

impl Api {
    /// Checks the store's access settings locally. All members use the same store.
    pub(super) async fn access(&self) -> ServerResponse {
        let Some(snapshots) = self.snapshots.clone() else {
            return serve::text(StatusCode::METHOD_NOT_ALLOWED, NO_STORE);
        };
        let check = async move { to_response(snapshots.access().await) };
        self.listings.access.get(Box::pin(check)).await
    }

    /// Forwards the request to the leader's sidecar, which knows the digests of its uploads. If that sidecar is
    /// unreachable, lists the store locally.
    pub(super) async fn latest(&self, request: &Request<()>) -> ServerResponse {
        let Some(snapshots) = self.snapshots.clone() else {
            return serve::text(StatusCode::METHOD_NOT_ALLOWED, NO_STORE);
        };
        let list = async move {
            match snapshots.latest().await {
                Ok(body) => serve::reply(StatusCode::OK, JSON, body),
                Err(why) => refusal(why),
            }
        };
        if self.is_leader().await || request.headers().contains_key(delegate::HEADER) {
            return self.listings.own_latest.get(Box::pin(list)).await;
        }

        let delegate = Arc::clone(&self.delegate);
        let forward = async move {
            let path = SidecarRoute::LatestSnapshots.path();
            match delegate.try_forward(path).await {
                Ok(answer) => answer,
                Err(why) => {
                    tracing::info!(
                        why = why.to_string(),
                        "forwarding to the leader failed; listing the store locally"
                    );
                    list.await
                }
            }
        };
        self.listings.forwarded_latest.get(Box::pin(forward)).await
    }

    /// Lists the whole store locally, so that the listing is also available after quorum loss.
    pub(super) async fn catalog(&self, detail: &str) -> ServerResponse {
        let Some(snapshots) = self.snapshots.clone() else {
            return serve::text(StatusCode::METHOD_NOT_ALLOWED, NO_STORE);
        };
        let Some(detail) = Detail::parse(detail) else {
            let why = "invalid parameter: use catalog=summary or catalog=all\n";
            return serve::text(StatusCode::BAD_REQUEST, why);
        };

        let initialization = Arc::clone(&self.initialization);
        let list = async move {
            // A member with unreadable data can still list the store.
            let data = &initialization.initializer().data;
            let cluster = data.cluster_id().await.unwrap_or_default();
            let catalog = match snapshots.catalog(cluster, detail).await {
                Ok(catalog) => catalog,
                Err(error) => return internal_error(error),
            };

            // An intermediate `Value` would need several times the memory for thousands of snapshots.
            match serde_json::to_string(&catalog) {
                Ok(body) => serve::reply(StatusCode::OK, JSON, body),
                Err(error) => internal_error(error),
            }
        };

        let shared = match detail {
            Detail::Summary => &self.listings.catalog_summary,
            Detail::EachSnapshot => &self.listings.full_catalog,
        };
        shared.get(Box::pin(list)).await
    }
}
