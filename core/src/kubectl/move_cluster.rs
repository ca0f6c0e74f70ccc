//! `kubectl druid move`: a running cluster goes from one Etcd to another. The operator does the joining and the
//! removing; [`next`] says what to write for that, by the two objects alone, so a move goes on wherever it was left.

use serde_json::{Value, json};
use thiserror::Error;

use super::etcd_object::annotation;
use crate::api::conditions::{Kind, find};
use crate::api::upgrade_settings::UPGRADE_ANNOTATION;
use crate::api::{Etcd, ExistingCluster, ExistingMember, names};
use crate::operator::render::{Source, Spec, client_urls, peer_urls};
use crate::problem::Diagnostic as _;

/// How far it is to go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Goal {
    /// Both Etcds serve the one cluster.
    Joined,
    /// The target alone does.
    Finished,
    /// The source alone does.
    Back,
}

/// The one thing to do now.
#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    /// Create the target.
    Create,
    /// Patch the target so that the members of the source are removed.
    DropSource(Value),
    /// Patch the source so that its pods go. Its volumes stay.
    StopSource(Value),
    /// Delete the target: its members leave first.
    DeleteTarget,
    /// The operator is at it, and says this.
    Wait(String),
    /// Nothing.
    Done,
}

/// Why nothing is changed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Refusal {
    /// The source is not well, or something is under way.
    #[error("SourceBusy: {0}; `kubectl druid doctor` says what to do about the source")]
    SourceBusy(String),
    /// A spec cannot be.
    #[error("InvalidSpec: {0}")]
    InvalidSpec(String),
    /// Members of both sides have one name.
    #[error(
        "SameName: both sides would have a member {0}; choose another name, or set spec.memberNamePrefix with --patch"
    )]
    SameName(String),
    /// A member of the source would restore what the target has stored, and run beside it.
    #[error(
        "SameStore: both sides would write to one store; set another spec.backup.store.prefix with --patch"
    )]
    SameStore,
    /// The names of pods lead nowhere in another Kubernetes.
    #[error(
        "NotExposed: {0} cannot be reached from the other Kubernetes; give each member of both sides peerURLs and \
         clientURLs in spec.etcd.additionalAdvertisedURLs, with overrideDefaultURL"
    )]
    NotExposed(String),
    /// The target has the certificates of the source.
    #[error(
        "NameNotCertified: the certificate in Secret {secret} is not for {host}; add the names of the target to it, or name another Secret with --patch"
    )]
    NameNotCertified { secret: String, host: String },
    /// The target is somebody else's.
    #[error(
        "TargetExists: the target is there, and was not made by a move of this source; choose another name"
    )]
    TargetExists,
    /// Too late.
    #[error(
        "NoWayBack: the members of the source are removed, or being removed; move the cluster once more instead"
    )]
    NoWayBack,
}

/// Decides.
pub fn next(goal: Goal, source: &Etcd, target: Option<&Etcd>) -> Result<Step, Refusal> {
    let Some(target) = target else {
        return if goal == Goal::Back {
            Ok(Step::Done)
        } else {
            at_rest(source).map(|()| Step::Create)
        };
    };
    let from = target
        .metadata
        .annotations
        .as_ref()
        .and_then(|it| it.get(names::MOVED_FROM));
    if from.is_none() || from != source.metadata.uid.as_ref() {
        return Err(Refusal::TargetExists);
    }
    let Source { kept, dropped, .. } = Source::of(target);
    let joins = not_so(target, Kind::BootstrappedWithExistingCluster);
    let leaving = || {
        not_so(target, Kind::ScaleOperationComplete)
            .unwrap_or_else(|| "members are about to leave".to_owned())
    };
    let joined = target
        .status
        .as_ref()
        .is_some_and(|it| it.bootstrap_with_existing_cluster.is_some());
    Ok(match goal {
        _ if target.metadata.deletion_timestamp.is_some() => Step::Wait(leaving()),
        Goal::Back if kept.is_empty() || !dropped.is_empty() => return Err(Refusal::NoWayBack),
        Goal::Back => Step::DeleteTarget,
        _ if joins.is_some() || !kept.is_empty() && !joined => {
            let members = target
                .status
                .iter()
                .flat_map(|it| it.members.iter().flatten());
            let ready = members.filter(|it| it.status == "Ready").count();
            Step::Wait(format!(
                "{ready} of {} members vote. {}",
                target.spec.replicas.0,
                joins.unwrap_or_default()
            ))
        }
        Goal::Joined => Step::Done,
        Goal::Finished if !kept.is_empty() => Step::DropSource(patch(
            target,
            &json!({ "etcd": { "bootstrapWithExistingCluster": null } }),
        )),
        Goal::Finished if !dropped.is_empty() => Step::Wait(format!(
            "members of the source: {}. {}",
            dropped.len(),
            leaving()
        )),
        Goal::Finished if source.spec.replicas.0 > 0 => {
            let etcd =
                json!({ "additionalAdvertisedURLs": null, "additionalAdvertisePeerURLs": null });
            Step::StopSource(patch(source, &json!({ "replicas": 0, "etcd": etcd })))
        }
        Goal::Finished => busy(target).map_or(Step::Done, Step::Wait),
    })
}

/// Of the Etcd as it was seen, and approved.
fn patch(etcd: &Etcd, spec: &Value) -> Value {
    let approved = json!({ names::OPERATION: names::OPERATION_RECONCILE });
    json!({ "metadata": { "resourceVersion": etcd.metadata.resource_version, "annotations": approved }, "spec": spec })
}

/// What a condition says that is there, and not true.
fn not_so(etcd: &Etcd, kind: Kind) -> Option<String> {
    let condition = find(etcd.status.as_ref()?, kind)?;
    (condition.status != "True").then(|| condition.message.clone())
}

/// What is under way, or wrong.
pub(super) fn busy(etcd: &Etcd) -> Option<String> {
    if etcd.status.as_ref().and_then(|it| it.observed_generation) != etcd.metadata.generation {
        return Some("the last change of its spec is not reconciled".to_owned());
    }
    let kinds = [
        Kind::ScaleOperationComplete,
        Kind::UpgradeComplete,
        Kind::AllMembersUpdated,
        Kind::AllMembersReady,
    ];
    kinds
        .into_iter()
        .find_map(|it| not_so(etcd, it))
        .filter(|_| etcd.spec.replicas.0 > 0)
}

fn at_rest(source: &Etcd) -> Result<(), Refusal> {
    let spec = parse(source)?;
    let why = if spec.running() == 0 {
        Some("it runs no members".to_owned())
    } else if spec.source.is_empty() {
        busy(source)
    } else {
        Some("it has joined another cluster itself".to_owned())
    };
    why.map_or(Ok(()), |it| Err(Refusal::SourceBusy(it)))
}

fn parse(etcd: &Etcd) -> Result<Spec, Refusal> {
    let invalid = |problems: Vec<_>| {
        let all = problems
            .iter()
            .map(|it: &crate::operator::render::SpecError| it.with_remedy());
        Refusal::InvalidSpec(all.collect::<Vec<_>>().join("; "))
    };
    let spec = Spec::parse(etcd).map_err(|it| invalid(it.0))?;
    spec.pods.as_ref().map_err(|it| invalid(it.0.clone()))?;
    Ok(spec)
}

/// The target: like the source, but with addresses and backups of its own.
pub fn target(source: &Etcd, namespace: &str, name: &str) -> Result<Etcd, Refusal> {
    let of_source = parse(source)?;
    let mut spec = source.spec.clone();
    (
        spec.etcd.additional_advertised_urls,
        spec.etcd.additional_advertise_peer_urls,
    ) = (None, None);
    if let Some(store) = &mut spec.backup.store {
        store.prefix = format!("{namespace}--{name}");
    }
    let members = peer_urls(&of_source)
        .into_iter()
        .map(|(name, peer_urls)| ExistingMember { name, peer_urls });
    spec.etcd.bootstrap_with_existing_cluster = Some(ExistingCluster {
        client_endpoints: client_urls(&of_source)
            .into_iter()
            .filter_map(|it| it.1.into_iter().next())
            .collect(),
        members: members.collect(),
    });
    let mut target = Etcd::new(name, spec);
    target.metadata.namespace = Some(namespace.to_owned());
    target.metadata.labels.clone_from(&source.metadata.labels);
    let from = source.metadata.uid.clone().unwrap_or_default();
    let annotations = target.metadata.annotations.get_or_insert_default();
    annotations.insert(names::MOVED_FROM.to_owned(), from);
    // The annotation stands in for `spec.upgrade`, which the target inherits too.
    if let Some(settings) = annotation(source, UPGRADE_ANNOTATION) {
        annotations.insert(UPGRADE_ANNOTATION.to_owned(), settings.to_owned());
    }
    Ok(target)
}

/// Whether the two can be one cluster. `apart`: they are in different clusters of Kubernetes. Returns the Secrets
/// with the certificates of the target's servers, each with a host that it has to be for.
pub fn check(source: &Etcd, target: &Etcd, apart: bool) -> Result<Vec<(String, String)>, Refusal> {
    let mut stored = target.clone();
    stored.metadata.uid = Some("not yet".to_owned());
    let both = [parse(source)?, parse(&stored)?];
    if both[1].source.kept.is_empty() || both[1].running() == 0 {
        return Err(Refusal::InvalidSpec(
            "with this patch no member would join the source".to_owned(),
        ));
    }
    if let Some(name) = both[0]
        .members()
        .find(|it| both[1].members().any(|other| other == *it))
    {
        return Err(Refusal::SameName(name));
    }
    let [one, other] = [source, target].map(|it| {
        it.spec
            .backup
            .store
            .as_ref()
            .map(|it| (&it.container, &it.prefix))
    });
    if one.is_some() && one == other {
        return Err(Refusal::SameStore);
    }
    for spec in both.iter().filter(|_| apart) {
        let urls = [&spec.config.peer_urls, &spec.config.client_urls];
        let exposed = |member: &String| {
            urls.iter()
                .all(|it| it.get(member).is_some_and(|it| it.alone))
        };
        if let Some(member) = spec.members().find(|it| !exposed(it)) {
            return Err(Refusal::NotExposed(member));
        }
    }
    Ok(server_names(&both[1]))
}

fn server_names(spec: &Spec) -> Vec<(String, String)> {
    let Ok(pods) = &spec.pods else {
        return Vec::new();
    };
    let local = [&pods.client_tls, &pods.backup_tls].into_iter().flatten();
    let local = local.map(|it| (it.server.clone(), spec.identity.local_host()));
    let peers = peer_urls(spec)
        .into_iter()
        .flat_map(|it| it.1)
        .filter_map(|url| {
            let (host, _) = url.split_once("://")?.1.rsplit_once(':')?;
            Some((
                pods.peer_tls.as_ref()?.server.clone(),
                host.trim_matches(['[', ']']).to_owned(),
            ))
        });
    local.chain(peers).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source() -> Etcd {
        let store = json!({ "provider": "Local", "container": "bucket", "prefix": "a--main" });
        serde_json::from_value(json!({
            "apiVersion": names::API_VERSION, "kind": "Etcd",
            "metadata": { "name": "main", "namespace": "a", "uid": "u", "generation": 1 },
            "spec": { "labels": {}, "replicas": 1, "etcd": {}, "backup": { "store": store } },
            "status": { "observedGeneration": 1 },
        }))
        .unwrap()
    }

    #[test]
    fn what_cannot_be_one_cluster_is_refused_before_anything_is_made() {
        let source = source();
        let to = |namespace, name| target(&source, namespace, name).unwrap();
        assert_eq!(check(&source, &to("b", "next"), false), Ok(Vec::new()));
        assert_eq!(
            check(&source, &to("b", "main"), false),
            Err(Refusal::SameName("main-0".to_owned()))
        );
        assert_eq!(
            check(&source, &to("b", "next"), true),
            Err(Refusal::NotExposed("main-0".to_owned()))
        );
        let mut same = to("a", "main");
        same.spec.member_name_prefix = Some("p".to_owned());
        assert_eq!(check(&source, &same, true), Err(Refusal::SameStore));
        let mut edited = source.clone();
        edited.metadata.generation = Some(2);
        assert!(matches!(
            next(Goal::Joined, &edited, None),
            Err(Refusal::SourceBusy(_))
        ));
    }

    #[test]
    fn no_etcd_is_deleted_or_stopped_that_the_cluster_needs() {
        let source = source();
        assert_eq!(
            next(Goal::Back, &source, Some(&source)),
            Err(Refusal::TargetExists)
        );
        let mut target = target(&source, "b", "next").unwrap();
        let both =
            |target: &Etcd| [Goal::Finished, Goal::Back].map(|it| next(it, &source, Some(target)));
        assert!(matches!(
            both(&target),
            [Ok(Step::Wait(_)), Ok(Step::DeleteTarget)]
        ));
        let joined =
            json!({ "joinedAt": "2026-01-01T00:00:00Z", "members": Source::of(&target).kept });
        target.status =
            serde_json::from_value(json!({ "bootstrapWithExistingCluster": joined })).unwrap();
        assert!(matches!(
            both(&target),
            [Ok(Step::DropSource(_)), Ok(Step::DeleteTarget)]
        ));
        target.spec.etcd.bootstrap_with_existing_cluster = None;
        assert!(matches!(
            both(&target),
            [Ok(Step::Wait(_)), Err(Refusal::NoWayBack)]
        ));
        target.status = None;
        assert!(matches!(
            both(&target),
            [Ok(Step::StopSource(_)), Err(Refusal::NoWayBack)]
        ));
    }
}
