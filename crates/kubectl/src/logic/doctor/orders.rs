//! Checks the recovery instructions in member Leases, and whether their tasks are still running.

use druid_api::EtcdOpsTask;
use druid_operator_core::ops_task::MemberResources;
use druid_operator_core::status::Lookup;
use druid_sidecar_core::recovery::Instruction;
use druid_upgrade::etcd::cluster::Answered;

use super::finding::{EvidenceSource, Finding, OrderingTask};
use super::{DoctorInputs, Gap};
use crate::logic::task::is_finished;

/// Returns the findings and gaps, sorted by Lease name.
pub(super) fn orders(observed: &DoctorInputs) -> (Vec<(Finding, EvidenceSource)>, Vec<Gap>) {
    let (mut found, mut gaps) = (Vec::new(), Vec::new());
    let Lookup::Found(leases) = &observed.leases else {
        return (found, gaps);
    };
    let mut leases: Vec<_> = leases.iter().collect();
    leases.sort_by_key(|it| it.metadata.name.clone());
    for lease in leases {
        // The operator removes an instruction to join once the member has followed it, which is just after the task's end.
        let resources = MemberResources::from_objects(None, None, Some(lease));
        if resources.joined_for().is_some() {
            continue;
        }

        let member = lease.metadata.name.clone().unwrap_or_default();
        let finding = match Instruction::in_annotations(lease.metadata.annotations.as_ref()) {
            Ok(None) => continue,
            Ok(Some(reported)) => match ordering_task(observed, &reported) {
                Answered::Known(by) => Finding::RecoveryOrder {
                    member: member.clone(),
                    order: reported.order,
                    by,
                },
                Answered::Unknown(why) => {
                    gaps.push(Gap {
                        what: format!(
                            "the task behind the recovery instruction of member {member}"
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

fn ordering_task(observed: &DoctorInputs, reported: &Instruction) -> Answered<OrderingTask> {
    let tasks = match &observed.tasks {
        Lookup::Found(tasks) => tasks.as_slice(),
        Lookup::Missing => &[],
        Lookup::Unknown(why) => return Answered::Unknown(why.clone()),
    };
    let has_uid = |it: &&EtcdOpsTask| it.metadata.uid.as_ref() == Some(&reported.task);
    let Some(task) = tasks.iter().find(has_uid) else {
        return Answered::Known(OrderingTask::Gone);
    };
    let name = task.metadata.name.clone().unwrap_or_default();
    Answered::Known(if is_finished(task) {
        OrderingTask::Over(name)
    } else {
        OrderingTask::UnderWay(name)
    })
}
