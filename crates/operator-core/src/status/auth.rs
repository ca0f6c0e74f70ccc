//! The condition `AuthenticationReady`, from the Secrets of `spec.auth` and the sidecars' reports.

use druid_api::conditions::{Finding, Kind, Truth, find, merge};
use druid_api::{Condition, EtcdStatus};
use druid_sidecar_core::auth::{AuthProgress, AuthReport, OWN_USER};
use druid_upgrade::etcd::member::MemberName;
use jiff::{SignedDuration, Timestamp};

use super::StatusInputs;
use crate::render::Spec;

const KIND: Kind = Kind::AuthenticationReady;
const FIRST_REPORT_TIME: SignedDuration = SignedDuration::from_secs(30);
const DENIED: &str = "AccessDenied";
const PENDING: &str = "AuthenticationPending";
const ENABLED: &str = "AuthenticationEnabled";
const DISABLED: &str = "AuthenticationDisabled";

/// Updates the condition. `unusable` describes a Secret of `spec.auth` that the operator cannot use.
pub fn note(
    spec: &Spec,
    unusable: Option<&str>,
    inputs: &StatusInputs,
    status: &mut EtcdStatus,
    now: Timestamp,
) {
    // The report of a stopped member may be outdated.
    let is_any_ready = inputs.pods.values().any(|it| it.is_ready);
    let running = inputs
        .expected()
        .filter(|(_, pod)| !is_any_ready || inputs.is_pod_ready(pod))
        .filter(|(member, pod)| !is_first_report_pending(inputs, member, pod, now));
    let reports: Vec<_> = running
        .map(|(name, _)| {
            (
                inputs.leases.get(&name).and_then(|it| it.auth.as_ref()),
                name,
            )
        })
        .collect();
    let found = match unusable {
        Some(why) => Some(Finding::new(KIND, Truth::False, "SecretUnusable", why)),

        None => problem(spec, &reports)
            .map(|(reason, message)| Finding::new(KIND, Truth::False, reason, message))
            .or_else(|| progress(spec, &reports)),
    };
    merge(status, &[KIND], found.into_iter().collect(), now);
}

/// Returns whether a member has just joined a cluster whose authentication is set up, and has had no time to confirm that.
/// The members of a new cluster become ready one after another, and each would otherwise make the condition unknown again.
fn is_first_report_pending(
    inputs: &StatusInputs,
    member: &MemberName,
    pod: &str,
    now: Timestamp,
) -> bool {
    let is_set_up = find(&inputs.previous, KIND).is_some_and(Condition::is_true);

    let report = inputs
        .leases
        .get(member)
        .and_then(|lease| lease.auth.as_ref());
    let is_pending = report.is_none_or(|report| report.progress == AuthProgress::Pending);

    let ready_since = inputs
        .pods
        .get(pod)
        .and_then(|pod| pod.readiness_changed_at);
    let is_new = ready_since.is_some_and(|at| now.duration_since(at) < FIRST_REPORT_TIME);
    is_set_up && is_pending && is_new
}

/// Returns whether `spec.auth` has been applied, and authentication is not known to be disabled.
pub fn needs_credentials(status: &EtcdStatus) -> bool {
    status
        .observed_spec
        .as_ref()
        .is_some_and(|it| it.get("auth").is_some())
        && find(status, KIND).is_none_or(|it| it.reason != DISABLED)
}

/// Returns whether all members have confirmed that authentication is enabled, with the passwords of `spec.auth`.
pub(crate) fn is_enabled(status: &EtcdStatus) -> bool {
    find(status, KIND).is_some_and(|condition| condition.reason == ENABLED)
}

/// Returns the message of the condition while etcd denies access.
pub(crate) fn denial(status: &EtcdStatus) -> Option<String> {
    find(status, KIND)
        .filter(|it| it.reason == DENIED)
        .map(|it| it.message.clone())
}

type Reports<'a> = [(Option<&'a AuthReport>, MemberName)];

fn problem(spec: &Spec, reports: &Reports<'_>) -> Option<(&'static str, String)> {
    if let Some((users, member)) = reports
        .iter()
        .find_map(|(it, member)| Some(((*it)?.empty_passwords.as_ref()?, member)))
    {
        let remedy = "Once all members run one minor version, set each password again with `etcdctl user passwd`";
        return Some((
            "EmptyPassword",
            format!("These users have an empty password on {member}: {users}. {remedy}"),
        ));
    }
    match reports
        .iter()
        .filter_map(|it| Some(&it.0?.progress))
        .max()?
    {
        AuthProgress::Denied => Some((
            DENIED,
            format!(
                "etcd denies access to druid, so backups and updates have stopped. {}",
                missing_grant(spec)
            ),
        )),
        AuthProgress::Failed(why) => Some((
            "AuthenticationFailed",
            format!("spec.auth cannot be applied: {why}"),
        )),
        AuthProgress::Applied | AuthProgress::Pending => None,
    }
}

fn missing_grant(spec: &Spec) -> String {
    const SET_AUTH: &str = "Set spec.auth to a Secret with the root password";
    if let Some(auth) = &spec.auth {
        return format!(
            "Put etcd's current root password into {}; druid then sets up its user {OWN_USER}",
            auth.root
        );
    }
    let tls = spec
        .pods
        .as_ref()
        .ok()
        .and_then(|it| it.client_tls.as_ref());
    let Some(tls) = tls.filter(|_| !spec.config.server_only_tls) else {
        return SET_AUTH.to_owned();
    };
    let user = match &spec.managed_tls {
        Some(names) => format!("the user {}", names.client),
        None => format!(
            "a user with the common name of the certificate in Secret {}",
            tls.client
        ),
    };
    format!(
        "{SET_AUTH}. Alternatively, add {user} and grant it the root role, which every client with that certificate then has"
    )
}

fn progress(spec: &Spec, reports: &Reports<'_>) -> Option<Finding> {
    let is_enabled = spec.auth.as_ref()?.is_enabled;
    let is_applied =
        |it: &AuthReport| it.desired == Some(is_enabled) && it.progress == AuthProgress::Applied;
    // A member without a report has no users. That lets the user revert a `spec.auth` with which no pod can start.
    Some(
        if reports.is_empty()
            || !reports
                .iter()
                .all(|it| it.0.map_or(!is_enabled, is_applied))
        {
            let message = "Waiting until all members run with spec.auth and its current passwords, after any version change or move";
            Finding::new(KIND, Truth::Unknown, PENDING, message)
        } else if is_enabled {
            Finding::new(KIND, Truth::True, ENABLED, "Authentication is enabled")
        } else {
            Finding::new(KIND, Truth::True, DISABLED, "Authentication is disabled")
        },
    )
}
