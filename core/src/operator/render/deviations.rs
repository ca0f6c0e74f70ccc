//! What is rendered otherwise than etcd-druid v0.37.1 renders it. There is nothing else, unless the operator's
//! configuration asks for more.

use k8s_openapi::api::core::v1::Probe;
use serde_json::Value;

use super::difference::Difference;
use super::spec::Spec;

/// How a StatefulSet brings a change of its template to the pods: it does not. The operator picks
/// the pod that may go. (etcd-druid: `RollingUpdate`, which knows nothing of quorum.)
pub(crate) const UPDATE_STRATEGY: &str = "OnDelete";

/// When a member counts as ready. (etcd-druid: first asked after 15 s, then every 5 s; that is up to
/// 20 s of each restart, a minute of each roll.)
pub(super) fn readiness(probe: Probe) -> Probe {
    Probe {
        // Said, so that it takes the place of another delay.
        initial_delay_seconds: Some(0),
        period_seconds: Some(1),
        failure_threshold: Some(5),
        ..probe
    }
}

/// A field that is meant to differ in what the API server stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deviation {
    /// The kind of the object.
    pub kind: &'static str,
    /// Where in it, as a JSON pointer; `*` is any item of a list.
    pub path: &'static str,
    /// What etcd-druid has there, as JSON; nothing if it is not there.
    pub theirs: Option<&'static str>,
    /// What we have there, as JSON; nothing if it is not there, and [`ANY`] if it depends on the Etcd.
    pub ours: Option<&'static str>,
}

/// Whatever it is.
pub const ANY: &str = "*";

impl Deviation {
    /// Whether a difference of an object of a kind is this one.
    #[must_use]
    pub fn is(&self, kind: &str, difference: &Difference) -> bool {
        let text = |value: &Option<Value>| value.as_ref().map(Value::to_string);
        let ours = text(&difference.ours);
        self.kind == kind
            && self.is_at(&difference.path)
            && self.theirs.map(str::to_owned) == text(&difference.theirs)
            && (self.ours.map(str::to_owned) == ours || (self.ours == Some(ANY) && ours.is_some()))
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

/// All of them.
pub const FIELDS: [Deviation; 37] = [
    // (etcd-druid: the pod of a Job counts as a member, so that one member more may be evicted.)
    added(
        BUDGET,
        "/spec/selector/matchLabels/app.kubernetes.io~1component",
        r#""etcd-statefulset""#,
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
    // A member may read and write what is its own, and nothing else in its namespace.
    added(ROLE, "/rules/*/resourceNames", ANY),
    changed(ROLE, "/rules/*/verbs/*", r#""list""#, r#""patch""#),
    changed(ROLE, "/rules/*/verbs/*", r#""patch""#, r#""watch""#),
    removed(ROLE, "/rules/*/verbs/*", r#""list""#),
    removed(ROLE, "/rules/*/verbs/*", r#""patch""#),
    removed(ROLE, "/rules/*/verbs/*", r#""update""#),
    removed(ROLE, "/rules/*/verbs/*", r#""watch""#),
    // Pod Security `restricted`, and a root file system that cannot be written: `security.rs`.
    added(
        SET,
        "/spec/template/spec/securityContext/seccompProfile",
        SECCOMP,
    ),
    added(
        SET,
        "/spec/template/spec/containers/*/securityContext/capabilities",
        NONE,
    ),
    added(
        SET,
        "/spec/template/spec/containers/*/securityContext/readOnlyRootFilesystem",
        "true",
    ),
    added(
        SET,
        "/spec/template/spec/initContainers/*/securityContext/capabilities",
        GIVES,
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
        NONE,
    ),
    added(
        JOB,
        "/spec/template/spec/containers/*/securityContext/readOnlyRootFilesystem",
        "true",
    ),
    added(
        JOB,
        "/spec/template/spec/initContainers/*/securityContext/capabilities",
        GIVES,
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
    // (etcd-druid: who compacts is who the image says.)
    added(JOB, "/spec/template/spec/securityContext/fsGroup", ANY),
    added(JOB, "/spec/template/spec/securityContext/runAsGroup", ANY),
    added(JOB, "/spec/template/spec/securityContext/runAsNonRoot", ANY),
    added(JOB, "/spec/template/spec/securityContext/runAsUser", ANY),
];

const EVICTABLE: &str = "/spec/template/metadata/annotations/cluster-autoscaler.kubernetes.io~1safe-to-evict-local-volumes";
const SECCOMP: &str = r#"{"type":"RuntimeDefault"}"#;
const NONE: &str = r#"{"drop":["ALL"]}"#;
const GIVES: &str = r#"{"add":["CHOWN","DAC_OVERRIDE"],"drop":["ALL"]}"#;
const HOME_MOUNT: &str = r#"{"mountPath":"/home/nonroot","name":"home"}"#;

/// What etcd-druid makes of a spec: it looks for the additional addresses of a member under the name
/// of its pod, where the API server lets nobody put them if the members' names have a prefix.
#[must_use]
pub fn as_etcd_druid_reads(spec: &Spec) -> Spec {
    let mut read = spec.clone();
    if read.member_prefix.is_some() {
        read.config.peer_urls.clear();
    }
    read
}
