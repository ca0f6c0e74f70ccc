//! Creates, uses and deletes a query pod.

use std::time::Duration;

use druid_operator_core::render::QUERY_CONTAINER;
use k8s_openapi::api::core::v1::{Event, Pod};
use kube::ResourceExt as _;
use kube::api::{Api, AttachParams, DeleteParams, ListParams, PostParams};
use tokio::time::{Instant, sleep};

use super::stream::{self, Printer};
use crate::connect::Cluster;
use crate::error::KubectlError;
use crate::logic::query::pod::{exit_code, failure, is_started, scheduling_blocker};
use crate::logic::query::problem::QueryProblem;
use crate::logic::query::protocol::{Frame, Outcome, Request};
use crate::output::eprint_line;

const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// Allows for a new node and an image pull.
const START_TIMEOUT: Duration = Duration::from_mins(3);
/// How often to look for the cause of a slow start.
const BLOCKER_INTERVAL: Duration = Duration::from_secs(3);
/// How long kubelet may take to report that a container has ended.
const STATUS_DELAY: Duration = Duration::from_secs(5);

pub(super) struct QueryPod<'a> {
    cluster: &'a Cluster,
    api: Api<Pod>,
    name: String,
}

impl<'a> QueryPod<'a> {
    pub(super) async fn create(cluster: &'a Cluster, pod: &Pod) -> Result<Self, KubectlError> {
        let api = cluster.of::<Pod>(Some(&cluster.namespace));
        let params = PostParams::default();
        let name = match cluster
            .request("create the query pod", api.create(&params, pod))
            .await
        {
            Ok(created) => created.name_any(),
            // The RBAC permission has been checked, so these responses come from validation or admission.
            Err(
                KubectlError::Forbidden { message, .. }
                | KubectlError::Answer {
                    code: 400 | 422,
                    message,
                    ..
                },
            ) => {
                return Err(QueryProblem::PodRejected(message).into());
            }
            Err(error) => return Err(error),
        };
        Ok(Self { cluster, api, name })
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// Runs the agent's `command` once the pod has started, and returns the exit code of the query.
    pub(super) async fn run(
        &self,
        command: Vec<String>,
        request: &Request,
        printer: &mut Printer,
    ) -> Result<u8, KubectlError> {
        let pod = self.await_start().await?;
        match self.exec(command, request, printer).await {
            Ok(outcome) => Ok(exit_code(outcome, &pod)?),
            // Only the pod's status distinguishes an OOM kill or an eviction from a network fault.
            Err(error) => Err(self.await_failure().await.map_or(error, KubectlError::from)),
        }
    }

    /// A failure is only a warning, because it does not affect the result, and the pod ends by itself.
    pub(super) async fn delete(self) {
        let params = DeleteParams::default();
        let deletion = self.api.delete(&self.name, &params);
        if let Err(error) = self.cluster.request("delete the query pod", deletion).await
            && !error.is_missing()
        {
            eprint_line(format_args!(
                "warning: pod {}/{} remains: {error}",
                self.cluster.namespace, self.name
            ));
        }
    }

    /// Gets the pod, and fails if it can no longer run a query.
    async fn get_usable(&self) -> Result<Pod, KubectlError> {
        let request = self.api.get_opt(&self.name);
        let Some(pod) = self.cluster.request("get the query pod", request).await? else {
            return Err(QueryProblem::Interrupted("the query pod was deleted".to_owned()).into());
        };
        match failure(&pod) {
            Some(problem) => Err(problem.into()),
            None => Ok(pod),
        }
    }

    async fn await_start(&self) -> Result<Pod, KubectlError> {
        let deadline = Instant::now() + START_TIMEOUT;
        let mut next_report = Instant::now() + BLOCKER_INTERVAL;
        let mut reported = None;

        while Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
            let pod = self.get_usable().await?;
            if is_started(&pod) {
                return Ok(pod);
            }
            if Instant::now() < next_report {
                continue;
            }

            next_report = Instant::now() + BLOCKER_INTERVAL;
            if let Some(blocker) = self.blocker(&pod).await
                && reported.as_ref() != Some(&blocker)
            {
                eprint_line(format_args!("Waiting for pod {}: {blocker}", self.name));
                reported = Some(blocker);
            }
        }

        let timeout = format!(
            "its containers are not ready after {} s",
            START_TIMEOUT.as_secs()
        );
        Err(QueryProblem::PodNotStarted(reported.unwrap_or(timeout)).into())
    }

    /// Returns what delays the start. kubelet reports a volume that it cannot mount only in an Event.
    async fn blocker(&self, pod: &Pod) -> Option<String> {
        if let Some(blocker) = scheduling_blocker(pod) {
            return Some(blocker);
        }
        let api = self.cluster.of::<Event>(Some(&self.cluster.namespace));
        let warnings = ListParams::default()
            .fields(&format!("type=Warning,involvedObject.name={}", self.name));
        let events = self.cluster.listed("list events", &api, warnings).await;
        events.ok()?.pop()?.message
    }

    async fn exec(
        &self,
        command: Vec<String>,
        request: &Request,
        printer: &mut Printer,
    ) -> Result<Outcome, KubectlError> {
        // The usual client's read timeout could expire while a pager holds up the output.
        let api = Api::<Pod>::namespaced(self.cluster.direct().await?, &self.cluster.namespace);
        let params = AttachParams::default()
            .container(QUERY_CONTAINER)
            .stdin(true)
            .stderr(false)
            .max_stdout_buf_size(Frame::MAX_PAYLOAD);

        let exec = api.exec(&self.name, command, &params);
        let agent = self
            .cluster
            .request("exec into the query pod", exec)
            .await?;
        let outcome = stream::exchange(agent, request, printer).await;
        Ok(outcome.map_err(|error| QueryProblem::Interrupted(error.to_string()))?)
    }

    async fn await_failure(&self) -> Option<QueryProblem> {
        let deadline = Instant::now() + STATUS_DELAY;
        while Instant::now() < deadline {
            if let Err(KubectlError::Query(problem)) = self.get_usable().await {
                return Some(problem);
            }
            sleep(POLL_INTERVAL).await;
        }
        None
    }
}
