//! The intended differences from the objects that etcd-druid v0.37.1 renders. There are no others, unless the
//! operator's configuration enables them, a Job inherits the members' placement, or the spec has metadata that `meta.rs`
//! reserves.

use druid_sidecar_core::shutdown::{PROBE_FAILURE_THRESHOLD, PROBE_PERIOD_SECONDS};
use k8s_openapi::api::core::v1::{ConfigMap, Probe};
use serde_json::Value;

use super::difference::Difference;
use super::spec::Spec;

/// The operator chooses which pod restarts. etcd-druid uses `RollingUpdate`, which is not quorum-aware.
pub const UPDATE_STRATEGY: &str = "OnDelete";

/// Probes every second. etcd-druid waits 15 s and then probes every 5 s, which adds up to 20 s to each restart and a
/// minute to each rolling update.
///
/// The failure threshold is low, because a member that stops waits for it to leave the client Service. The longer
/// timeout keeps a member on an overloaded node ready.
pub(super) fn readiness(probe: Probe) -> Probe {
    Probe {
        // An explicit 0 overwrites an existing delay.
        initial_delay_seconds: Some(0),
        period_seconds: Some(PROBE_PERIOD_SECONDS.into()),
        failure_threshold: Some(PROBE_FAILURE_THRESHOLD.into()),
        timeout_seconds: Some(3),
        ..probe
    }
}

/// An intended difference in a stored object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deviation {
    pub kind: &'static str,
    /// A JSON pointer, in which `*` matches any list index.
    pub path: &'static str,
    /// etcd-druid's value as JSON; `None` if absent.
    pub theirs: Option<&'static str>,
    /// druid's value as JSON; `None` if absent. [`ANY`] stands for the part that depends on the Etcd.
    pub ours: Option<&'static str>,
}

/// Matches any value.
pub const ANY: &str = "*";

impl Deviation {
    /// Returns whether this deviation explains a difference.
    #[must_use]
    pub fn is(&self, kind: &str, difference: &Difference) -> bool {
        let text = |value: &Option<Value>| value.as_ref().map(Value::to_string);
        let ours = text(&difference.ours);
        self.kind == kind
            && self.is_at(&difference.path)
            && self.theirs.map(str::to_owned) == text(&difference.theirs)
            && match self.ours.and_then(|it| it.split_once(ANY)) {
                Some((start, end)) => {
                    ours.is_some_and(|it| it.starts_with(start) && it.ends_with(end))
                }
                None => self.ours == ours.as_deref(),
            }
    }

    fn is_at(&self, path: &str) -> bool {
        let (own, steps) = (self.path.split('/'), path.split('/'));
        let same = |(own, step): (&str, &str)| {
            own == step || (own == "*" && step.parse::<usize>().is_ok())
        };
        own.clone().count() == steps.clone().count() && own.zip(steps).all(same)
    }
}

const fn changed(
    kind: &'static str,
    path: &'static str,
    theirs: &'static str,
    ours: &'static str,
) -> Deviation {
    Deviation {
        kind,
        path,
        theirs: Some(theirs),
        ours: Some(ours),
    }
}

const fn added(kind: &'static str, path: &'static str, ours: &'static str) -> Deviation {
    Deviation {
        kind,
        path,
        theirs: None,
        ours: Some(ours),
    }
}

const fn removed(kind: &'static str, path: &'static str, theirs: &'static str) -> Deviation {
    Deviation {
        kind,
        path,
        theirs: Some(theirs),
        ours: None,
    }
}

const BUDGET: &str = "PodDisruptionBudget";
const JOB: &str = "Job";
const ROLE: &str = "Role";
const SET: &str = "StatefulSet";

pub const FIELDS: [Deviation; 55] = [
    // With etcd-druid, a Job's pod counts as a member, which allows one eviction too many.
    added(
        BUDGET,
        "/spec/selector/matchLabels/app.kubernetes.io~1component",
        r#""etcd-statefulset""#,
    ),
    // With etcd-druid, a single member that is not ready cannot be evicted.
    added(
        BUDGET,
        "/spec/unhealthyPodEvictionPolicy",
        r#""AlwaysAllow""#,
    ),
    // Prometheus's service discovery sees no other sign of TLS.
    added(
        SET,
        "/spec/template/metadata/annotations/druid.gardener.cloud~1etcd-scheme",
        r#""https""#,
    ),
    added(
        SET,
        "/spec/template/metadata/annotations/druid.gardener.cloud~1sidecar-scheme",
        r#""https""#,
    ),
    // Without deltas, a mistake cannot be undone after the next full snapshot.
    added(
        SET,
        "/spec/template/spec/containers/1/env/*",
        r#"{"name":"RESTORE_WINDOW","value":"24h"}"#,
    ),
    // A copy from a misspelled source must not succeed.
    added(
        JOB,
        "/spec/template/spec/containers/0/env/*",
        r#"{"name":"REQUIRE_SNAPSHOTS","value":"true"}"#,
    ),
    // Kubernetes deletes the pod of a failed copy with its log, so the task's status needs the error.
    changed(
        JOB,
        "/spec/template/spec/containers/0/terminationMessagePolicy",
        r#""File""#,
        r#""FallbackToLogsOnError""#,
    ),
    // Scratch volumes do not block the cluster autoscaler: `eviction.rs`.
    added(SET, EVICTABLE, r#""etcd-home,backup-restore-home""#),
    added(
        JOB,
        "/spec/template/metadata/annotations",
        r#"{"cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes":"etcd-workspace-dir"}"#,
    ),
    added(
        JOB,
        "/spec/template/metadata/annotations",
        r#"{"cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes":"home"}"#,
    ),
    changed(
        SET,
        "/spec/updateStrategy/type",
        r#""RollingUpdate""#,
        r#""OnDelete""#,
    ),
    removed(
        SET,
        "/spec/template/spec/containers/0/readinessProbe/initialDelaySeconds",
        "15",
    ),
    changed(
        SET,
        "/spec/template/spec/containers/0/readinessProbe/periodSeconds",
        "5",
        "1",
    ),
    changed(
        SET,
        "/spec/template/spec/containers/0/readinessProbe/failureThreshold",
        "5",
        "2",
    ),
    changed(
        SET,
        "/spec/template/spec/containers/0/readinessProbe/timeoutSeconds",
        "1",
        "3",
    ),
    // etcd-druid's probe follows the sidecar's TLS instead of etcd's, so a pod with only one of them is never ready.
    changed(SET, PROBE_SCHEME, r#""HTTP""#, r#""HTTPS""#),
    changed(SET, PROBE_SCHEME, r#""HTTPS""#, r#""HTTP""#),
    // The sidecar reloads rotated ECS credentials.
    added(
        SET,
        "/spec/template/spec/containers/1/env/*",
        r#"{"name":"ECS_APPLICATION_CREDENTIALS","value":"/var/etcd-backup-ecs"}"#,
    ),
    added(
        SET,
        "/spec/template/spec/containers/1/volumeMounts/*",
        r#"{"mountPath":"/var/etcd-backup-ecs","name":"etcd-backup-ecs"}"#,
    ),
    added(
        SET,
        "/spec/template/spec/volumes/*",
        r#"{"name":"etcd-backup-ecs","secret":*}"#,
    ),
    // Members can access only the objects of their own Etcd.
    added(ROLE, "/rules/*/resourceNames", ANY),
    changed(ROLE, "/rules/*/verbs/*", r#""list""#, r#""patch""#),
    changed(ROLE, "/rules/*/verbs/*", r#""patch""#, r#""watch""#),
    removed(ROLE, "/rules/*/verbs/*", r#""list""#),
    removed(ROLE, "/rules/*/verbs/*", r#""patch""#),
    removed(ROLE, "/rules/*/verbs/*", r#""update""#),
    removed(ROLE, "/rules/*/verbs/*", r#""watch""#),
    // Pod Security `restricted` and a read-only root file system: `security.rs`.
    added(
        SET,
        "/spec/template/spec/securityContext/seccompProfile",
        SECCOMP,
    ),
    added(
        SET,
        "/spec/template/spec/containers/*/securityContext/capabilities",
        NO_CAPABILITIES,
    ),
    added(
        SET,
        "/spec/template/spec/containers/*/securityContext/readOnlyRootFilesystem",
        "true",
    ),
    added(
        SET,
        "/spec/template/spec/initContainers/*/securityContext/capabilities",
        CHOWN_CAPABILITIES,
    ),
    added(
        SET,
        "/spec/template/spec/initContainers/*/securityContext/readOnlyRootFilesystem",
        "true",
    ),
    added(
        SET,
        "/spec/template/spec/containers/*/volumeMounts/*",
        r#"{"mountPath":"/home/nonroot","name":"etcd-home"}"#,
    ),
    added(
        SET,
        "/spec/template/spec/containers/*/volumeMounts/*",
        r#"{"mountPath":"/home/nonroot","name":"backup-restore-home"}"#,
    ),
    added(
        SET,
        "/spec/template/spec/volumes/*",
        r#"{"emptyDir":{},"name":"etcd-home"}"#,
    ),
    added(
        SET,
        "/spec/template/spec/volumes/*",
        r#"{"emptyDir":{},"name":"backup-restore-home"}"#,
    ),
    added(
        JOB,
        "/spec/template/spec/securityContext/seccompProfile",
        SECCOMP,
    ),
    added(
        JOB,
        "/spec/template/spec/containers/*/securityContext/capabilities",
        NO_CAPABILITIES,
    ),
    added(
        JOB,
        "/spec/template/spec/containers/*/securityContext/readOnlyRootFilesystem",
        "true",
    ),
    added(
        JOB,
        "/spec/template/spec/initContainers/*/securityContext/capabilities",
        CHOWN_CAPABILITIES,
    ),
    added(
        JOB,
        "/spec/template/spec/initContainers/*/securityContext/readOnlyRootFilesystem",
        "true",
    ),
    added(
        JOB,
        "/spec/template/spec/securityContext/fsGroupChangePolicy",
        r#""OnRootMismatch""#,
    ),
    added(
        JOB,
        "/spec/template/spec/containers/*/volumeMounts/*",
        HOME_MOUNT,
    ),
    added(
        JOB,
        "/spec/template/spec/containers/*/volumeMounts",
        r#"[{"mountPath":"/home/nonroot","name":"home"}]"#,
    ),
    added(
        JOB,
        "/spec/template/spec/volumes/*",
        r#"{"emptyDir":{},"name":"home"}"#,
    ),
    added(
        JOB,
        "/spec/template/spec/volumes",
        r#"[{"emptyDir":{},"name":"home"}]"#,
    ),
    // A Job's pod has the members' labels, here those of the golden files, but never passes for a member: `job_pod.rs`.
    added(JOB, "/spec/template/metadata/labels/app", ANY),
    added(JOB, "/spec/template/metadata/labels/role", ANY),
    added(
        JOB,
        "/spec/template/spec/readinessGates",
        r#"[{"conditionType":"druid.gardener.cloud/serves-clients"}]"#,
    ),
    changed(
        JOB,
        "/spec/template/metadata/labels/app.kubernetes.io~1component",
        r#""user-component""#,
        r#""etcd-copy-backups-job""#,
    ),
    // etcd-druid ignores the limits, so a `ResourceQuota` on limits rejects the pod.
    added(
        JOB,
        "/spec/template/spec/containers/*/resources/limits",
        ANY,
    ),
    // etcd-druid runs the compaction Job as the image's default user.
    added(JOB, "/spec/template/spec/securityContext/fsGroup", ANY),
    added(JOB, "/spec/template/spec/securityContext/runAsGroup", ANY),
    added(JOB, "/spec/template/spec/securityContext/runAsNonRoot", ANY),
    added(JOB, "/spec/template/spec/securityContext/runAsUser", ANY),
];

const EVICTABLE: &str = "/spec/template/metadata/annotations/cluster-autoscaler.kubernetes.io~1safe-to-evict-local-volumes";
const PROBE_SCHEME: &str = "/spec/template/spec/containers/0/readinessProbe/httpGet/scheme";
const SECCOMP: &str = r#"{"type":"RuntimeDefault"}"#;
const NO_CAPABILITIES: &str = r#"{"drop":["ALL"]}"#;
const CHOWN_CAPABILITIES: &str = r#"{"add":["CHOWN","DAC_OVERRIDE"],"drop":["ALL"]}"#;
const HOME_MOUNT: &str = r#"{"mountPath":"/home/nonroot","name":"home"}"#;

/// The lines that [`druid_etcd_format::settings`] adds to etcd's configuration by default, on the versions that etcd-druid
/// runs. They also change the checksum in the pod template, which restarts no member.
const ADDED_DEFAULTS: [&str; 3] = [
    "experimental-snapshot-catch-up-entries: 25000",
    "experimental-watch-progress-notify-interval: 5000000000",
    "pre-vote: true",
];

/// Returns the ConfigMap without the defaults that etcd-druid does not set.
#[must_use]
pub fn without_added_defaults(mut config_map: ConfigMap) -> ConfigMap {
    for (_, file) in config_map.data.iter_mut().flatten() {
        *file = file
            .split_inclusive('\n')
            .filter(|line| !ADDED_DEFAULTS.contains(&line.trim_end()))
            .collect();
    }
    config_map
}

/// Returns the spec as etcd-druid interprets it. etcd-druid looks up additional peer URLs by pod name, which the API
/// server rejects if members have a name prefix.
#[must_use]
pub fn as_etcd_druid_reads(spec: &Spec) -> Spec {
    let mut read = spec.clone();
    if read.member_prefix.is_some() {
        read.config.peer_urls.clear();
    }
    read
}
