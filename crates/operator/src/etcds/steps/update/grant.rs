//! Requests the arbiter's grant for a rolling update.

use druid_operator_core::arbiter::{Activity, Grant, UPDATE_WAITS};
use druid_operator_core::etcds::ready;
use druid_upgrade::etcd::cluster::Process;

use crate::etcds::apis::Apis;
use crate::etcds::observe::engine_inputs::processes_with_refusals;
use crate::etcds::observe::tasks::task_claims;
use crate::etcds::observe::view::EtcdView;
use crate::etcds::plan::progress::{UpdateResult, WaitingFor};
use crate::request::ApiError;

/// Adds the verdict to `result`, and the reason if the update has to wait.
pub(super) async fn request_update(
    apis: &Apis,
    view: &EtcdView<'_>,
    result: &mut UpdateResult,
) -> Result<Option<Grant>, ApiError> {
    let is_urgent = is_member_down(apis, view).await?;
    let tasks = task_claims(apis, view.key).await?;

    let verdict = result
        .verdicts
        .request(Activity::Update, is_urgent, &view.state.grants, tasks);
    if let Err(blocker) = &verdict {
        result.waiting_for = Some(WaitingFor::UpdateBlocker(format!(
            "{UPDATE_WAITS} for {blocker}"
        )));
    }
    Ok(verdict.ok())
}

async fn is_member_down(apis: &Apis, view: &EtcdView<'_>) -> Result<bool, ApiError> {
    if let Ok(record) = view.current_record()
        && let Some(restart) = record.current
        && !view.pod_of(&restart.member).is_some_and(ready)
    {
        return Ok(true);
    }
    let processes = processes_with_refusals(apis, view).await?;
    Ok(processes.values().any(Process::is_down))
}
