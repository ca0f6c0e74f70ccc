//! Derives the Events about restores, backups and maintenance from a status change. The stored conditions keep a
//! restarted operator from repeating an Event.

use druid_api::conditions::{Kind, find};
use druid_api::{BootstrapPhase, Condition, EtcdStatus};
use druid_etcd_format::Revision;

use super::restored::LOSSY;
use crate::upgrade_summary::Event;

/// Returns the Events to publish once `after` is stored, each with its action. `restore_bump` is the result of
/// [`super::restore_bump`] for the inputs of `after`.
pub fn backup_events(
    before: Option<&EtcdStatus>,
    after: &EtcdStatus,
    restore_bump: Option<Revision>,
) -> Vec<(String, Event)> {
    let previous = |kind| find(before?, kind);
    let with_new_reason = |kind| {
        find(after, kind).filter(|it| previous(kind).is_none_or(|old| old.reason != it.reason))
    };
    let event = |it: &Condition, warning| Event {
        warning,
        reason: it.reason.clone(),
        message: it.message.clone(),
    };
    let is_false = |it: &Condition| it.is_false();
    let mut events = Vec::new();
    if let Some(it) = find(after, Kind::Restored)
        && let Some(revision) = restore_bump
        && previous(Kind::Restored).is_none_or(|old| old.message != it.message)
    {
        // The revision in the action identifies the restore.
        events.push((
            format!("Restore-{revision}"),
            event(it, LOSSY.contains(&it.reason.as_str())),
        ));
    }
    for kind in [Kind::DataLost, Kind::CorruptDataReplaced] {
        if let Some(it) = find(after, kind)
            && previous(kind).is_none_or(|old| old.message != it.message)
        {
            events.push(("Start".to_owned(), event(it, true)));
        }
    }
    for kind in [
        Kind::BackupHistoryConsistent,
        Kind::RestoreSpaceAvailable,
        Kind::SecondaryBackupReady,
    ] {
        events
            .extend(with_new_reason(kind).map(|it| ("Backup".to_owned(), event(it, is_false(it)))));
    }
    events.extend(
        with_new_reason(Kind::AuthenticationReady)
            .map(|it| ("Authentication".to_owned(), event(it, is_false(it)))),
    );
    if let Some(it) = with_new_reason(Kind::BackupVerified) {
        events.push(("RestoreTest".to_owned(), event(it, !it.is_true())));
    }
    for kind in [
        Kind::DatabaseSpaceAvailable,
        Kind::MemberDataConsistent,
        Kind::MemberDataIntact,
    ] {
        events.extend(
            with_new_reason(kind).map(|it| ("Maintenance".to_owned(), event(it, is_false(it)))),
        );
    }
    if let Some(it) = with_new_reason(Kind::Bootstrapped) {
        let phase = after.bootstrap.as_ref().map(|it| it.phase());
        events.push((
            "Bootstrap".to_owned(),
            event(it, phase == Some(BootstrapPhase::Skipped)),
        ));
    }
    events
}
