//! Holds back a change of the operator's feature gate or `etcdVersion` until it is approved for an Etcd.
//!
//! Gardener annotates an Etcd for reconciliation only in its shoot's maintenance window. Without automatic
//! reconciliation, a restart of the operator with another gate must therefore restart no member.

use super::releases::Releases;
use crate::etcd::version::Version;
use crate::operator::render::Release;
use crate::upgrade::{Phase, Record};

impl Releases {
    /// The target of an Etcd for which nobody has approved `configured`: the last approved one.
    ///
    /// `template` is the version in the pod template. A target that restarts no member needs no approval, so turning
    /// the gate off cancels an upgrade that has not started. Without a stored approval, an unfinished attempt
    /// continues: an earlier version of the operator has started it.
    pub fn approved_target(
        &self,
        configured: Release,
        template: Release,
        record: Option<&Record>,
        last_approved: Option<Version>,
    ) -> Release {
        let unfinished = record.filter(|it| it.phase != Phase::Done);
        let has_restarted = unfinished.is_some_and(|it| it.touched || it.inherited());
        if configured == template && !has_restarted {
            return configured;
        }
        let version = last_approved.or(unfinished.map(|it| it.to.version));
        version.and_then(|it| self.with(it)).unwrap_or(template)
    }
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::*;
    use crate::operator::etcds::{BASE, MemberTemplate, NEXT};
    use crate::operator::images::ImageVector;
    use crate::operator::render::Release::{Base, Next};

    fn upgrade(touched: bool) -> Record {
        Record {
            from: MemberTemplate::plain(BASE),
            phase: Phase::Rolling,
            touched,
            ..Record::new(MemberTemplate::plain(NEXT), Timestamp::UNIX_EPOCH)
        }
    }

    #[test]
    fn only_a_target_that_restarts_members_waits_for_approval() {
        let releases = Releases::new(&ImageVector::default()).unwrap();
        let (started, halfway) = (upgrade(false), upgrade(true));
        for (configured, template, record, approved, expected) in [
            (Next, Base, None, Some(BASE), Base),
            (Next, Base, None, None, Base),
            (Base, Next, None, Some(NEXT), Next),
            (Next, Base, None, Some(NEXT), Next),
            (Base, Base, Some(&started), Some(NEXT), Base),
            (Base, Next, Some(&halfway), Some(NEXT), Next),
            (Base, Base, Some(&halfway), Some(NEXT), Next),
            (Next, Base, Some(&started), None, Next),
        ] {
            assert_eq!(
                releases.approved_target(configured, template, record, approved),
                expected,
                "{configured:?} {template:?} {record:?} {approved:?}"
            );
        }
    }
}
