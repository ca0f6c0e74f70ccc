//! Recent Warning Events.

use druid_api::Time;
use druid_api::conditions::Truth;
use druid_operator_core::pods::condition_if;
use druid_operator_core::status::Lookup;
use druid_upgrade::etcd::cluster::Answered;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Event, Pod};
use serde::Serialize;

use super::DoctorInputs;

const MAX_EVENTS: usize = 5;
const MAX_AGE: SignedDuration = SignedDuration::from_hours(1);

/// Kubernetes warns with these reasons while a new pod waits for its volume, for its Secrets, and for etcd.
const START_REASONS: [&str; 3] = ["FailedScheduling", "FailedMount", "Unhealthy"];

/// A pod that takes longer to become ready has not started normally.
const MAX_NORMAL_START: SignedDuration = SignedDuration::from_mins(2);

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct WarningEvent {
    pub at: Time,
    pub object: String,
    pub reason: String,
    pub message: String,
    pub count: i64,
}

/// Returns the last hour's warnings about the Etcd, its pods and its PVCs, newest first.
pub(super) fn events(
    observed: &DoctorInputs,
    etcd: &str,
    are_start_problems_over: bool,
    now: Timestamp,
) -> Answered<Vec<WarningEvent>> {
    let all = match super::answered(&observed.events) {
        Answered::Known(all) => all,
        Answered::Unknown(why) => return Answered::Unknown(why),
    };
    let pods = match &observed.pods {
        Lookup::Found(pods) => pods.as_slice(),
        Lookup::Missing | Lookup::Unknown(_) => &[],
    };

    let mut ours: Vec<_> = all
        .iter()
        .filter(|it| it.type_.as_deref() == Some("Warning") && is_about(it, etcd))
        .filter_map(|it| Some((last_seen(it)?, it)))
        .filter(|(at, _)| now.duration_since(*at) <= MAX_AGE)
        .filter(|(at, event)| !is_from_normal_start(event, *at, pods))
        .filter(|(_, event)| !(are_start_problems_over && is_start_report(event)))
        .collect();
    ours.sort_by(|(a, _), (b, _)| b.cmp(a));
    let warnings = ours
        .into_iter()
        .take(MAX_EVENTS)
        .map(|(at, it)| warning_event(at, it));
    Answered::Known(warnings.collect())
}

/// Such an Event can advise a recovery, which is dangerous advice once the members have started.
fn is_start_report(event: &Event) -> bool {
    event.reason.as_deref() == Some("MemberNotStarted")
}

/// Matches by name: the StatefulSet has the Etcd's name, and pods and PVCs end in that name and an ordinal.
fn is_about(event: &Event, etcd: &str) -> bool {
    let name = event.involved_object.name.as_deref().unwrap_or_default();
    let pod = name
        .rsplit_once('-')
        .filter(|(_, at)| at.parse::<u16>().is_ok());
    let pvc_prefix = pod.and_then(|(before, _)| before.strip_suffix(etcd));
    name == etcd || pvc_prefix.is_some_and(|it| it.is_empty() || it.ends_with('-'))
}

/// Returns whether an Event only reports a wait that ended soon afterwards, when the pod became ready.
fn is_from_normal_start(event: &Event, seen_at: Timestamp, pods: &[Pod]) -> bool {
    if !START_REASONS.contains(&event.reason.as_deref().unwrap_or_default()) {
        return false;
    }

    let mut pods = pods.iter();
    let pod = pods.find(|pod| pod.metadata.name == event.involved_object.name);
    pod.and_then(end_of_normal_start)
        .is_some_and(|ready_at| seen_at <= ready_at)
}

/// Returns when the pod became ready, if that was soon after its start and it has been ready since.
fn end_of_normal_start(pod: &Pod) -> Option<Timestamp> {
    let status = pod.status.as_ref()?;
    let ready = condition_if(pod, "Ready", Truth::True)?;

    let started_at = status.start_time.as_ref()?.0;
    let ready_at = ready.last_transition_time.as_ref()?.0;
    (ready_at.duration_since(started_at) <= MAX_NORMAL_START).then_some(ready_at)
}

fn last_seen(event: &Event) -> Option<Timestamp> {
    let series = event
        .series
        .as_ref()
        .and_then(|it| it.last_observed_time.as_ref());
    let micro = series.or(event.event_time.as_ref()).map(|it| it.0);
    let last = event.last_timestamp.as_ref().map(|it| it.0);
    last.max(micro)
}

fn warning_event(at: Timestamp, event: &Event) -> WarningEvent {
    let text = |it: &Option<String>| it.clone().unwrap_or_default();
    let object = &event.involved_object;
    let series = event.series.as_ref().and_then(|it| it.count);
    WarningEvent {
        at: Time::seconds(at),
        object: format!("{} {}", text(&object.kind), text(&object.name)),
        reason: text(&event.reason),
        message: text(&event.message),
        count: series.or(event.count).unwrap_or(1).into(),
    }
}
