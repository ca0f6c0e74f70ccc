//! Simulated sidecars that answer relayed calls. The operator's relay client and the sidecar's [`Responder`] are the
//! real ones; only the execution of a call is simulated.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use druid_etcd::transport::{Probe, Reply};
use druid_etcd::{HashKv, Kind, Member};
use druid_etcd_format::call::Call;
use druid_sidecar_core::relay::{Action, Annotations, Nonce, Operation, Responder, Response};
use druid_upgrade::etcd::cluster::{Answered, Switch};
use druid_upgrade::etcd::member::MemberName;
use serde_json::{Value, json};

use super::{FakeCluster, Members};
use crate::relay::Timer;

/// How a sidecar misbehaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in super::super) enum SidecarFault {
    /// It does not respond before the operator gives up.
    Late,
    /// It answers every request with its last response, which has another nonce.
    Replays,
}

/// The network between the operator and the pods, and the sidecars' side of the relay.
#[derive(Default)]
pub(in super::super) struct Sidecars {
    /// No direct call reaches a member.
    pub(in super::super) network_blocked: bool,
    /// Pods that run etcd-backup-restore until their member restarts: no marker and no responses.
    pub(in super::super) foreign: BTreeSet<String>,
    /// Keyed by pod name.
    pub(in super::super) faults: BTreeMap<String, SidecarFault>,
    responders: BTreeMap<String, Responder>,
    last_responses: BTreeMap<String, Value>,
    /// The sidecars' monotonic clock. It runs while the operator waits for a response.
    clock: Duration,
}

impl Sidecars {
    /// The pod has a new sidecar process.
    pub(super) fn restart(&mut self, pod: &str) {
        self.foreign.remove(pod);
        self.responders.remove(pod);
    }
}

impl FakeCluster {
    fn observe_lease(&mut self, pod: &str) -> Vec<(Nonce, Action)> {
        let lease = self.server.get("leases", pod).cloned().unwrap_or_default();
        let annotations = lease["metadata"]["annotations"].clone();
        let annotations: Annotations = serde_json::from_value(annotations).unwrap_or_default();
        let sidecars = &mut self.sidecars;
        if sidecars.foreign.contains(pod) || sidecars.faults.get(pod) == Some(&SidecarFault::Late) {
            return Vec::new();
        }
        let process = Nonce::new(self.server.version.into());
        let responder = sidecars.responders.entry(pod.to_owned());
        let responder = responder.or_insert_with(|| Responder::new(process));
        responder.observe(&annotations, sidecars.clock)
    }

    fn write_response(&mut self, pod: &str, mut patch: Value) {
        let annotations = patch["metadata"]["annotations"].as_object_mut().unwrap();
        for value in annotations.values_mut().filter(|it| !it.is_null()) {
            let last = self.sidecars.last_responses.entry(pod.to_owned());
            let last = last.or_default();
            if self.sidecars.faults.get(pod) == Some(&SidecarFault::Replays) {
                value.clone_from(last);
            } else {
                last.clone_from(value);
            }
        }
        let merge = |lease: &mut Value| json_patch::merge(lease, &patch);
        self.edit_lease_unwatched(pod, merge);
    }

    /// The operator's watch ignores the relay's annotations.
    pub(super) fn edit_lease_unwatched(&mut self, pod: &str, edit: impl FnOnce(&mut Value)) {
        let unchanged = (self.server.changed.clone(), self.server.drifted.clone());
        self.server.edit("leases", pod, self.now, edit);
        (self.server.changed, self.server.drifted) = unchanged;
    }
}

/// Runs the sidecars whenever the operator waits for a response.
#[async_trait::async_trait]
impl Timer for Members {
    async fn sleep(&self, pause: Duration) {
        self.run_sidecars(pause);
    }
}

impl std::fmt::Debug for Members {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Members")
    }
}

impl Members {
    fn run_sidecars(&self, pause: Duration) {
        let mut cluster = self.cluster();
        cluster.sidecars.clock += pause;
        let started = cluster.members.iter();
        let started =
            started.filter(|(_, it)| it.mounted <= cluster.now && !it.is_sidecar_crashing());
        let pods: Vec<_> = started.map(|(pod, _)| pod.clone()).collect();
        drop(cluster);
        for pod in pods {
            let actions = self.cluster().observe_lease(&pod);
            for (nonce, action) in actions {
                let patch = match action {
                    Action::Execute(request) => {
                        let Operation::Etcd(call) = request.operation else {
                            panic!("requests to the sidecar itself are not simulated");
                        };
                        nonce.response_patch(&Response::Done(json!(self.execute(&pod, call))))
                    }
                    Action::Respond(response) => nonce.response_patch(&response),
                    Action::Remove => nonce.removal_patch(),
                    Action::Cancel => continue,
                };
                self.cluster().write_response(&pod, patch);
            }
        }
    }

    fn execute(&self, pod: &str, call: Call) -> Result<Reply, Kind> {
        let name = MemberName(pod.to_owned());
        let mut seen = self.answers(&[(name.clone(), None)]).etcd;
        let answer = seen.members.remove(&name).unwrap();
        if call == Call::Status {
            return Ok(Reply::Status(answer.into()));
        }
        let (Some(status), Answered::Known(listed)) = (answer.status(), seen.membership) else {
            return Err(Kind::NoLeader);
        };
        let switch = |on| Reply::Switch(if on { Switch::On } else { Switch::Off });
        let revision = status.revision;
        Ok(match call {
            Call::Membership => {
                let members = listed.into_iter().map(|it| Member {
                    id: it.id,
                    name: it.name,
                    peer_urls: Vec::new(),
                    client_urls: Vec::new(),
                    learner: it.learner,
                });
                Reply::Membership((members.collect(), Vec::new()))
            }
            Call::ReadProbe => Reply::Probe(Probe {
                revision,
                written: Some(revision),
            }),
            Call::WriteProbe => Reply::Revision(revision),
            Call::Hash(_) => Reply::Hash(HashKv {
                hash: 1,
                compact_revision: 0,
                revision,
            }),
            Call::Auth => switch(self.cluster().auth.is_some()),
            Call::DowngradeJob(_) => switch(status.downgrade.is_some()),
            Call::SetDowngradeJob(to) => {
                self.set_downgrade_job(&[(name, ())], to);
                Reply::Done(())
            }
            Call::MoveLeader(to) => {
                self.move_leader(to);
                Reply::Done(())
            }
            Call::RemoveMember(member) => {
                self.remove(member);
                Reply::Done(())
            }
            Call::Status
            | Call::Compact(_)
            | Call::Defragment
            | Call::Disarm(_)
            | Call::DisarmCorrupt(_)
            | Call::Compactions
            | Call::RaftSnapshots
            | Call::AppendEntries => panic!("{call:?} is not simulated"),
        })
    }
}
