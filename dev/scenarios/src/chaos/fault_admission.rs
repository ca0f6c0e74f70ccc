//! Decides whether a fault must be postponed.

use thiserror::Error;

use super::plan::Fault;

/// A member's self-reported health.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Health {
    /// The member responds, votes, has a leader and has applied all but the in-flight entries.
    Healthy,
    Unhealthy,
}

/// Why a fault has to wait.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub(crate) enum Postponed {
    #[error("member {member} is unhealthy, so destroying a volume could lose acknowledged writes")]
    Unhealthy { member: u32 },
    #[error("{there} of {wanted} members exist")]
    Missing { there: usize, wanted: usize },
}

/// Checks whether a fault may be injected into a cluster whose desired size is `wanted`.
///
/// Stopping a member is always allowed, because it keeps its data. Destroying data requires all members to be healthy.
/// A write is acknowledged once a quorum has it. If one of those members loses its volume while another member lags, no
/// operator can guarantee that the write survives.
///
/// # Errors
/// The fault must be postponed.
pub(crate) fn admit(
    fault: Fault,
    wanted: usize,
    members: &[(u32, Health)],
) -> Result<(), Postponed> {
    if !fault.destroys() {
        return Ok(());
    }
    let there = members.len();
    if there != wanted {
        return Err(Postponed::Missing { there, wanted });
    }
    let unhealthy = members
        .iter()
        .find(|(_, health)| *health != Health::Healthy);
    unhealthy.map_or(Ok(()), |&(member, _)| Err(Postponed::Unhealthy { member }))
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOSE: Fault = Fault::LoseVolume { member: 1 };

    #[test]
    fn a_volume_is_lost_only_while_all_members_are_healthy() {
        let healthy = [
            (0, Health::Healthy),
            (1, Health::Healthy),
            (2, Health::Healthy),
        ];
        assert_eq!(admit(LOSE, 3, &healthy), Ok(()));
        let mut one = healthy;
        one[2].1 = Health::Unhealthy;
        assert_eq!(
            admit(LOSE, 3, &one),
            Err(Postponed::Unhealthy { member: 2 })
        );
        let missing = Postponed::Missing {
            there: 3,
            wanted: 5,
        };
        assert_eq!(admit(LOSE, 5, &healthy), Err(missing));
    }

    #[test]
    fn non_destructive_faults_are_never_postponed() {
        let unhealthy = [(0, Health::Unhealthy)];
        for fault in [Fault::KillMember { member: 0 }, Fault::KillOperator] {
            assert_eq!(admit(fault, 3, &unhealthy), Ok(()));
        }
    }
}
