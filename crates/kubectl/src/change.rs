//! Commands that patch one or more Etcds, such as `upgrade pause`.

use std::process::ExitCode;

use druid_api::Etcd;
use druid_util::lines::{Line, Lines};
use futures_util::{StreamExt as _, stream};
use serde_json::Value;

use super::api::{MAX_CONCURRENT_REQUESTS, parsed};
use super::args::{ChangeArgs, Format};
use super::connect::Cluster;
use super::error::KubectlError;
use super::output::{ask, eprint_line, is_interactive, say, show};
use super::several::keys;
use crate::logic::{
    ChangeRequest, ChangeResult, Consent, Key, Outcome, PlannedChange, consent, is_yes,
};

pub(super) async fn run(
    cluster: &Cluster,
    args: &ChangeArgs,
    request: ChangeRequest,
) -> Result<ExitCode, KubectlError> {
    let outcomes = all(cluster, args, request).await?;
    let failed = |it: &&Outcome| it.outcome == ChangeResult::Failed;
    for outcome in outcomes.iter().filter(failed) {
        eprint_line(format_args!("error: {}", outcome.says));
    }
    match args.output {
        Format::Text => {
            for outcome in outcomes.iter().filter(|it| !failed(it)) {
                // The change is applied even if stdout is closed.
                let _ = say(Line::new(&outcome.says));
            }
        }
        Format::Json | Format::Yaml => show(&outcomes, args.output, Lines::default),
    }
    Ok(if outcomes.iter().any(|it| failed(&it)) {
        ExitCode::FAILURE
    } else {
        ExitCode::SUCCESS
    })
}

/// Resolves the Etcds, prompts for confirmation if required, and applies the request. Returns the outcomes in order.
pub(super) async fn all(
    cluster: &Cluster,
    args: &ChangeArgs,
    request: ChangeRequest,
) -> Result<Vec<Outcome>, KubectlError> {
    let targets = args.etcds.given().chosen(&cluster.namespace)?;
    let keys = keys(cluster, &targets).await?;
    match consent(
        request.prompt(),
        &targets,
        &keys,
        args.yes,
        is_interactive(),
    )? {
        Consent::Given => {}
        Consent::Ask(question) => {
            if !is_yes(&ask(question).await) {
                return Err(KubectlError::Declined);
            }
        }
    }
    let each = keys
        .iter()
        .map(async |key| match apply(cluster, key, request).await {
            Ok(decided) => Outcome::done(key, decided),
            Err(error) => Outcome::failed(key, error.to_string()),
        });
    Ok(stream::iter(each)
        .buffered(MAX_CONCURRENT_REQUESTS)
        .collect()
        .await)
}

async fn apply(
    cluster: &Cluster,
    (namespace, name): &Key,
    request: ChangeRequest,
) -> Result<PlannedChange, KubectlError> {
    let cluster = cluster.at(namespace);
    let etcd = if request.needs_stored_state() {
        parsed(cluster.etcd_to_change(name).await?)?
    } else {
        cluster.readable(name).await?
    };
    let decided = request
        .decide(&etcd)
        .map_err(|why| KubectlError::InvalidChange {
            name: format!("{namespace}/{name}"),
            why,
        })?;
    let PlannedChange::Write { patch, .. } = &decided else {
        return Ok(decided);
    };
    let patches = [patch.clone()].into_iter().chain(request.fallback(&etcd));
    store(&cluster, name, patches, |stored| request.is_kept(stored)).await?;
    Ok(decided)
}

/// Applies the merge patches in turn, until the API server has stored an Etcd for which `is_kept` holds.
pub(super) async fn store(
    cluster: &Cluster,
    name: &str,
    patches: impl IntoIterator<Item = Value>,
    is_kept: impl Fn(&Etcd) -> bool,
) -> Result<(), KubectlError> {
    for patch in patches {
        let stored = cluster.patch(name, &patch).await?.etcd;
        if stored.is_ok_and(|etcd| is_kept(&etcd)) {
            return Ok(());
        }
    }
    let namespace = &cluster.namespace;
    Err(KubectlError::NotKept(format!("{namespace}/{name}")))
}
