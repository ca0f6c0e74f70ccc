//! The remedy for each finding, as a sequence of steps and commands.

use druid_api::names;
use druid_api::own_fields::INSTALL_CRDS;
use druid_backup_core::timeline::TimelineId;
use druid_operator_core::ops_task::{CompactionTarget, Maintenance};
use druid_operator_core::pods::PodProblem;
use druid_operator_core::render::{SpecError, TLS_CERTIFICATE};
use druid_sidecar_core::recovery::{INSTRUCTION, Order, REPORT, STAGE};
use druid_upgrade::etcd::cluster::AlarmKind;
use druid_upgrade::etcd::links::LINK_REMEDY;
use druid_upgrade::etcd::member::MemberId;
use druid_upgrade::problem::Diagnostic as _;
use druid_upgrade::refusal::Refusal;
use druid_util::duration::GoDuration;
use druid_util::quantity::Quantity;
use serde::Serialize;
use serde_json::{Value, json};

use super::finding::{AbsentPod, BackupFault, Finding, OrderingTask, Repair};

/// One step of a remedy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Act {
    pub say: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
}

/// The Etcd that the commands refer to.
#[derive(Clone, Copy, Debug)]
pub(super) struct Target<'a> {
    pub(super) namespace: &'a str,
    pub(super) name: &'a str,
    pub(super) has_managed_tls: bool,
}

pub(crate) fn run(say: &str, command: String) -> Act {
    Act {
        say: say.to_owned(),
        command: Some(command),
    }
}

pub(crate) fn only(say: impl Into<String>) -> Act {
    Act {
        say: say.into(),
        command: None,
    }
}

/// A recovery fails while a pod is bound to a lost node, because its etcd may still run.
fn taint_lost_nodes(down: &[AbsentPod]) -> Option<Act> {
    let is_on_lost_node = |pod: &&AbsentPod| pod.problem == Some(PodProblem::NodeLost);
    let lost = down.iter().filter(is_on_lost_node);
    let mut nodes: Vec<_> = lost.filter_map(|pod| pod.node.as_deref()).collect();
    nodes.sort_unstable();
    nodes.dedup();

    (!nodes.is_empty()).then(|| {
        run(
            "if the nodes will not return soon, make sure that they are powered off, and release their pods; if the \
             volumes can move, the quorum returns",
            format!(
                "kubectl taint node {} node.kubernetes.io/out-of-service=nodeshutdown:NoExecute",
                nodes.join(" ")
            ),
        )
    })
}

const LIST_PVC_WARNINGS: &str =
    "get events --field-selector involvedObject.kind=PersistentVolumeClaim,type=Warning";

const HISTORY_CONFLICT_REMEDY: &str = "do not delete any snapshot; compare the timelines with `druid inspect STORE`, and decide which one to keep";
const PUBLIC_STORE_REMEDY: &str =
    "remove public access from the bucket and its objects, then rotate every secret stored in etcd";
const WIDE_CREDENTIALS_REMEDY: &str =
    "limit the credentials to list, read, write and delete permissions on the backup bucket";

const EGRESS_REMEDY: &str = "allow egress from the member pods to the API server; see docs/reference/network.md#required-connections";

const MOVE_REMEDY: &str = "finish or roll back the move, as in docs/guides/move.md; until then, restores and CA rotations \
    are rejected, and only the Etcd that has the leader takes snapshots";
const MOVE_RECOVERY: &str = "docs/reference/recovery-task.md#recovering-during-a-move";

const VOLUME_REPLACEMENT: &str = "docs/guides/etcd.md#changing-the-storageclass";

const CORRUPTION_RUNBOOK: &str = "docs/runbooks/corrupt-member.md";

/// Returns the same remedy as the upgrade preflight.
fn alarm(kind: AlarmKind) -> String {
    let member = MemberId::NONE;
    Refusal::AlarmActive { member, kind }.remedy()
}

/// Assumes the namespace and name that `deploy/` uses.
fn operator() -> Act {
    let command = "kubectl logs -n druid-system deployment/druid --tail=100";
    run(
        "check that the operator is running, and read its log",
        command.to_owned(),
    )
}

fn start_operator(namespace: &str, lease: &str) -> Vec<Act> {
    vec![
        run(
            "start or reinstall the operator",
            format!("kubectl get deployments -n {namespace}"),
        ),
        run(
            "only if the operator is running without this Lease, delete the Lease",
            format!("kubectl delete lease {lease} -n {namespace}"),
        ),
    ]
}

impl Target<'_> {
    /// Formats `kubectl druid VERB NAME -n NAMESPACE FLAGS`.
    fn druid(self, verb: &str, flags: &str) -> String {
        let Self {
            namespace, name, ..
        } = self;
        let command = format!("kubectl druid {verb} {name} -n {namespace} {flags}");
        command.trim_end().to_owned()
    }

    fn kubectl(self, what: &str) -> String {
        format!("kubectl {what} -n {}", self.namespace)
    }

    /// The field is in the text, because interactive zsh passes a comment after the command as arguments.
    fn edit(self, say: &str, field: &str) -> Act {
        let command = self.kubectl(&format!("edit etcd {}", self.name));
        run(&format!("{say} ({field})"), command)
    }

    fn patch_spec(self, say: &str, spec: &Value) -> Act {
        let patch = json!({ "spec": spec });
        run(
            say,
            self.kubectl(&format!(
                "patch etcd {} --type merge -p '{patch}'",
                self.name
            )),
        )
    }

    fn show(self, say: &str, field: &str) -> Act {
        let command = self.kubectl(&format!("get etcd {} -o yaml", self.name));
        run(&format!("{say} ({field})"), command)
    }

    fn reconciliation(self, say: &str, verb: &str) -> Vec<Act> {
        let command = self.druid(&format!("reconciliation {verb}"), "");
        vec![run(say, command)]
    }

    fn data_lost(self) -> Vec<Act> {
        vec![
            only("restart the clients that watch, because the revision has returned to 1"),
            self.edit(
                "if the data matters, configure a backup store",
                "spec.backup.store",
            ),
        ]
    }

    fn corrupt_data_replaced(self) -> Vec<Act> {
        let Self {
            namespace, name, ..
        } = self;
        vec![
            only("check the member's disk and node for hardware errors"),
            run(
                "if there is a backup store, test the backup, which may come from that disk",
                format!("kubectl druid verify {name} -n {namespace} --wait"),
            ),
        ]
    }

    fn describe(self, pod: &str) -> String {
        self.kubectl(&format!("describe pod {pod}"))
    }

    fn logs(self, pod: &str, container: &str, flags: &str) -> String {
        self.kubectl(&format!("logs {pod} -c {container} {flags}"))
    }

    /// Returns the steps that bring back a pod with its data.
    fn repair_pod(self, pod: &AbsentPod) -> Vec<Act> {
        let name = &pod.name;
        let describe = |say: &str| run(say, self.describe(name));

        match &pod.problem {
            Some(PodProblem::OutOfMemory { container }) => self.raise_memory_limit(name, container),
            Some(PodProblem::Failing { container, .. }) => vec![
                run(
                    "read why the container fails",
                    self.logs(name, container, "--previous --tail=50"),
                ),
                describe("if it has no log, read the Events of the pod"),
            ],
            Some(PodProblem::Blocked(blocker)) => vec![describe(&blocker.remedy())],
            Some(PodProblem::NodeLost) => vec![describe("start the node of the pod again")],
            Some(PodProblem::NotStopping) => vec![describe(
                "check the node of the pod; a process that waits for a failed disk ends only with a reboot",
            )],
            Some(PodProblem::NotCreated) => vec![describe("read the Events of the pod")],
            None => vec![
                describe("find the cause"),
                run("read the etcd log", self.logs(name, "etcd", "--tail=50")),
            ],
        }
    }

    fn raise_memory_limit(self, pod: &str, container: &str) -> Vec<Act> {
        let field = match container {
            "etcd" => "spec.etcd.resources",
            _ => "spec.backup.resources",
        };
        vec![
            self.edit(&format!(
                    "raise the memory limit of the container {container}; if the spec has none, a LimitRange sets it"
                ), field),
            self.restart(
                "if you have changed only a LimitRange, recreate the pod",
                pod,
            ),
        ]
    }

    fn restart(self, say: &str, pod: &str) -> Act {
        let say = format!("{say}; this keeps its data");
        run(&say, self.kubectl(&format!("delete pod {pod}")))
    }

    fn replace(self, say: &str, pod: &str) -> Act {
        let Self {
            namespace, name, ..
        } = self;
        run(
            say,
            format!("kubectl druid replace {name} {pod} -n {namespace} --wait"),
        )
    }

    fn member_down(self, pod: &AbsentPod, responds: bool, is_replaceable: bool) -> Vec<Act> {
        let mut all = self.repair_pod(pod);
        if pod.problem.is_none() {
            if responds {
                let say = "etcd is running, so check that it can reach the leader: DNS, NetworkPolicies and the peer port";
                all.insert(0, only(say));
            }
            all.push(self.restart("if etcd hangs, restart the pod", &pod.name));
        }
        if is_replaceable {
            let say = "only if its node or its volume will not return, replace the member; this deletes its PVC";
            all.push(self.replace(say, &pod.name));
        }
        all
    }

    fn unresponsive_sidecar(self, pod: &str) -> Vec<Act> {
        vec![
            run(
                "read the sidecar log",
                self.logs(pod, "backup-restore", "--tail=50"),
            ),
            self.restart("restart the pod while all other members serve", pod),
        ]
    }

    fn diverged(self, pods: &[String]) -> Vec<Act> {
        if pods.is_empty() {
            return vec![only(
                "do not delete any PVC: no majority agrees, so any member may have the correct data",
            )];
        }
        let say = "restart no member, and replace the member whose data differs; the task is rejected unless the others \
                   agree, and it clears a CORRUPT alarm";
        pods.iter().map(|pod| self.replace(say, pod)).collect()
    }

    fn corrupt(self, repair: &Repair, may_halt_upgrade: bool) -> Vec<Act> {
        let mut all = match repair {
            Repair::Replace(pods) => {
                let say = "restart no member, and replace the corrupt member; this deletes its PVC";
                pods.iter().map(|pod| self.replace(say, pod)).collect()
            }
            Repair::ReplaceExternal => vec![only(
                "restart no other member; remove the corrupt member, empty its data directory and add it again",
            )],
            Repair::Restore { timeline } => self.restore_latest_state(*timeline),
            Repair::AwaitTask => {
                vec![self.follow_tasks("a task is replacing the data; follow the task")]
            }
            Repair::Export => return self.export_keys(),
            Repair::Unknown => vec![only(format!(
                "restart no member, and follow {CORRUPTION_RUNBOOK}"
            ))],
        };

        if may_halt_upgrade {
            let acknowledge = self.druid("upgrade acknowledge", "");
            all.push(run(
                "then resume the upgrade, if it has halted",
                acknowledge,
            ));
        }
        all
    }

    fn restore_latest_state(self, timeline: Option<TimelineId>) -> Vec<Act> {
        let mut all = Vec::new();
        if timeline.is_none() {
            all.push(run("find the current timeline", self.druid("backups", "")));
        }

        let timeline = timeline.map_or("TIMELINE".to_owned(), |id| id.to_string());
        all.push(run(
            "restart no member, and restore the latest state from the intact backups; etcd is unavailable meanwhile",
            self.druid("restore", &format!("--timeline {timeline} --confirm --wait")),
        ));
        all
    }

    /// A scale-out would copy the corrupt database, and adding a store restarts the members.
    fn export_keys(self) -> Vec<Act> {
        vec![
            run(
                "there is no backup to restore, and a restart can lose all data; pause upgrades and rolling updates",
                self.druid("upgrade pause", ""),
            ),
            only(format!(
                "copy the keys that you need to a new Etcd while etcd still serves; see {CORRUPTION_RUNBOOK}"
            )),
        ]
    }

    fn split_cluster(self) -> Vec<Act> {
        vec![
            only("do not delete any PVC: one of them holds the data"),
            run(
                "find the member that belongs to another cluster; each holder is MEMBER_ID:CLUSTER_ID:ROLE",
                self.kubectl(&format!("get leases -l {}={}", names::PART_OF, self.name)),
            ),
        ]
    }

    fn halted(self) -> Vec<Act> {
        vec![
            run(
                "fix the cause, and check for remaining blockers",
                self.druid("preflight", ""),
            ),
            run(
                "then acknowledge the halt",
                self.druid("upgrade acknowledge", ""),
            ),
        ]
    }

    fn quorum(self, down: &[AbsentPod], may_recover: bool) -> Vec<Act> {
        let mut all = vec![only(
            "do not delete any PVC. First try to start a majority of the pods (check nodes, images and Secrets), \
             which loses no data",
        )];
        all.extend(down.iter().flat_map(|pod| self.repair_pod(pod)));

        // Without `--allow-data-loss`, a recovery fails unless every member reports its data.
        let mut problems = down.iter().flat_map(|pod| &pod.problem);
        let has_unavailable_node = problems.any(PodProblem::is_node_unavailable);

        if may_recover && has_unavailable_node {
            all.extend(taint_lost_nodes(down));
            all.push(run(
                "only if the unavailable nodes will not return, and their pods stay Pending: recover without their \
                 members, which loses the writes that only they have; see \
                 docs/runbooks/quorum-loss.md#recovering-from-lost-nodes",
                self.druid("recover", "--confirm --allow-data-loss --wait"),
            ));
        } else if may_recover {
            all.push(run(
                "only if a majority has permanently lost its data: recover from the most up-to-date member, or from the \
                 backup if it is newer",
                self.druid("recover", "--confirm --wait"),
            ));
        } else {
            all.push(only(
                "if the members cannot be started, follow docs/runbooks/quorum-loss.md",
            ));
        }
        all
    }

    /// `doctor` does not read the other Etcd, which may be in another Kubernetes cluster. The user must check it.
    fn quorum_during_move(self, down: &[AbsentPod], may_recover: bool) -> Vec<Act> {
        let mut all = vec![run(
            "do not delete any PVC. First start the members of the other Etcd, which loses no data; if that Etcd was \
             deleted and its PVCs exist, create it again with the same spec",
            "kubectl get etcds --all-namespaces".to_owned(),
        )];
        // Without a quorum, the pods of intact members are not ready either.
        let failed = down.iter().filter(|pod| pod.problem.is_some());
        all.extend(failed.flat_map(|pod| self.repair_pod(pod)));

        if may_recover {
            all.push(run(
                "only if both Etcds exist, and half of all members have permanently lost their data: recover both",
                self.druid("recover", "--confirm --wait"),
            ));
        }
        all.push(run(
            &format!(
                "only if the other Etcd is lost for good, and none of its members can run again: recover this Etcd \
                 alone, and never both; see {MOVE_RECOVERY}"
            ),
            self.druid("recover", "--confirm --abandon-other-etcd --wait"),
        ));
        all
    }

    /// Another recovery would only wait for the running task.
    fn quorum_during_task(self, down: &[AbsentPod]) -> Vec<Act> {
        let mut all = vec![self.follow_tasks("do not delete any pod or PVC; follow the task")];
        if !down.is_empty() {
            let pods: Vec<_> = down.iter().map(|pod| pod.name.as_str()).collect();
            let describe = self.describe(&pods.join(" "));
            all.push(run(
                "if the task makes no progress, find the cause",
                describe,
            ));
        }
        all
    }

    fn certificate(self, secret: &str, key: &str) -> Vec<Act> {
        let key = key.replace('.', "\\.");
        let read = self.kubectl(&format!(
            "get secret {secret} -o jsonpath='{{.data.{key}}}'"
        ));
        vec![run(
            "renew the certificate in the same Secret; pods reload a certificate, and a changed CA bundle triggers a \
             rolling restart. To find the issuer",
            format!("{read} | base64 -d | openssl x509 -noout -issuer -enddate"),
        )]
    }

    fn managed_certificate(self) -> Vec<Act> {
        vec![
            self.show("the operator replaces this certificate unless its CA is lost or has expired; read its errors", "status.lastErrors"),
            operator(),
        ]
    }

    /// A rotation needs working connections, so it must precede the expiry.
    fn managed_ca(self, has_expired: bool) -> Vec<Act> {
        if has_expired {
            let say = SpecError::ManagedCaExpired.remedy();
            return vec![self.edit(&say, "spec.replicas")];
        }
        vec![run(
            "rotate the CAs before they expire; applications must reload their Secret twice",
            self.druid("rotate-ca", "--wait"),
        )]
    }

    fn secret(self, secret: &str, holds_backup_key: bool) -> Vec<Act> {
        let say = if holds_backup_key {
            "recreate the Secret with the same name and the same key, because a new key cannot decrypt the existing \
             backups; do not restart any pod until it exists"
        } else {
            "recreate the Secret under the same name, and do not restart any pod until it exists"
        };
        vec![run(say, self.kubectl(&format!("get secret {secret}")))]
    }

    /// Kubernetes cannot cancel a deletion.
    fn recreate_secret(self, secret: &str) -> Vec<Act> {
        let save = self.kubectl(&format!("get secret {secret} -o json"));
        let release = format!(
            r#"patch secret {secret} --type merge -p '{{"metadata":{{"finalizers":null}}}}'"#
        );
        let create = if self.has_managed_tls {
            "create the Secret again, unless it is a managed certificate, which the operator reissues"
        } else {
            "create the Secret again"
        };

        vec![
            run(
                "save the Secret; protect that file, and delete it afterwards",
                format!("{save} > {secret}.json"),
            ),
            run("complete the deletion", self.kubectl(&release)),
            run(create, format!("kubectl create -f {secret}.json")),
        ]
    }

    fn missing_key(self) -> Vec<Act> {
        vec![
            self.show(
                "add the previous key to the Secret under another name, and keep the current key",
                "spec.backup.encryption.secretRef",
            ),
            run(
                "only if that key is lost, delete these snapshots from the store; to list them",
                self.druid("backups", "--all"),
            ),
        ]
    }

    fn failing_backups(self) -> Vec<Act> {
        vec![
            self.show("fix the reported error in the store or in its Secret; the sidecar retries automatically", "spec.backup.store"),
            run(
                "then confirm the fix",
                self.druid("snapshot", "--full --wait"),
            ),
        ]
    }

    fn sidecar_logs(self) -> String {
        let label = format!("{}={}", names::PART_OF, self.name);
        self.kubectl(&format!("logs -c backup-restore --prefix -l {label}"))
    }

    fn snapshot(self, say: &str) -> Vec<Act> {
        vec![
            run(say, self.druid("snapshot", "--full --wait")),
            run(
                "if the snapshot fails, read the sidecar logs",
                self.sidecar_logs(),
            ),
        ]
    }

    /// Returns the command that repeats a maintenance task. It keeps the target, because a compaction is irreversible.
    fn maintenance(self, task: &Maintenance) -> String {
        let target = match task.compact {
            None => return self.druid("defrag", "--wait"),
            Some(CompactionTarget::Covered) => String::new(),
            Some(CompactionTarget::Revision(revision)) => format!("--revision {revision} "),
            Some(CompactionTarget::Age(age)) => {
                format!("--age {} ", GoDuration(age.unsigned_abs()))
            }
        };
        let defrag = if task.defragment { "--defrag " } else { "" };
        self.druid("compact", &format!("{target}{defrag}--wait"))
    }

    fn task(self, name: &str, kind: &str, maintenance: Option<&Maintenance>) -> Vec<Act> {
        let command = match kind {
            "onDemandSnapshot" => Some(self.druid("snapshot", "--full --wait")),
            "onDemandSnapshotCompaction" => Some(self.druid("snapshot", "--compacted --wait")),
            "rotateCA" => Some(self.druid("rotate-ca", "--wait")),
            "verifyBackup" => Some(self.druid("verify", "--wait")),
            // A recovery is admitted only without a quorum, and `QuorumLost` then names the command.
            _ => maintenance.map(|it| self.maintenance(it)),
        };
        vec![
            Act {
                say: "fix the cause, then retry".to_owned(),
                command,
            },
            run(
                "or delete the task",
                self.kubectl(&format!("delete etcdopstask {name}")),
            ),
        ]
    }

    fn order(self, member: &str, order: Order, by: &OrderingTask) -> Vec<Act> {
        match (by, order) {
            (OrderingTask::UnderWay(_), _) => vec![self.follow_tasks("follow the progress")],
            (OrderingTask::Over(task), Order::Hold) => vec![run(
                "delete the task, so that the members start with their existing data",
                self.kubectl(&format!("delete etcdopstask {task}")),
            )],
            (OrderingTask::Gone, Order::Hold) => {
                vec![self.remove_instruction(
                    member,
                    "remove the instruction, so that the member starts with its existing data",
                )]
            }
            (OrderingTask::Over(_) | OrderingTask::Gone, Order::Join) => vec![
                only("wait until the member has joined; the operator then removes the instruction"),
                self.remove_instruction(
                    member,
                    "if the member is serving and it remains, remove it",
                ),
            ],
            (
                OrderingTask::Over(_) | OrderingTask::Gone,
                Order::Alone | Order::Restore | Order::Fork | Order::Rewind,
            ) => vec![
                only(
                    "do not delete this member's PVC; first check that the other members are serving in the same \
                     cluster",
                ),
                self.remove_instruction(member, "if they are, remove the instruction"),
                run(
                    "if no member is serving, repeat the recovery, which replaces the instruction",
                    self.druid("recover", "--confirm --wait"),
                ),
            ],
        }
    }

    fn remove_instruction(self, member: &str, say: &str) -> Act {
        let command = format!("annotate lease {member} {INSTRUCTION}- {REPORT}- {STAGE}-");
        run(say, self.kubectl(&command))
    }

    fn quota(self) -> Act {
        self.edit(
            "if the data needs more space, raise the quota; members restart one at a time",
            "spec.etcd.quota",
        )
    }

    fn unexpanded_volumes(self, smallest_request: Quantity) -> Vec<Act> {
        vec![
            run(
                "if the storage supports it, set allowVolumeExpansion in the StorageClass, and retry the expansion",
                self.druid("reconciliation trigger", ""),
            ),
            self.patch_spec(
                "or keep the present size",
                &json!({ "storageCapacity": smallest_request.to_string() }),
            ),
        ]
    }

    fn quota_above_volume(self, fitting_quota: Option<Quantity>) -> Vec<Act> {
        let say = format!(
            "expand the volumes to 3.3 times the quota plus 1Gi; if they cannot expand, replace them as in {VOLUME_REPLACEMENT}"
        );
        let mut all = vec![self.edit(&say, "spec.storageCapacity")];
        if let Some(quota) = fitting_quota {
            all.push(self.patch_spec(
                "or lower the quota; members restart one at a time",
                &json!({ "etcd": { "quota": quota.to_string() } }),
            ));
        }
        all
    }

    fn usage(self) -> Act {
        let Self {
            namespace, name, ..
        } = self;
        run(
            "if the Etcd has backups, show which keys fill the database",
            format!("kubectl druid usage {namespace}/{name}"),
        )
    }

    fn defragment(self, say: &str) -> Act {
        run(say, self.druid("defrag", "--wait"))
    }

    fn compact(self, say: &str) -> Act {
        run(say, self.druid("compact", "--defrag --wait"))
    }

    fn tls(self, fields: &str) -> Vec<Act> {
        vec![self.edit("set spec.tls.managed: true, or issue certificates and reference their Secrets in the spec", fields)]
    }

    fn upgrade(self) -> Vec<Act> {
        vec![
            run("check for upgrade blockers", self.druid("preflight", "")),
            self.edit("then upgrade", "spec.upgrade.version: \"3.5\""),
        ]
    }

    fn follow_tasks(self, say: &str) -> Act {
        run(say, self.druid("tasks", "-w"))
    }

    fn follow(self, say: &str) -> Act {
        run(say, self.druid("upgrade status", ""))
    }
}

impl Finding {
    #[expect(clippy::too_many_lines, reason = "one arm per finding")]
    pub(super) fn remedy(&self, of: Target<'_>) -> Vec<Act> {
        match self {
            Self::QuorumLost { down, running_task: Some(_), .. } => of.quorum_during_task(down),
            Self::QuorumLost { down, may_recover, is_shared: true, .. } => of.quorum_during_move(down, *may_recover),
            Self::QuorumLost { down, may_recover, .. } => of.quorum(down, *may_recover),
            Self::MemberNotStarted(_) => vec![run("apply the reported remedy; if the pod runs, its sidecar logs have details", of.sidecar_logs())],
            Self::Corrupt => of.diverged(&["POD".to_owned()]),
            Self::MemberCorrupt { repair, may_halt_upgrade, .. } => of.corrupt(repair, *may_halt_upgrade),
            Self::DataDiverged { pods, .. } => of.diverged(pods),
            Self::DatabaseFull(_) => vec![of.quota(), of.compact("or delete keys, then compact and defragment"), of.usage()],
            Self::UnknownAlarm => vec![only(alarm(AlarmKind::Unknown))],
            Self::ClusterIdMismatch(_) => of.split_cluster(),
            Self::NoSpace => vec![
                of.compact("compact, then defragment one member at a time; the alarm is cleared if enough space is freed"),
                of.quota(),
                of.usage(),
            ],
            Self::CertificateExpired { key, .. } if of.has_managed_tls && key != TLS_CERTIFICATE => of.managed_ca(true),
            Self::CertificateExpires { key, .. } if of.has_managed_tls && key != TLS_CERTIFICATE => of.managed_ca(false),
            Self::CertificateExpired { .. } | Self::CertificateExpires { .. } | Self::NoCertificate { .. } if of.has_managed_tls => {
                of.managed_certificate()
            }
            Self::CertificateExpired { secret, key, .. }
            | Self::CertificateExpires { secret, key, .. }
            | Self::NoCertificate { secret, key } => of.certificate(secret, key),
            Self::TlsHandshakeFailed(_) => vec![of.show("check the TLS Secrets", "spec.etcd")],
            Self::AuthenticationNotReady(_) => vec![of.edit("follow the message, and docs/guides/authentication.md", "spec.auth")],
            Self::SecretMissing { secret, holds_backup_key } => of.secret(secret, *holds_backup_key),
            Self::SecretTerminating { secret, .. } => of.recreate_secret(secret),
            Self::BackupNotRestorable(_) => of.snapshot("take a full snapshot now, which starts a new chain"),
            Self::BackupKeyMissing { .. } => of.missing_key(),
            Self::BackupOld { cause: BackupFault::Failing(_), quorate: true } => of.failing_backups(),
            Self::BackupOld { cause: BackupFault::Hibernated(_), .. } => vec![of.edit("resume the Etcd until its backups are current", "spec.replicas")],
            Self::BackupOld { quorate: true, .. } => of.snapshot("take a full snapshot now"),
            Self::BackupOld { quorate: false, .. } => of.snapshot("take a full snapshot as soon as quorum is restored"),
            Self::RestoreTestFailed(_) => vec![run("take a full snapshot and test it", of.druid("verify", "--full --wait"))],
            Self::RestoreTestInconclusive(_) => vec![run("fix the cause, then repeat the test", of.druid("verify", "--wait"))],
            Self::BackupHistoryConflict(_) => vec![only(HISTORY_CONFLICT_REMEDY)],
            Self::SecondaryBackupFailing(_) => vec![of.edit("fix the cause; the sidecar retries the copy", "spec.backup.secondaryStore")],
            Self::VolumeTooSmall(_) => vec![of.edit("expand the volumes", "spec.storageCapacity")],
            Self::VolumeNotExpanded { smallest_request, .. } => of.unexpanded_volumes(*smallest_request),
            Self::VolumeExpanding { .. } => vec![run("if this lasts, read the conditions and the Events of the PVCs", of.kubectl("describe pvc"))],
            Self::QuotaAboveVolume { fitting_quota, .. } => of.quota_above_volume(*fitting_quota),
            Self::MemberDown { pod, responds, is_replaceable, .. } => of.member_down(pod, *responds, *is_replaceable),
            Self::JoinBlocked { blocker, is_replaceable, .. } => of.member_down(blocker, false, *is_replaceable),
            Self::LocalStoreOnSeveralNodes(risk) | Self::StoreWithoutProvider(risk) => vec![of.edit(&risk.remedy(), "spec.backup.store")],
            Self::VersionEndOfLife(risk) => vec![of.edit(&risk.remedy(), "spec.upgrade.version")],
            Self::QuorumOnOneNode(risk) => vec![of.edit(&risk.remedy(), "spec.schedulingConstraints")],
            Self::PodNotReady(pod) => of.repair_pod(pod),
            Self::SidecarUnresponsive { pod } => of.unresponsive_sidecar(pod),
            Self::OperationInProgress { .. } => vec![run("no action needed; follow the progress", of.druid("status", ""))],
            Self::Stalled(_) => vec![of.show("remove the cause, or revert the last change of the spec; the operator then continues", "status.conditions")],
            Self::OperatorFailed(_) => vec![of.show("fix the reported error; the operator retries automatically", "status.lastErrors")],
            Self::OperatorDown { namespace, lease, .. } => start_operator(namespace, lease),
            Self::OperatorSilent(_) => vec![operator()],
            Self::Spec(problem) => vec![of.edit(&problem.remedy(), "spec")],
            Self::NearQuota { fragmented: true, .. } | Self::Fragmented { .. } => {
                vec![of.defragment("defragment the members, one at a time")]
            }
            Self::NearQuota { fragmented: false, .. } => vec![
                of.compact("compact the history that is backed up, then defragment"),
                of.quota(),
                of.usage(),
            ],
            Self::RecoveryOrder { member, order, by } => of.order(member, *order, by),
            Self::RecoveryOrderUnreadable { member, .. } => {
                vec![of.remove_instruction(member, "remove the instruction")]
            }
            Self::TaskFailed { name, kind, maintenance, .. } => of.task(name, kind, maintenance.as_ref()),
            Self::Volumes(_) => vec![run("list the warnings", of.kubectl(LIST_PVC_WARNINGS))],
            Self::UpgradeHalted { .. } => of.halted(),
            Self::UpgradeRefused { .. } => vec![run(
                "fix the cause; the upgrade then continues automatically. To check for remaining blockers",
                of.druid("preflight", ""),
            )],
            Self::KnownBad { .. } => of.upgrade(),
            Self::NoConsistentList { .. } => {
                let restart = "then restart kube-apiserver, which checks for this feature only once";
                of.upgrade().into_iter().chain([only(restart)]).collect()
            }
            Self::VersionsDiffer { .. } => vec![of.follow("check the last upgrade"), operator()],
            Self::OperatorWaiting { .. } => vec![only("no action needed: the operator continues automatically")],
            Self::UpgradeWaiting { .. } | Self::Acknowledged => vec![of.follow("follow the progress")],
            Self::Paused => vec![run("resume upgrades", of.druid("upgrade resume", ""))],
            Self::FieldsPruned(_) => vec![run("install druid's CRDs, then apply the manifest again", INSTALL_CRDS.to_owned())],
            Self::CrdPrunesFields(_) => vec![run("to use these fields, install druid's CRDs; gardenlet would revert that", INSTALL_CRDS.to_owned())],
            Self::CertificateUnusable { .. } => vec![only("correct the Secret as described, before any member restarts")],
            Self::CertificateName { .. } => vec![only("issue the certificate again with that DNS name, in the same Secret")],
            Self::NoPodReady => vec![run("find the cause", of.describe(&format!("-l {}={}", names::PART_OF, of.name))), run("if the pods run, read the logs of their sidecars", of.sidecar_logs())],
            Self::ClusterShared(_) => vec![only(MOVE_REMEDY)],
            Self::Deleting => vec![only("if the deletion does not complete, check that the operator is running")],
            Self::Suspended => of.reconciliation("reconcile the spec", "resume"),
            Self::NotReconciled => of.reconciliation("unless the operator reconciles automatically, request it", "trigger"),
            Self::DataLost { .. } => of.data_lost(),
            Self::CorruptDataReplaced { .. } => of.corrupt_data_replaced(),
            Self::LinkSettling(_) => vec![only("no action needed yet: the link to a new pod can take 45 s to come up")],
            Self::LinkDown(_) => vec![run(LINK_REMEDY, of.kubectl("get networkpolicies"))],
            Self::ApiServerUnreachable { .. } => vec![run(EGRESS_REMEDY, of.kubectl("get networkpolicies"))],
            Self::NoStore => vec![of.edit("configure a backup store", "spec.backup.store")],
            Self::StorePublic(_) => vec![only(PUBLIC_STORE_REMEDY)],
            Self::StoreCredentialsWide => vec![only(WIDE_CREDENTIALS_REMEDY)],
            Self::NoTls { fields } => of.tls(&fields.join(", ")),
        }
    }
}
