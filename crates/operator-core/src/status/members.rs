//! Converts the assessed members into `status.members`.

use druid_api::{EtcdMember, Time};
use jiff::Timestamp;

use crate::assessment::Member;

/// Returns the registered members, sorted by name. `stored` has the transition times.
pub(super) fn entries(
    members: &[Member],
    stored: &[EtcdMember],
    now: Timestamp,
) -> Vec<EtcdMember> {
    let registered = members.iter().filter(|member| member.is_registered());
    let mut entries: Vec<_> = registered
        .map(|member| entry(member, stored, now))
        .collect();

    entries.sort_by(|one, other| one.name.cmp(&other.name));
    entries
}

fn entry(member: &Member, stored: &[EtcdMember], now: Timestamp) -> EtcdMember {
    let status = member.reason.state().as_str();
    let unchanged = stored
        .iter()
        .find(|stored| stored.name == member.name.0 && stored.status == status);

    EtcdMember {
        name: member.name.0.clone(),
        id: member.id.clone(),
        role: member.role.map(|role| role.as_str().to_owned()),
        status: status.to_owned(),
        reason: member.reason.as_str().to_owned(),
        last_transition_time: unchanged.map_or_else(
            || Time::seconds(now),
            |stored| stored.last_transition_time.clone(),
        ),
    }
}
