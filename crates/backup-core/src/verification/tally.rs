//! Combines the comparisons with single members into the verdict of a restore test.
//!
//! **A verdict needs two members that agree, unless there is only one member.** A snapshot does not record its source,
//! and the leader may have changed since. One equal member could therefore be the diverged source of the backup. One
//! different member could likewise have diverged from a good backup.

use druid_etcd_format::Revision;

use super::{Cause, Verdict};

/// The result of comparing the restored backup with one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberOutcome {
    Equal,
    Different,
    /// The member is only at this revision, which the backup exceeds.
    Behind(i64),
    /// The member or the backup no longer has the revision.
    Compacted,
    /// The member could not be compared, for this reason.
    Unavailable(String),
}

/// The comparisons of one restore test.
#[derive(Clone, Debug)]
pub struct Tally {
    revision: Revision,
    required: usize,
    outcomes: Vec<(String, MemberOutcome)>,
}

impl Tally {
    /// `members` is the number of members that the test may compare.
    pub fn new(revision: Revision, members: usize) -> Self {
        Self {
            revision,
            required: members.clamp(1, 2),
            outcomes: Vec::new(),
        }
    }

    /// Returns how many members must agree.
    pub fn required(&self) -> usize {
        self.required
    }

    pub fn record(&mut self, member: &str, outcome: MemberOutcome) {
        self.outcomes.push((member.to_owned(), outcome));
    }

    /// Returns the verdict and its message.
    pub fn conclude(&self) -> (Verdict, String) {
        let revision = self.revision;
        let equal = self.members(|outcome| *outcome == MemberOutcome::Equal);
        let different = self.members(|outcome| {
            matches!(outcome, MemberOutcome::Different | MemberOutcome::Behind(_))
        });
        let compacted = self.members(|outcome| *outcome == MemberOutcome::Compacted);

        if equal.len() >= self.required {
            let message = format!("the restored backup equals the cluster at revision {revision}");
            let note = remark("members with other data", &different);
            (Verdict::Verified, message + &note)
        } else if different.len() >= self.required {
            let note = remark(
                "it equals only a diverged member, which must be replaced first",
                &equal,
            );
            (Verdict::Mismatch, self.describe_mismatch() + &note)
        } else if compacted.is_empty() {
            let cause = Cause::Unavailable;
            (Verdict::Inconclusive(cause), self.describe_outcomes())
        } else {
            let message = format!(
                "the backup restores, but revision {revision} was compacted before it could be compared; take a new \
                 snapshot, and repeat the test"
            );
            (Verdict::Inconclusive(Cause::Compacted), message)
        }
    }

    fn members(&self, is_selected: impl Fn(&MemberOutcome) -> bool) -> Vec<&str> {
        self.outcomes
            .iter()
            .filter(|(_, outcome)| is_selected(outcome))
            .map(|(member, _)| member.as_str())
            .collect()
    }

    fn describe_mismatch(&self) -> String {
        let revision = self.revision;
        match self.outcomes.first() {
            Some((_, MemberOutcome::Behind(present))) => format!(
                "the backup reaches revision {revision}, but the cluster is only at revision {present}"
            ),
            Some(_) | None => {
                format!("the restored backup differs from the cluster at revision {revision}")
            }
        }
    }

    fn describe_outcomes(&self) -> String {
        let mut parts = Vec::new();
        if self.required > 1 {
            parts.push("a verdict needs two members that agree".to_owned());
        }
        for (member, outcome) in &self.outcomes {
            parts.push(match outcome {
                MemberOutcome::Equal => format!("{member} equals the backup"),
                MemberOutcome::Different => format!("{member} differs from the backup"),
                MemberOutcome::Behind(present) => format!("{member} is at revision {present}"),
                MemberOutcome::Compacted => format!("{member} has compacted the revision"),
                MemberOutcome::Unavailable(why) => format!("{member} is unavailable: {why}"),
            });
        }
        parts.join("; ")
    }
}

/// Returns a suffix for a message, or nothing if there are no such members.
fn remark(label: &str, members: &[&str]) -> String {
    if members.is_empty() {
        String::new()
    } else {
        format!("; {label}: {}", members.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::MemberOutcome::{Behind, Compacted, Different, Equal, Unavailable};
    use super::*;

    #[test]
    fn one_member_decides_only_if_it_is_the_only_member() {
        let down = || Unavailable("refused".to_owned());
        let unknown = Verdict::Inconclusive(Cause::Unavailable);
        for (outcomes, expected) in [
            (vec![], unknown),
            (vec![Equal], Verdict::Verified),
            (vec![Different], Verdict::Mismatch),
            (vec![Behind(3)], Verdict::Mismatch),
            (vec![Equal, Different, Equal], Verdict::Verified),
            (vec![Behind(3), Equal, Equal], Verdict::Verified),
            (vec![Equal, Different, Behind(3), Equal], Verdict::Verified),
            (vec![Equal, down(), Equal], Verdict::Verified),
            (vec![Equal, Different, Different], Verdict::Mismatch),
            (vec![Equal, Different, down()], unknown),
            (vec![Equal, down(), down()], unknown),
            (vec![Different, down(), down()], unknown),
            (
                vec![Equal, Compacted, down()],
                Verdict::Inconclusive(Cause::Compacted),
            ),
        ] {
            let mut tally = Tally::new(Revision::FIRST, outcomes.len());
            for outcome in &outcomes {
                tally.record("member", outcome.clone());
            }
            assert_eq!(tally.conclude().0, expected, "{outcomes:?}");
        }
    }
}
