//! Requests a check of the members' data when an update finds a difference, so that a condition names the member.

use druid_upgrade::etcd::cluster::AlarmKind;
use druid_upgrade::refusal::Refusal;
use druid_upgrade::{Halt, Step};

/// What happens to the request in the member Leases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DataCheck {
    Request,
    /// A refused update alternates with its next preflight. The request stays in between, or the sidecars would repeat
    /// the check each time.
    Keep,
    Withdraw,
}

impl DataCheck {
    /// `update` is the last step of the upgrade engine, if it has run in this reconcile.
    pub fn after(update: Option<&Step>) -> Self {
        match update {
            Some(Step::Refuse(refusals)) if refusals.iter().any(shows_different_data) => {
                Self::Request
            }
            Some(Step::Halt(Halt::HashMismatch { .. } | Halt::Corrupt)) => Self::Request,
            Some(Step::Act(_) | Step::Done) => Self::Withdraw,
            Some(Step::Refuse(_) | Step::Halt(_) | Step::Wait(_) | Step::Observe(_)) | None => {
                Self::Keep
            }
        }
    }
}

fn shows_different_data(refusal: &Refusal) -> bool {
    matches!(
        refusal,
        Refusal::HashMismatch { .. }
            | Refusal::AlarmActive {
                kind: AlarmKind::Corrupt,
                ..
            }
    )
}

#[cfg(test)]
mod tests {
    use druid_upgrade::Needs;

    use super::*;

    #[test]
    fn request_lasts_from_a_mismatch_until_the_update_continues() {
        let mismatch = Refusal::HashMismatch {
            revision: 7,
            hashes: String::new(),
        };
        for (step, expected) in [
            (Step::Refuse(vec![Refusal::AuthEnabled]), DataCheck::Keep),
            (Step::Refuse(vec![mismatch]), DataCheck::Request),
            (Step::Halt(Halt::Corrupt), DataCheck::Request),
            (Step::Observe(Needs::Preflight), DataCheck::Keep),
            (Step::Done, DataCheck::Withdraw),
        ] {
            assert_eq!(DataCheck::after(Some(&step)), expected, "{step:?}");
        }
    }
}
