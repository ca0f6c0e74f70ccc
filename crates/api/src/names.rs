//! Well-known annotations, labels and finalizers.

pub const GROUP: &str = "druid.gardener.cloud";
pub const VERSION: &str = "v1alpha1";
pub const API_VERSION: &str = "druid.gardener.cloud/v1alpha1";

/// Finalizer of an Etcd, an `EtcdCopyBackupsTask`, or a Secret that an Etcd refers to.
pub const FINALIZER: &str = "druid.gardener.cloud/etcd-druid";
/// Finalizer of an `EtcdOpsTask`.
pub const OPS_TASK_FINALIZER: &str = "druid.gardener.cloud/etcd-ops-task";

/// Annotation: the value [`OPERATION_RECONCILE`] requests one reconcile of the spec.
pub const OPERATION: &str = "druid.gardener.cloud/operation";
/// The former name of [`OPERATION`], which is still accepted.
pub const LEGACY_OPERATION: &str = "gardener.cloud/operation";
/// The only value of [`OPERATION`].
pub const OPERATION_RECONCILE: &str = "reconcile";
/// Annotation with any value: suspends reconciliation of the spec. The status is still updated.
pub const SUSPEND_RECONCILE: &str = "druid.gardener.cloud/suspend-etcd-spec-reconcile";
/// Annotation with any value: skips the snapshot before an upgrade, but not the snapshot before hibernation.
pub const SKIP_UPDATE_SNAPSHOT: &str = "druid.gardener.cloud/skip-spec-update-snapshot";
/// Annotation with any value: a new Etcd starts on existing PVCs without reading their version and members.
pub const SKIP_VOLUME_CHECK: &str = "druid.gardener.cloud/skip-volume-check";
/// Annotation: whether a single member without a backup store starts empty after losing its data. Any value other than
/// `true` forbids that.
pub const START_EMPTY: &str = "druid.gardener.cloud/start-empty-after-data-loss";
/// Annotation with any value: the webhook allows all changes to the objects of this Etcd.
pub const DISABLE_PROTECTION: &str = "druid.gardener.cloud/disable-etcd-component-protection";
/// Annotation with any value: only the `ConfigMap` and a StatefulSet with zero replicas are created.
pub const DISABLE_RUNTIME_COMPONENTS: &str =
    "druid.gardener.cloud/disable-etcd-runtime-component-creation";
/// Annotation with any value: pods that are not ready may be evicted regardless of the disruption budget.
pub const ALLOW_UNHEALTHY_EVICTION: &str =
    "resources.druid.gardener.cloud/allow-unhealthy-pod-eviction";
/// Annotation: clears the halt of the upgrade attempt whose number is its value.
pub const ACKNOWLEDGE_HALT: &str = "druid.gardener.cloud/acknowledge-upgrade-halt";
/// Annotation with any value: repairs the repairable causes of an upgrade refusal. The operator removes the annotation
/// when the repair starts.
pub const REPAIR: &str = "druid.gardener.cloud/repair";
/// Annotation with any value: a rollout does not upgrade the Etcd, wait for it, or stop because of it.
pub const EXCLUDE_FROM_ROLLOUT: &str = "druid.gardener.cloud/exclude-from-rollout";
/// Annotation of a Lease in the operator's namespace: the host path that its holder, a namespace, has reserved.
pub const HOST_PATH: &str = "druid.gardener.cloud/host-path";
/// Annotation of such a Lease: other namespaces that may use the host path, separated by commas, or `*`.
pub const ALLOWED_NAMESPACES: &str = "druid.gardener.cloud/allowed-namespaces";
/// Annotation set by `kubectl druid move`: the UID of the source Etcd.
pub const MOVED_FROM: &str = "druid.gardener.cloud/moved-from";
/// Annotation with any value: the Etcd is deleted at once, although the other Etcd of a move may lose quorum.
pub const ABANDON_MOVE: &str = "druid.gardener.cloud/abandon-move";
/// Annotation of a source Etcd and its member Leases, with any value: the cluster has moved, and no member may start.
pub const RETIRED: &str = "druid.gardener.cloud/retired";
/// Annotation of a source's member Lease: the namespace, name and UID of the target, separated by slashes.
pub const MOVE_TARGET: &str = "druid.gardener.cloud/move-target";
/// Annotation that replaces the owner reference of an Etcd's objects during a move: the UID of the Etcd.
pub const OWNER_UID: &str = "druid.gardener.cloud/owner-uid";

/// Annotation of an `EtcdOpsTask`: the value `true` confirms a recovery from quorum loss.
pub const CONFIRM_RECOVERY: &str = "druid.gardener.cloud/confirm-recovery";
/// Annotation of an `EtcdOpsTask`: the value `true` confirms a restore.
pub const CONFIRM_RESTORE: &str = "druid.gardener.cloud/confirm-restore";
/// Annotation of an `EtcdOpsTask`: `spec.config` as JSON, for operations that etcd-druid's CRD does not accept.
pub const TASK_CONFIG: &str = "druid.gardener.cloud/task-config";
/// Annotation of an Etcd: `spec.maintenance` as JSON, for CRDs that prune that field.
pub const MAINTENANCE: &str = "druid.gardener.cloud/maintenance";
/// Annotation of an Etcd: `spec.backup.encryption` as JSON, for CRDs that prune that field.
pub const BACKUP_ENCRYPTION: &str = "druid.gardener.cloud/backup-encryption";
/// Annotation of an Etcd: `spec.backup.verificationSchedule`, for CRDs that prune that field.
pub const VERIFICATION_SCHEDULE: &str = "druid.gardener.cloud/verification-schedule";

/// Annotation of an `EtcdCopyBackupsTask`: the value `true` allows the copy although the target has backups that the
/// source never had, which may be lost.
///
/// Annotation of an Etcd or an `EtcdOpsTask`: the full snapshot or the revision whose loss a restore accepts.
pub const ACCEPT_LOSS: &str = "druid.gardener.cloud/accept-loss";

/// Annotation of a new Etcd: the `NAMESPACE/NAME` of another Etcd, whose backups it restores and continues.
pub const ADOPT_BACKUPS: &str = "druid.gardener.cloud/adopt-backups";

/// Annotation of the webhook's certificate Secret: the operator issued the certificate and renews it.
pub const WEBHOOK_CERTIFICATE: &str = "druid.gardener.cloud/webhook-certificate";

/// Annotation of the `PodDisruptionBudget`: why the budget currently requires all pods.
pub const EVICTIONS_BLOCKED_BY: &str = "druid.gardener.cloud/evictions-blocked-by";
/// Annotation of the StatefulSet: the etcd version that the operator has selected for its pod template.
pub const ETCD_VERSION: &str = "druid.gardener.cloud/etcd-version";
/// The etcd image of a StatefulSet's pod template, before admission.
pub const ETCD_IMAGE: &str = "druid.gardener.cloud/etcd-image";
/// Annotation of the pod template: the digest of the `ConfigMap`, so that a configuration change updates the pods.
pub const CONFIG_CHECKSUM: &str = "checksum/etcd-configmap";
/// Annotation of the pod template, set by `kubectl rollout restart` and by Argo CD's restart action.
pub const RESTARTED_AT: &str = "kubectl.kubernetes.io/restartedAt";
/// Annotation of a pod: the configuration that kubelet should mount, and the time of the request.
pub const CONFIG_REFRESH: &str = "druid.gardener.cloud/config-refresh";
/// Annotation of a pod: its state when its images were last patched.
pub const PATCHED: &str = "druid.gardener.cloud/images-patched";
/// `https` on a pod whose etcd uses TLS for clients. The chart's `PodMonitor` reads it.
pub const ETCD_SCHEME: &str = "druid.gardener.cloud/etcd-scheme";
/// `https` on a pod whose sidecar uses TLS.
pub const SIDECAR_SCHEME: &str = "druid.gardener.cloud/sidecar-scheme";
/// Label of a pod: its StatefulSet revision.
pub const REVISION: &str = "controller-revision-hash";
/// Annotation of a member Lease, set by the sidecar: whether the member uses peer TLS.
pub const PEER_TLS_ENABLED: &str = "member.etcd.gardener.cloud/tls-enabled";
/// Annotation that users set on pods. Compaction pods do not inherit it.
pub const SAFE_TO_EVICT: &str = "cluster-autoscaler.kubernetes.io/safe-to-evict";
/// Annotation of a pod: the local volumes, separated by commas, that do not block the cluster autoscaler.
pub const EVICTABLE_VOLUMES: &str = "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes";

/// Label: the manager of the object.
pub const MANAGED_BY: &str = "app.kubernetes.io/managed-by";
/// The value of [`MANAGED_BY`].
pub const MANAGER: &str = "etcd-druid";
/// Label: the Etcd, or the task, that the object belongs to.
pub const PART_OF: &str = "app.kubernetes.io/part-of";
/// Label: the object's name.
pub const NAME: &str = "app.kubernetes.io/name";
/// Label: the role of the object.
pub const COMPONENT: &str = "app.kubernetes.io/component";
