//! Queries the source cluster, which an Etcd joins: before the Etcd gets pods, and whenever members of either side are
//! removed.

use druid_api::JoinedMember;
use druid_common::clock::now;
use druid_etcd::observe::Survey;
use druid_etcd::{Client, Endpoint};
use druid_operator_core::etcds::join::{self, Refusal};
use druid_operator_core::etcds::sharing::Role;
use druid_operator_core::render::peer_urls;
use druid_upgrade::etcd::cluster::{Answer, Answered, Observation, Process};
use druid_upgrade::etcd::member::MemberName;
use druid_upgrade::etcd::member_template::MemberTemplate;
use druid_upgrade::etcd::version::Version;
use futures_util::future::join_all;

use super::sharing::{announce, delete_retired_leases, local_source};
use crate::etcds::error::ReconcileError;
use crate::etcds::members::clients::client_tls;
use crate::etcds::observe::view::EtcdView;
use crate::etcds::plan::progress::Progress;
use crate::etcds::plan::verdicts::task_claims;
use crate::etcds::report::status::write_status;
use crate::object_key::ObjectKey;
use crate::relay::MemberClient;

/// The maximum length of `clientEndpoints`.
const MAX_URLS: usize = 10;

/// Blocks the first pods until the source cluster matches the spec, and a local source Etcd is prepared for them.
/// They then start on the source's minor version.
pub(crate) async fn check_source(
    view: &mut EtcdView<'_>,
    progress: &mut Progress,
) -> Result<(), ReconcileError> {
    let (spec, objects) = (&view.desired.spec, &view.observed.objects);
    if spec.source.kept.is_empty() || spec.running() == 0 || objects.replicas() > 0 {
        return Ok(());
    }
    let has_joined = view
        .status()
        .is_some_and(|it| it.bootstrap_with_existing_cluster.is_some());
    let is_checked = has_joined || objects.set.is_some() || !view.revisions.is_empty();
    let local = local_source(view).await?;
    // Members that return from their PVCs do not wait, because the source's quorum may depend on them.
    if let Some(source) = local.as_ref().map(|it| ObjectKey::of(&it.metadata))
        && let Err(why) = join::arbitrate(task_claims(view.apis, &source).await?, now())
        && !has_claims(view).await?
    {
        progress.refuse(view.key, [why.to_string()]);
        return Ok(());
    }
    let mut version = None;
    if !is_checked {
        let (_, survey) = survey_urls(view, &spec.source.client_endpoints).await;
        version = survey
            .etcd
            .answers()
            .next()
            .and_then(|(_, it)| own_version(view, it.version));
        if let Err(why) = check_members(view, survey)
            && !(why.allows_resuming(local.as_ref().map(Role::of)) && has_claims(view).await?)
        {
            progress.refuse(view.key, [why.to_string()]);
            return Ok(());
        }
    }
    if let Some(source) = local.filter(|_| progress.failures.is_empty())
        && let Err(why) = Box::pin(announce(view, &source, progress)).await?
    {
        progress.refuse(view.key, [why.to_string()]);
    }
    if !progress.failures.is_empty() {
        return Ok(());
    }
    if let Some(version) = version {
        view.revisions
            .note("source", MemberTemplate::plain(version), std::iter::empty());
    }
    delete_retired_leases(view).await?;
    // The condition must exist before any pod does, because it prevents removing the source from the spec.
    write_status(view, progress).await
}

/// Checks the source cluster without this Etcd's members, which an earlier Etcd of the same name may have left in
/// it.
fn check_members(view: &EtcdView<'_>, mut survey: Survey) -> Result<Version, Refusal> {
    let spec = &view.desired.spec;
    let own: Vec<_> = peer_urls(spec).into_iter().flat_map(|it| it.1).collect();
    survey
        .listed
        .retain(|it| !it.peer_urls.iter().any(|url| own.contains(url)));
    if let Answered::Known(members) = &mut survey.etcd.membership {
        members.retain(|member| survey.listed.iter().any(|it| it.id == member.id));
    }
    let listed = survey.listed.into_iter().map(|it| JoinedMember {
        name: it.name.0,
        peer_urls: it.peer_urls,
    });
    join::check(
        &spec.source.kept,
        &survey.etcd,
        &listed.collect::<Vec<_>>(),
        |it| own_version(view, it).is_some(),
    )
}

/// Returns the patch version of the source's minor version for which this Etcd has an image.
fn own_version(view: &EtcdView<'_>, source: Version) -> Option<Version> {
    let (catalog, releases) = (view.catalog(), &view.context.releases);
    let own = match catalog.custom {
        Some(_) => Some(catalog.custom_version().unwrap_or(source)),
        None => releases.with(source).map(|it| releases.of(it).0),
    };
    own.filter(|it| it.minor == source.minor)
}

async fn has_claims(view: &EtcdView<'_>) -> Result<bool, ReconcileError> {
    let spec = &view.desired.spec;
    for name in (0..spec.replicas).filter_map(|it| spec.claim(it)) {
        if view.apis.claim(&view.key.namespace, &name).await?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Adds the source's members to the observation. Returns the clients of all reachable members.
pub(crate) async fn with_source(
    view: &mut EtcdView<'_>,
    seen: &mut Observation,
) -> Vec<(MemberName, MemberClient)> {
    let mut members = view.members().members;
    if view.spec().source.is_empty() {
        return members;
    }
    let mut listed = view.observed.survey.listed.clone();
    if listed.is_empty() {
        listed = survey_urls(view, &view.spec().source.client_endpoints)
            .await
            .1
            .listed;
    }
    let source = view.spec().source.members();
    let of_source: Vec<_> = source
        .filter_map(|source| listed.iter().find(|it| it.name.0 == source.name))
        .collect();
    // Query concurrently, so that the timeouts of unresponsive members do not add up.
    let answers = join_all(
        of_source
            .iter()
            .map(|it| survey_urls(view, &it.client_urls)),
    )
    .await;
    for (member, (clients, survey)) in of_source.into_iter().zip(answers) {
        // Match by member ID: from the operator's network, the URL may resolve to another server.
        let answers = survey.etcd.answers().find(|(_, it)| it.id == member.id);
        let found = clients
            .into_iter()
            .find(|(url, _)| answers.is_some_and(|it| it.0 == url));
        members.extend(found.map(|(_, client)| (member.name.clone(), client)));
        let member_template = seen.template.clone();
        seen.processes.insert(
            member.name.clone(),
            Process::Running {
                incarnation: 0,
                member_template,
            },
        );
    }
    let survey = view.context.network.survey(&members).await;
    seen.etcd = survey.etcd;
    view.observed.survey.listed = survey.listed;
    members
}

/// Queries each URL. The results use the URL as the member name.
async fn survey_urls(
    view: &EtcdView<'_>,
    urls: &[String],
) -> (Vec<(MemberName, MemberClient)>, Survey) {
    let tls = client_tls(view.apis, &view.desired.spec).await;
    let client = |url: &str| {
        let endpoint = url.parse::<Endpoint>().map_err(|it| it.to_string())?;
        Client::new(endpoint, tls.as_ref()?.as_ref()).map_err(|it| it.to_string())
    };
    let (mut clients, mut unusable) = (Vec::new(), Vec::new());
    for url in urls.iter().take(MAX_URLS) {
        match client(url) {
            Ok(client) => clients.push((MemberName(url.clone()), client.into())),
            Err(why) => unusable.push((MemberName(url.clone()), Answer::Silent(why))),
        }
    }
    let mut survey = view.context.network.survey(&clients).await;
    survey.etcd.members.extend(unusable);
    (clients, survey)
}
