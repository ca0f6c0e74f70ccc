//! What members are told by recoveries, and whether anybody will ever tell them otherwise.

use super::finding::{EvidenceSource, Finding, OrderingTask};
use super::{DoctorInputs, Gap};
use crate::api::EtcdOpsTask;
use crate::operator::ops_task::State;
use crate::operator::status::Lookup;
use crate::sidecar::recovery::Instruction;

/// What the Leases of members say, in their order, and what could not be found out.
pub(super) fn orders(observed: &DoctorInputs) -> (Vec<(Finding, EvidenceSource)>, Vec<Gap>) {
    let (mut found, mut gaps) = (Vec::new(), Vec::new());
    let Lookup::Found(leases) = &observed.leases else {
        return (found, gaps);
    };
    let mut leases: Vec<_> = leases.iter().collect();
    leases.sort_by_key(|it| it.metadata.name.clone());
    for lease in leases {
        let member = lease.metadata.name.clone().unwrap_or_default();
        let finding = match Instruction::in_annotations(lease.metadata.annotations.as_ref()) {
            Ok(None) => continue,
            Ok(Some(reported)) => match by(observed, &reported) {
                Ok(by) => Finding::RecoveryOrder {
                    member: member.clone(),
                    order: reported.order,
                    by,
                },
                Err(why) => {
                    gaps.push(Gap {
                        what: format!(
                            "whether the order of member {member} is of a task that is gone"
                        ),
                        why,
                    });
                    continue;
                }
            },
            Err(why) => Finding::RecoveryOrderUnreadable {
                member: member.clone(),
                why: why.to_string(),
            },
        };
        found.push((finding, EvidenceSource::Lease(member)));
    }
    (found, gaps)
}

fn by(observed: &DoctorInputs, reported: &Instruction) -> Result<OrderingTask, String> {
    let tasks = match &observed.tasks {
        Lookup::Found(tasks) => tasks.as_slice(),
        Lookup::Missing => &[],
        Lookup::Unknown(why) => return Err(why.clone()),
    };
    let is_it = |it: &&EtcdOpsTask| it.metadata.uid.as_ref() == Some(&reported.task);
    let Some(task) = tasks.iter().find(is_it) else {
        return Ok(OrderingTask::Gone);
    };
    let name = task.metadata.name.clone().unwrap_or_default();
    let state = task.status.as_ref().and_then(|it| it.state.as_deref());
    Ok(match state.and_then(State::parse) {
        Some(State::Succeeded | State::Failed | State::Rejected) => OrderingTask::Over(name),
        Some(State::Pending | State::InProgress) | None => OrderingTask::UnderWay(name),
    })
}
