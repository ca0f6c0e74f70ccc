//! Executes a CA rotation: verifies each phase of [`druid_operator_core::tls::rotation`], and stores the next.

use std::collections::BTreeMap;
use std::error::Error;
use std::time::Duration;

use druid_api::{ManagedSecret, TaskResult, Time};
use druid_common::clock::now;
use druid_operator_core::etcds::{endpoint, ready};
use druid_operator_core::ops_task::{TaskFailure, TaskOutput};
use druid_operator_core::render::{Spec, SpecError};
use druid_operator_core::tls::rotation::{Phase, Step};
use druid_upgrade::problem::Diagnostic as _;
use jiff::SignedDuration;
use k8s_openapi::api::core::v1::Pod;
use tokio::time::timeout_at;

use super::runner::{Operation, Outcome, TaskContext, run};
use crate::etcds::Cluster;
use crate::tls::handshake::Prober;
use crate::tls::secrets::ManagedSecrets;

/// How long the members may fail the first check before the task is rejected.
const ADMISSION_GRACE: Duration = Duration::from_mins(1);
/// The attempt ends this long before its deadline, so that its error can name what it was waiting for.
const DEADLINE_MARGIN: Duration = Duration::from_secs(1);

/// Why the rotation cannot advance yet. All causes are reported and retried alike.
type Blocker = Box<dyn Error + Send + Sync>;

/// Runs one attempt, resuming from the CA Secret.
pub(super) async fn attempt(
    task: &TaskContext,
    client_wait: SignedDuration,
) -> Result<TaskOutput, TaskFailure> {
    let mut work = Work {
        task,
        client_wait,
        cluster: task.cluster(),
        phase: None,
        step: String::new(),
    };
    let ended = timeout_at(task.deadline - DEADLINE_MARGIN, run(&mut work)).await;
    ended.unwrap_or_else(|_| Err(work.failure(&format!("timed out ({})", work.step))))
}

struct Work<'a> {
    task: &'a TaskContext,
    client_wait: SignedDuration,
    cluster: Cluster,
    /// `None` until the CA Secret has been read.
    phase: Option<Phase>,
    step: String,
}

impl Operation for Work<'_> {
    const POLL_INTERVAL: Duration = Duration::from_secs(2);

    async fn step(&mut self) -> Result<Outcome, TaskFailure> {
        let step = match self.cluster.updated_pods().await {
            Ok((spec, _)) if spec.managed_tls.is_none() => {
                let why = "the Etcd does not use spec.tls.managed; rotate your own CAs in their Secrets (docs/guides/tls.md)";
                return Err(TaskFailure::CaRotationRefused(why.to_owned()));
            }
            Ok((spec, _)) if spec.replicas == 0 => {
                return Err(self.failure("the Etcd is hibernated"));
            }
            Ok((spec, _)) if Box::pin(self.has_expired_ca(&spec)).await => {
                let why = SpecError::ManagedCaExpired.with_remedy();
                return Err(TaskFailure::CaRotationRefused(why));
            }
            Ok((spec, pods)) => Box::pin(self.advance(&spec, pods)).await,
            Err(failure) if failure.is_transient() => Err(failure.into()),
            Err(failure) => return Err(failure),
        };
        let is_refused = step.is_err() && self.phase <= Some(Phase::Stable);
        let detail = match step {
            Ok(Step::Done) => {
                let summary = "Rotated the client and peer CAs".to_owned();
                return Ok(Outcome::Finished(TaskOutput::Done(summary, Box::default())));
            }
            Ok(Step::Advance(_)) => return Ok(Outcome::Acted),
            Ok(Step::AwaitClients(until)) => format!(
                "applications have until {} to reload their Secret",
                Time::seconds(until).0
            ),
            Err(why) => why.to_string(),
        };
        self.step = format!("{}: {detail}", self.phase.unwrap_or_default().description());
        self.task.report(&self.step, &TaskResult::default());
        Ok(if is_refused {
            Outcome::Blocked(ADMISSION_GRACE, Err(self.failure(&detail)))
        } else {
            Outcome::Waiting
        })
    }
}

impl Work<'_> {
    /// Returns false if the Secrets are unreadable, which [`Self::advance`] reports.
    async fn has_expired_ca(&self, spec: &Spec) -> bool {
        let secrets = ManagedSecrets::read(&self.task.apis.client, spec).await;
        secrets.is_ok_and(|secrets| secrets.has_expired_ca(now()))
    }

    /// Executes the next step, and returns it.
    async fn advance(
        &mut self,
        spec: &Spec,
        pods: Option<BTreeMap<String, Pod>>,
    ) -> Result<Step, Blocker> {
        let mut secrets = ManagedSecrets::read(&self.task.apis.client, spec).await?;
        let rotation = secrets.rotation()?;
        self.phase = Some(rotation.phase);
        let step = rotation.step(&self.task.attempt.owner.uid, self.client_wait, now());
        if let Step::Advance(next) = &step {
            if let Some(names) = &spec.managed_tls
                && rotation.phase != Phase::Stable
                && !secrets.outdated(names, now())?.is_empty()
            {
                return Err("waiting for the Etcd controller to update the Secrets".into());
            }
            let pods = pods.ok_or("waiting for the rolling update")?;
            verify_members(spec, &pods, &secrets, rotation.phase).await?;
            secrets.advance(next, now()).await?;
            self.phase = self.phase.max(Some(next.phase));
        }
        Ok(step)
    }

    fn failure(&self, why: &str) -> TaskFailure {
        if self.phase == Some(Phase::Stable) {
            TaskFailure::CaRotationRefused(format!(
                "{why}; all members must be ready, and the operator must reach their client, peer and sidecar ports"
            ))
        } else {
            TaskFailure::CaRotationFailed(format!(
                "{why}; fix the cause, and create a new task, which continues the rotation"
            ))
        }
    }
}

/// Runs the handshakes of a phase on the ports of all members.
async fn verify_members(
    spec: &Spec,
    pods: &BTreeMap<String, Pod>,
    secrets: &ManagedSecrets<'_>,
    phase: Phase,
) -> Result<(), Blocker> {
    let (identity, ports) = (&spec.identity, spec.ports);
    for probe in phase.probes() {
        // A sidecar checks client certificates per request, so its handshake rejects none.
        let all = [
            (
                ManagedSecret::Server,
                ports.client,
                !spec.config.server_only_tls,
            ),
            (ManagedSecret::Peer, ports.peer, true),
            (ManagedSecret::Server, ports.backup, false),
        ];
        for (leaf, port, _) in all
            .into_iter()
            .filter(|(_, _, can_reject)| *can_reject || probe.is_accepted)
        {
            let prober = match secrets.credentials(leaf, probe.presents, now()) {
                Some(client) => Prober::new(&secrets.ca(leaf, phase.signer()), &client)?,
                None if probe.is_accepted => {
                    return Err("the Secrets have no usable certificate".into());
                }
                None => continue,
            };
            for ordinal in 0..spec.replicas {
                let pod = spec.pod(ordinal);
                let address = pods.get(&pod).filter(|it| ready(it)).and_then(endpoint);
                let address = address.ok_or_else(|| format!("pod {pod} is not ready"))?;
                let name = format!(
                    "{pod}.{}.{}.svc",
                    identity.peer_service(),
                    identity.namespace
                );
                let why = match prober.is_accepted((address, port), name).await {
                    Ok(is_accepted) if is_accepted == probe.is_accepted => continue,
                    Ok(_) => "the current CA bundle is not loaded yet".to_owned(),
                    Err(error) => error.to_string(),
                };
                return Err(format!("pod {pod}, port {port}: {why}").into());
            }
        }
    }
    Ok(())
}
