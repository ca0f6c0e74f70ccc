//! Queries the source cluster, which an Etcd joins: before the Etcd gets pods, and whenever members of either side are
//! removed.

use druid_api::{Etcd, names};
use druid_etcd::observe::Survey;
use druid_operator_core::etcds::join::may_announce;
use druid_operator_core::render::Spec;
use druid_upgrade::etcd::member::{MemberId, MemberName};
use futures_util::future::join_all;
use kube::ResourceExt as _;
use kube::api::ListParams;
use kube::core::DeserializeGuard;

use super::by_url::{ClientsByUrl, clients_by_url};
use super::view::EtcdView;
use crate::etcds::Context;
use crate::etcds::apis::Apis;
use crate::etcds::members::clients::MemberClients;
use crate::relay::MemberClient;
use crate::request::{ApiError, with_timeout};
use crate::store::api;
use crate::tls::secrets::{ManagedSecrets, SecretsError};

/// The maximum length of `clientEndpoints`.
const MAX_URLS: usize = 10;

/// Returns the Etcd whose cluster this Etcd joins, if this operator manages it.
pub(crate) async fn local_source(
    apis: &Apis,
    view: &EtcdView<'_>,
) -> Result<Option<Etcd>, ApiError> {
    let mut namespaces = vec![Some(view.key.namespace.as_str())];
    if view.etcd.annotations().contains_key(names::MOVED_FROM) {
        namespaces.extend(view.settings.namespaces.watched());
    }
    for namespace in namespaces {
        let etcds = api::<DeserializeGuard<Etcd>>(&apis.client, namespace);
        let listed = with_timeout("list the Etcds", etcds.list(&ListParams::default())).await?;
        let found = listed
            .items
            .into_iter()
            .filter_map(|it| it.0.ok())
            .find(|it| may_announce(view.etcd, it));
        if found.is_some() {
            return Ok(found);
        }
    }
    Ok(None)
}

/// Returns whether the target's managed CAs are those of the source. An unusable Secret counts as a difference.
pub(crate) async fn has_cas_of_source(
    apis: &Apis,
    target: &Spec,
    source: &Spec,
) -> Result<bool, ApiError> {
    let own = ManagedSecrets::read(&apis.client, target).await;
    let other = ManagedSecrets::read(&apis.client, source).await;
    match (own, other) {
        (Ok(own), Ok(other)) => Ok(own.has_same_cas(&other)),
        (Err(SecretsError::Api(error)), _) | (_, Err(SecretsError::Api(error))) => Err(error),
        (Err(_), _) | (_, Err(_)) => Ok(false),
    }
}

/// Queries the endpoints in the spec. The results use the URL as the member name.
pub(crate) async fn survey_source(context: &Context, spec: &Spec) -> Survey {
    let (_, survey) = survey_urls(context, spec, &spec.source.client_endpoints).await;
    survey
}

/// Returns the source's members that are in the member list, each with a client if it responds.
pub(super) async fn source_members(
    context: &Context,
    spec: &Spec,
    own: &Survey,
) -> Vec<(MemberName, Option<MemberClient>)> {
    let listed = if own.listed.is_empty() {
        survey_source(context, spec).await.listed
    } else {
        own.listed.clone()
    };
    let members: Vec<_> = spec
        .source
        .members()
        .filter_map(|source| listed.iter().find(|member| member.name.0 == source.name))
        .collect();

    // The queries are concurrent, so that the timeouts of unresponsive members do not add up.
    let queries = members
        .iter()
        .map(|member| find_client(context, spec, member.id, &member.client_urls));
    let clients = join_all(queries).await;
    members
        .iter()
        .map(|member| member.name.clone())
        .zip(clients)
        .collect()
}

/// Matches by member ID: from the operator's network, a URL may resolve to another server.
async fn find_client(
    context: &Context,
    spec: &Spec,
    member: MemberId,
    urls: &[String],
) -> Option<MemberClient> {
    let (clients, survey) = survey_urls(context, spec, urls).await;
    let (responding_url, _) = survey
        .etcd
        .answers()
        .find(|(_, status)| status.id == member)?;
    let (_, client) = clients.into_iter().find(|(url, _)| url == responding_url)?;
    Some(client)
}

/// Queries each URL, under the URL as the member name.
async fn survey_urls(context: &Context, spec: &Spec, urls: &[String]) -> (MemberClients, Survey) {
    let urls = urls.iter().take(MAX_URLS);
    let members = urls.map(|url| (MemberName(url.clone()), url.clone()));
    let ClientsByUrl { clients, unusable } = clients_by_url(context, spec, members.collect()).await;

    let mut survey = context.network.survey(&clients).await;
    survey.etcd.members.extend(unusable);
    (clients, survey)
}
