//! Selects the users, roles and passwords of a restored cluster.
//!
//! **Invariant:** a restore keeps the newest users that it can read, and reports a loss if newer ones are known to exist. It
//! therefore revives no revoked password, and does not disable authentication, unless the user asks for that.
//!
//! No delta records a change of users, so there are two sources. Each change causes a full snapshot, and the data that the
//! restore replaces can have a change that no snapshot has yet. etcd's auth revision shows which source is newer,
//! provided that both belong to one cluster.

use std::collections::BTreeSet;

use druid_etcd_format::Revision;

use super::{DataLoss, LossId};
use crate::auth::{AuthState, AuthTables};
use crate::database::MemberIds;
use crate::listing::{Listing, Object};
use crate::names::Key;
use crate::timeline::TimelineId;

/// Returns the timelines that may have the newest users of the selected timeline's cluster, newest first.
fn timelines_with_users(listing: &Listing) -> Vec<TimelineId> {
    let timelines = listing.timelines();
    let restored = listing.timeline().id;
    let ancestors: BTreeSet<_> = timelines.lineage(restored).map(|it| it.id).collect();

    // The users of another cluster, or of one that has started empty, would lock out the clients of the restored data.
    let is_same_cluster = |current: TimelineId| {
        let mut lineage = timelines.lineage(current);
        lineage.any(|timeline| ancestors.contains(&timeline.id))
    };
    match timelines.default_for(listing.timeline().writer()) {
        Ok(current) if current > restored && is_same_cluster(current) => vec![current, restored],
        Ok(_) | Err(_) => vec![restored],
    }
}

/// Returns the full snapshots that were taken after `base`, which is on the selected timeline, newest first.
pub fn later_full_snapshots(listing: &Listing, base: &Key) -> Vec<Object> {
    let mut snapshots = Vec::new();
    for timeline in timelines_with_users(listing) {
        let listing = listing.on(timeline);
        let later = listing.bases().take_while(|full| full.key != *base);
        snapshots.extend(later.cloned());
    }
    snapshots
}

/// The users of the data that a restore replaces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FoundUsers {
    pub tables: AuthTables,
    /// The revision of the keys in that database.
    pub revision: Revision,
    pub members: MemberIds,
    /// Whether a restore has created the data, which gave it new members.
    pub is_restored: bool,
}

/// What the full snapshots show about the users.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackedUpUsers {
    /// The newest full snapshot with readable users, or else the base of the restore.
    pub snapshot: Key,
    /// `None` if corruption hides the state.
    pub state: Option<AuthState>,
    /// The newest of the later full snapshots whose users are corrupt, but whose state is known.
    pub unreadable: Option<(Key, AuthState)>,
    /// The members in the base. Empty if they are unknown.
    pub members: MemberIds,
}

/// Where the users of a restored cluster come from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UserSelection<'a> {
    /// [`BackedUpUsers::snapshot`], although newer users are lost, if any.
    Backup(Option<DataLoss>),
    /// The data that the restore replaces.
    Replaced(&'a FoundUsers),
}

impl BackedUpUsers {
    /// `members` is the size of the restored cluster.
    pub fn select<'a>(
        &self,
        replaced: Option<&'a FoundUsers>,
        members: usize,
    ) -> UserSelection<'a> {
        let restored = &self.snapshot;

        if let Some(replaced) = replaced
            && self.is_superseded_by(replaced)
        {
            if members <= 1 {
                return UserSelection::Replaced(replaced);
            }

            // Each member is restored on its own machine, and all must get the same users.
            return UserSelection::Backup(Some(DataLoss {
                id: LossId::of_snapshot(&restored.name),
                description: format!(
                    "the replaced data has newer users, roles or passwords than the backups, but several members can \
                     get only the older ones of {restored} (to keep the newer ones, restore each member from a copy of \
                     this member/snap/db, with --skip-hash-check)"
                ),
            }));
        }

        match &self.unreadable {
            Some((corrupt, state)) if self.differs_from(*state) => {
                UserSelection::Backup(Some(DataLoss {
                    id: LossId::of_snapshot(&corrupt.name),
                    description: format!(
                        "the newest users, roles and passwords are unreadable in the corrupt {corrupt}, and only the \
                         older ones of {restored} are available"
                    ),
                }))
            }
            Some(_) | None => UserSelection::Backup(None),
        }
    }

    fn differs_from(&self, other: AuthState) -> bool {
        self.state.is_none_or(|state| state.differs_from(other))
    }

    fn is_superseded_by(&self, replaced: &FoundUsers) -> bool {
        let state = replaced.tables.state;
        let (newest, newest_state) = match &self.unreadable {
            Some((corrupt, state)) => (corrupt, *state),
            None => (&self.snapshot, self.state.unwrap_or(AuthState::UNUSED)),
        };
        if !self.differs_from(state) || state.precedes(newest_state) {
            return false;
        }

        // The data may belong to another cluster after all, so it can enable authentication, but never disable it.
        if state.is_enabled() != newest_state.is_enabled() {
            return state.is_enabled();
        }

        // A restore of older users lowers the auth revision, so a volume that has missed that restore only looks newer.
        let is_outdated = replaced.revision < newest.name.last();
        !is_outdated && !self.is_other_cluster(replaced)
    }

    fn is_other_cluster(&self, replaced: &FoundUsers) -> bool {
        !replaced.is_restored
            && !self.members.is_empty()
            && self.members.is_disjoint(&replaced.members)
    }
}

/// Returns the loss if the user has named a base that would disable the authentication of the `newest` users. A user
/// also names a base only to avoid a damaged snapshot, so that is no request to open the cluster.
pub fn disabled_authentication(
    base: &Key,
    of_base: Option<AuthState>,
    newest: Option<AuthState>,
) -> Option<DataLoss> {
    let is_enabled = |state: Option<AuthState>| state.is_some_and(AuthState::is_enabled);
    if is_enabled(of_base) || !is_enabled(newest) {
        return None;
    }
    Some(DataLoss {
        id: LossId::of_snapshot(&base.name),
        description: format!(
            "authentication was enabled after {base}, whose users and roles would disable it"
        ),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::names::Prefix;
    use crate::timeline::Timeline;

    const OLD: &str = "v2/Full-00000000-00000010-1000";
    const NEW: &str = "v2/Full-00000000-00000020-2000";

    fn key(text: &str) -> Key {
        Key::parse(&Prefix::default(), text).unwrap()
    }

    fn state(revision: u64, enabled: bool) -> AuthState {
        AuthState {
            revision,
            enabled: Some(enabled),
        }
    }

    fn backed_up(state: AuthState, unreadable: Option<AuthState>) -> BackedUpUsers {
        BackedUpUsers {
            snapshot: key(OLD),
            state: Some(state),
            unreadable: unreadable.map(|state| (key(NEW), state)),
            members: [b"a".to_vec(), b"b".to_vec()].into(),
        }
    }

    fn replaced(state: AuthState, revision: i64) -> FoundUsers {
        FoundUsers {
            tables: AuthTables {
                state,
                ..AuthTables::empty()
            },
            revision: Revision::new(revision).unwrap(),
            members: [b"b".to_vec(), b"c".to_vec()].into(),
            is_restored: false,
        }
    }

    fn lost(selection: UserSelection<'_>) -> Option<LossId> {
        let UserSelection::Backup(loss) = selection else {
            panic!("{selection:?}");
        };
        loss.map(|loss| loss.id)
    }

    #[test]
    fn replaced_data_provides_the_users_only_if_they_are_newer() {
        for (stored, local, revision, is_used) in [
            (state(5, true), state(6, true), 10, true),
            (state(5, false), state(5, true), 10, true),
            (state(5, true), state(6, false), 10, false),
            (state(5, true), state(5, true), 30, false),
            (state(5, true), state(1, false), 30, false),
            // The volume is outdated.
            (state(5, true), state(9, true), 9, false),
            (state(1, false), state(9, true), 9, true),
        ] {
            let found = replaced(local, revision);
            let selection = backed_up(stored, None).select(Some(&found), 1);
            let expected = if is_used {
                UserSelection::Replaced(&found)
            } else {
                UserSelection::Backup(None)
            };
            assert_eq!(selection, expected, "{stored:?} {local:?} {revision}");
        }
    }

    #[test]
    fn data_of_another_cluster_provides_users_only_to_keep_authentication_enabled() {
        for (stored, is_restored, is_used) in [
            (state(5, true), false, false),
            (state(5, true), true, true),
            (state(1, false), false, true),
        ] {
            let other = FoundUsers {
                members: [b"x".to_vec()].into(),
                is_restored,
                ..replaced(state(16, true), 30)
            };
            let selection = backed_up(stored, None).select(Some(&other), 1);
            assert_eq!(
                selection == UserSelection::Replaced(&other),
                is_used,
                "{stored:?} {is_restored}"
            );
        }
    }

    #[test]
    fn unreadable_users_are_a_loss_if_they_differ_and_have_no_other_copy() {
        let (older, newer) = (state(5, true), state(6, true));
        let changed = backed_up(older, Some(newer));

        assert_eq!(lost(backed_up(older, Some(older)).select(None, 1)), None);
        for local in [None, Some(replaced(older, 30))] {
            let id = lost(changed.select(local.as_ref(), 1));
            assert_eq!(id, Some(LossId::of_snapshot(&key(NEW).name)));
        }
        let copy = replaced(newer, 30);
        assert_eq!(
            changed.select(Some(&copy), 1),
            UserSelection::Replaced(&copy)
        );
    }

    #[test]
    fn only_a_later_timeline_of_the_same_cluster_provides_users() {
        const LATER: &str = "timelines/2/Full-00000000-00000020-2000";
        let timeline = |record_key: &str, record| {
            let mut timeline = Timeline::from_record_key(&Prefix::default(), record_key).unwrap();
            timeline.record = Some(serde_json::from_value(record).unwrap());
            timeline
        };

        for (parent, writer, is_used) in [
            (Some("1"), "n/own", true),
            (None, "n/own", false),
            (Some("1"), "n/copy", false),
        ] {
            let first =
                json!({"reason": "Initial", "created": "1970-01-01T00:15:00Z", "writer": "n/own"});
            let second = json!({"reason": "Diverged", "parent": parent, "created": "1970-01-01T00:30:00Z", "writer": writer});
            let listing = Listing::read(&Prefix::default(), [(OLD, Some(1)), (LATER, Some(1))])
                .with_timelines([
                    timeline("timelines/1.from-1.json", first),
                    timeline("timelines/2.json", second),
                ])
                .on(TimelineId::INITIAL);

            let later = later_full_snapshots(&listing, &key(OLD));

            assert_eq!(later.len(), usize::from(is_used), "{parent:?} {writer}");
        }
    }

    #[test]
    fn several_members_cannot_keep_the_users_of_one_directory() {
        let local = replaced(state(6, true), 30);
        let selection = backed_up(state(5, true), None).select(Some(&local), 3);
        assert!(lost(selection).is_some());
    }
}
