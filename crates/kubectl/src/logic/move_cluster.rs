//! `kubectl druid move`: migrates a running cluster from one Etcd to another. The operator adds and removes the
//! members. [`next`] derives each step from the two objects alone, so an interrupted move can resume.

pub mod secrets;

use druid_api::conditions::{Kind, find};
use druid_api::upgrade_settings::UPGRADE_ANNOTATION;
use druid_api::{Condition, Etcd, ExistingCluster, ExistingMember, ManagedSecret, names};
use druid_operator_core::etcds::join::{self, are_linked, check_credentials};
use druid_operator_core::etcds::sharing::Role;
use druid_operator_core::render::{Source, Spec, client_urls, peer_urls};
use druid_upgrade::problem::Diagnostic as _;
use serde_json::{Value, json};
use thiserror::Error;

use self::secrets::{SharedValue, shared_values};
use super::etcd_object::annotation;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Goal {
    /// The members of both Etcds form one cluster.
    Joined,
    /// Only the target's members remain.
    Finished,
    /// Only the source's members remain.
    Back,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    Create,
    /// Patch the target so that the members of the source are removed.
    DropSource(Value),
    /// Patch the source to retire it. Its PVCs remain.
    StopSource(Value),
    /// Delete the target: its members leave first.
    DeleteTarget,
    /// Wait for the operator, with a progress message.
    Wait(String),
    Done,
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Refusal {
    #[error("SourceBusy: {0}; run `kubectl druid doctor` on the source")]
    SourceBusy(String),
    #[error("InvalidSpec: {0}")]
    InvalidSpec(String),
    #[error(
        "SameName: source and target would both have a member {0}; choose another name, or set \
         spec.memberNamePrefix with --patch"
    )]
    SameName(String),
    /// A source member could restore the target's backup and run as a second cluster.
    #[error(
        "SameStore: source and target would write to the same backup store; set another spec.backup.store.prefix \
         with --patch"
    )]
    SameStore,
    /// Pod DNS names do not resolve in another Kubernetes cluster.
    #[error(
        "NotExposed: {0} is unreachable from the other Kubernetes cluster; set peerURLs and clientURLs with \
         overrideDefaultURL for every source and target member in spec.etcd.additionalAdvertisedURLs"
    )]
    NotExposed(String),
    /// The target inherits the source's certificates.
    #[error(
        "NameNotCertified: the certificate in Secret {secret} is not valid for {host}; add the target's host names \
         to it, or specify another Secret with --patch"
    )]
    NameNotCertified { secret: String, host: String },
    #[error(transparent)]
    Credentials(#[from] join::Refusal),
    #[error(
        "RotationUnfinished: a CA rotation of the source has not finished; wait for its task, or continue it with \
         `kubectl druid rotate-ca`"
    )]
    RotationUnfinished,
    #[error(
        "SourceSecretMissing: the source's Secret {secret} does not exist, or has no key `{key}`; run `kubectl druid \
         doctor` on the source"
    )]
    SourceSecretMissing { secret: String, key: String },
    #[error(
        "SecretDiffers: the target's Secret {secret} exists, but its key `{key}` does not have the source's value; \
         delete the Secret if an earlier Etcd has left it and nothing needs it, or choose another name"
    )]
    SecretDiffers { secret: String, key: String },
    #[error(
        "TargetExists: the target already exists and was not created by a move of this source; choose another name"
    )]
    TargetExists,
    #[error(
        "NoWayBack: cannot roll back, because removal of the source members has started; move the cluster again \
         instead"
    )]
    NoWayBack,
}

pub fn next(goal: Goal, source: &Etcd, target: Option<&Etcd>) -> Result<Step, Refusal> {
    let role = Role::of(source);
    let Some(target) = target else {
        return match (goal, role) {
            (Goal::Back, Role::Retired) => Err(Refusal::NoWayBack),
            // The source notices a rollback some seconds after the target is gone.
            (_, Role::Source) => Ok(Step::Wait(
                "the source still shares its cluster with another Etcd".to_owned(),
            )),
            (Goal::Back, _) => Ok(Step::Done),
            (_, _) => require_idle_source(source).map(|()| Step::Create),
        };
    };
    // GitOps may have created or recreated either Etcd, or removed the annotation.
    let is_target = annotation(target, names::MOVED_FROM)
        .is_some_and(|it| source.metadata.uid.as_deref() == Some(it))
        || role != Role::Alone && role != Role::Target && are_linked(target, source);
    if !is_target {
        return Err(Refusal::TargetExists);
    }
    let Source { kept, dropped, .. } = Source::of(target);
    let joins = unmet_condition(target, Kind::BootstrappedWithExistingCluster);
    let leaving = || {
        unmet_condition(target, Kind::ScaleOperationComplete)
            .unwrap_or_else(|| "waiting for members to be removed".to_owned())
    };
    let joined = target
        .status
        .as_ref()
        .is_some_and(|it| it.bootstrap_with_existing_cluster.is_some());
    Ok(match goal {
        _ if target.metadata.deletion_timestamp.is_some() => Step::Wait(leaving()),
        Goal::Back if role == Role::Retired || kept.is_empty() || !dropped.is_empty() => {
            return Err(Refusal::NoWayBack);
        }
        Goal::Back => Step::DeleteTarget,
        _ if joins.is_some() || !kept.is_empty() && !joined => {
            let members = target
                .status
                .iter()
                .flat_map(|it| it.members.iter().flatten());
            let ready = members.filter(|it| it.status == "Ready").count();
            Step::Wait(format!(
                "{ready} of {} members are voting. {}",
                target.spec.replicas.0,
                joins.unwrap_or_default()
            ))
        }
        Goal::Joined => Step::Done,
        Goal::Finished if !kept.is_empty() => Step::DropSource(patch(
            target,
            (
                names::MOVED_FROM,
                source.metadata.uid.as_deref().unwrap_or_default(),
            ),
            &json!({ "etcd": { "bootstrapWithExistingCluster": null } }),
        )),
        Goal::Finished if !dropped.is_empty() => Step::Wait(format!(
            "source members remaining: {}. {}",
            dropped.len(),
            leaving()
        )),
        Goal::Finished => retire(source).unwrap_or_else(|| {
            busy(target).map_or(Step::Done, |it| {
                Step::Wait(format!(
                    "the cluster has moved; waiting for the target: {it}"
                ))
            })
        }),
    })
}

/// Returns the next step for a source whose members are removed. It is patched once: if GitOps restores its replicas,
/// the operator ignores them.
fn retire(source: &Etcd) -> Option<Step> {
    if annotation(source, names::RETIRED).is_some() || source.metadata.deletion_timestamp.is_some()
    {
        return None;
    }
    // After separate recoveries, the source is a cluster of its own.
    let ready = source.status.as_ref().and_then(|it| find(it, Kind::Ready));
    if ready.is_some_and(Condition::is_true)
        && source.spec.replicas.0 > 0
        && Role::of(source) == Role::Alone
    {
        return Some(Step::Wait(
            "the source still has a quorum of its own, so it is not stopped".to_owned(),
        ));
    }
    let etcd = json!({ "additionalAdvertisedURLs": null, "additionalAdvertisePeerURLs": null });
    Some(Step::StopSource(patch(
        source,
        (names::RETIRED, "true"),
        &json!({ "replicas": 0, "etcd": etcd }),
    )))
}

/// Builds a patch that has the reconcile annotation and one more, and applies only to the observed resource version.
fn patch(etcd: &Etcd, (name, value): (&str, &str), spec: &Value) -> Value {
    let approved = json!({ names::OPERATION: names::OPERATION_RECONCILE, name: value });
    json!({ "metadata": { "resourceVersion": etcd.metadata.resource_version, "annotations": approved }, "spec": spec })
}

/// Returns the message of a condition that exists and is not `True`.
fn unmet_condition(etcd: &Etcd, kind: Kind) -> Option<String> {
    let condition = find(etcd.status.as_ref()?, kind)?;
    (!condition.is_true()).then(|| condition.message.clone())
}

/// Describes an operation in progress or a health problem, if any.
pub(super) fn busy(etcd: &Etcd) -> Option<String> {
    if !etcd.is_spec_observed() {
        return Some("the latest spec change is not reconciled".to_owned());
    }
    let kinds = [
        Kind::ScaleOperationComplete,
        Kind::UpgradeComplete,
        Kind::AllMembersUpdated,
        Kind::AllMembersReady,
    ];
    kinds
        .into_iter()
        .find_map(|it| unmet_condition(etcd, it))
        .filter(|_| etcd.spec.replicas.0 > 0)
}

fn require_idle_source(source: &Etcd) -> Result<(), Refusal> {
    let spec = parse(source)?;
    let why = if spec.running() == 0 || Role::of(source) == Role::Retired {
        Some("the source runs no members".to_owned())
    } else if spec.source.is_empty() {
        busy(source)
    } else {
        Some("the source has itself joined another cluster".to_owned())
    };
    why.map_or(Ok(()), |it| Err(Refusal::SourceBusy(it)))
}

fn parse(etcd: &Etcd) -> Result<Spec, Refusal> {
    let invalid = |problems: Vec<_>| {
        let all = problems
            .iter()
            .map(|it: &druid_operator_core::render::SpecError| it.with_remedy());
        Refusal::InvalidSpec(all.collect::<Vec<_>>().join("; "))
    };
    let spec = Spec::parse(etcd).map_err(|it| invalid(it.0))?;
    spec.pods.as_ref().map_err(|it| invalid(it.0.clone()))?;
    Ok(spec)
}

/// Builds the target: a copy of the source with its own addresses and backup prefix.
pub fn target(source: &Etcd, namespace: &str, name: &str) -> Result<Etcd, Refusal> {
    let of_source = parse(source)?;
    let mut spec = source.spec.clone();
    // The target gets its data from the source's members.
    spec.bootstrap = None;
    (
        spec.etcd.additional_advertised_urls,
        spec.etcd.additional_advertise_peer_urls,
    ) = (None, None);
    let secondary = spec.backup.secondary_store.as_deref_mut();
    for store in spec.backup.store.iter_mut().chain(secondary) {
        store.prefix = format!("{namespace}--{name}");
    }
    // etcd takes the common name as the user name, so a certificate with the target's name would have no roles.
    let client_name = source.client_common_name();
    if let Some(tls) = spec.tls.as_mut().filter(|_| source.spec.has_managed_tls()) {
        let is_default = client_name == ManagedSecret::Client.name(name);
        tls.client_common_name = (!is_default).then_some(client_name);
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
    if let (None, Some(encryption)) = (&source.spec.backup.encryption, source.backup_encryption()) {
        let settings = serde_json::json!(encryption).to_string();
        annotations.insert(names::BACKUP_ENCRYPTION.to_owned(), settings);
    }
    // The annotation stands in for `spec.upgrade`, which the target inherits too.
    if let Some(settings) = annotation(source, UPGRADE_ANNOTATION) {
        annotations.insert(UPGRADE_ANNOTATION.to_owned(), settings.to_owned());
    }
    Ok(target)
}

/// What the target requires of its Secrets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SecretRequirements {
    /// The user's server certificate Secrets, each with a host that the certificate must be valid for.
    pub server_names: Vec<(String, String)>,
    pub shared_values: Vec<SharedValue>,
}

/// Checks that both Etcds can form one cluster. `apart` means that they are in different Kubernetes clusters.
pub fn check(source: &Etcd, target: &Etcd, apart: bool) -> Result<SecretRequirements, Refusal> {
    // This comes first, because the advertised URLs of such a move would be reported as conflicts with managed TLS.
    if apart && source.spec.has_managed_tls() {
        return Err(join::Refusal::NotLocal("spec.tls.managed").into());
    }

    let mut stored = target.clone();
    stored.metadata.uid = Some("not yet".to_owned());
    let both = [parse(source)?, parse(&stored)?];
    check_credentials(&both[1], (!apart).then_some(source))?;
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
    Ok(SecretRequirements {
        server_names: server_names(&both[1]),
        shared_values: shared_values(&both[0], &both[1]),
    })
}

/// Returns the target without the fields whose Secrets the plugin copies or the operator issues. The user provides the
/// Secrets of the remaining fields.
pub fn without_credentials(target: &Etcd) -> Etcd {
    let mut remaining = target.clone();
    remaining.spec.tls = None;
    // A JWT key that only the target has is not copied, and the operator reports it if it is missing.
    remaining.spec.auth = None;
    remaining
}

fn server_names(spec: &Spec) -> Vec<(String, String)> {
    let Ok(pods) = &spec.pods else {
        return Vec::new();
    };
    if spec.managed_tls.is_some() {
        return Vec::new();
    }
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

    /// Returns a source with managed certificates and authentication.
    pub(super) fn protected_source() -> Etcd {
        let mut source = json!(source());
        source["spec"]["tls"] = json!({ "managed": true });
        source["spec"]["auth"] = json!({
            "rootPasswordSecretRef": { "name": "login" }, "jwtKeySecretRef": { "name": "login" },
        });
        source["status"]["conditions"] = json!([{
            "type": "AuthenticationReady", "status": "True", "reason": "AuthenticationEnabled", "message": "",
            "lastTransitionTime": "", "lastUpdateTime": "",
        }]);
        serde_json::from_value(source).unwrap()
    }

    #[test]
    fn applications_keep_their_user_name_through_several_moves() {
        let mut etcd = protected_source();
        for name in ["next", "third", "main"] {
            etcd = target(&etcd, "a", name).unwrap();
            etcd.metadata.uid = Some(name.to_owned());
            assert_eq!(etcd.client_common_name(), "main-client-tls");
        }
        assert_eq!(etcd.spec.tls, protected_source().spec.tls);
    }

    #[test]
    fn credentials_move_only_within_a_kubernetes_cluster_and_unchanged() {
        let refusal = |source: &Etcd, target: &Etcd, apart| match check(source, target, apart) {
            Err(Refusal::Credentials(refusal)) => Some(refusal),
            checked => checked.map(|_| None).unwrap(),
        };
        let mut protected = protected_source();
        let next = target(&protected, "b", "next").unwrap();
        assert_eq!(refusal(&protected, &next, false), None);
        assert_eq!(
            refusal(&protected, &next, true),
            Some(join::Refusal::NotLocal("spec.tls.managed"))
        );
        assert_eq!(
            refusal(&source(), &next, false),
            Some(join::Refusal::LacksSetting("spec.tls.managed"))
        );

        protected.spec.tls = None;
        let next = target(&protected, "b", "next").unwrap();
        assert_eq!(
            refusal(&protected, &next, true),
            Some(join::Refusal::NotLocal("spec.auth"))
        );
        assert_eq!(
            refusal(&source(), &next, false),
            Some(join::Refusal::LacksSetting("spec.auth"))
        );
        protected.status = None;
        assert_eq!(
            refusal(&protected, &next, false),
            Some(join::Refusal::NotAuthenticated)
        );
    }

    #[test]
    fn incompatible_target_is_refused_before_creation() {
        let source = source();
        let to = |namespace, name| target(&source, namespace, name).unwrap();
        assert_eq!(
            check(&source, &to("b", "next"), false),
            Ok(SecretRequirements::default())
        );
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
    fn move_continues_after_gitops_has_reverted_its_patches() {
        let with = |kind: &str, reason: &str| {
            let conditions = json!({ "conditions": [{
                "type": kind, "status": "True", "reason": reason, "message": "",
                "lastTransitionTime": "", "lastUpdateTime": "",
            }] });
            Etcd {
                status: serde_json::from_value(conditions).unwrap(),
                ..source()
            }
        };
        let mut moved = target(&source(), "b", "next").unwrap();
        let mut recreated = moved.clone();
        recreated.metadata.annotations = None;
        let back = |source| next(Goal::Back, &source, Some(&recreated));
        assert_eq!(back(source()), Err(Refusal::TargetExists));
        assert_eq!(
            back(with("ClusterShared", "MoveSource")),
            Ok(Step::DeleteTarget)
        );
        assert_eq!(
            back(with("ClusterShared", "Retired")),
            Err(Refusal::NoWayBack)
        );

        // The rollback is complete when the source confirms it. A mistyped target is absent too.
        let without_target = |source| next(Goal::Back, &source, None);
        let shared = with("ClusterShared", "MoveSource");
        assert!(matches!(without_target(shared), Ok(Step::Wait(_))));
        assert_eq!(without_target(source()), Ok(Step::Done));

        moved.spec.etcd.bootstrap_with_existing_cluster = None;
        assert!(matches!(
            next(Goal::Finished, &with("Ready", "Quorate"), Some(&moved)),
            Ok(Step::Wait(_))
        ));
        let mut healed = source();
        healed.metadata.annotations = Some([(names::RETIRED.to_owned(), "true".to_owned())].into());
        assert_eq!(next(Goal::Finished, &healed, Some(&moved)), Ok(Step::Done));
    }

    #[test]
    fn required_etcd_is_never_deleted_or_stopped() {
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
