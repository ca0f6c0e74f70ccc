//! The ledger of the load's writes, and the check that the cluster still has them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use druid_upgrade::etcd::member::MemberName;
use serde::Serialize;

use super::{Change, Key, Tag};

/// A write that etcd acknowledged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acknowledged {
    pub writer: u16,
    pub key: Key,
    pub change: Change,
    /// The store revision in the response.
    pub revision: i64,
    /// When the write was sent, in nanoseconds.
    pub call: u64,
    /// When the response arrived, in nanoseconds.
    pub ack: u64,
}

/// A write with no response or an inconclusive response. It may have been applied, or may be applied later.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IndeterminateWrite {
    pub writer: u16,
    pub key: Key,
    pub change: Change,
    /// When the write was sent, in nanoseconds.
    pub call: u64,
}

/// Every write of a load that may be in the store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ledger {
    /// Writes that must have been applied.
    pub acknowledged: Vec<Acknowledged>,
    /// Writes that may have been applied.
    pub doubtful: Vec<IndeterminateWrite>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct KeyState {
    pub tag: Tag,
    /// The `mod_revision`.
    pub revision: i64,
}

/// One member's keys under [`super::LOAD_PREFIX`] at one revision.
pub type Contents = BTreeMap<Key, KeyState>;

/// An acknowledged write that is missing from a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Loss {
    pub member: MemberName,
    pub key: Key,
    /// The last acknowledged change of that key.
    pub expected: Change,
    /// The revision of the acknowledged change.
    pub revision: i64,
    pub found: Option<KeyState>,
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            member,
            key,
            expected,
            revision,
            found,
        } = self;
        write!(
            f,
            "{key}: {expected} was acknowledged at revision {revision}, {member} "
        )?;
        match found {
            Some(KeyState { tag, revision }) => write!(f, "holds {tag} of revision {revision}"),
            None => f.write_str("holds nothing"),
        }
    }
}

/// The result of comparing a ledger with the store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct LedgerFindings {
    pub lost: Vec<Loss>,
    /// Keys with a value that no client wrote.
    pub unwritten: Vec<(Key, KeyState)>,
}

/// The ledger entries for one key.
#[derive(Default)]
struct Account {
    last: Option<(i64, Change)>,
    doubtful: BTreeSet<Change>,
}

impl Ledger {
    /// Compares the ledger with a member's data. Each key must reflect its last acknowledged write, or an indeterminate
    /// write at a later revision.
    pub fn verify(&self, member: &MemberName, contents: &Contents) -> LedgerFindings {
        let accounts = self.accounts();
        let mut kept = LedgerFindings::default();
        for (key, account) in &accounts {
            let found = contents.get(*key).copied();
            match account.judge(found) {
                WriteOutcome::Kept => {}
                WriteOutcome::Lost { revision, expected } => kept.lost.push(Loss {
                    member: member.clone(),
                    key: (*key).clone(),
                    expected,
                    revision,
                    found,
                }),
                WriteOutcome::Unwritten(held) => kept.unwritten.push(((*key).clone(), held)),
            }
        }
        let unknown_members = contents
            .iter()
            .filter(|(key, _)| !accounts.contains_key(key));
        kept.unwritten
            .extend(unknown_members.map(|(key, held)| (key.clone(), *held)));
        kept
    }

    fn accounts(&self) -> BTreeMap<&Key, Account> {
        let mut accounts: BTreeMap<&Key, Account> = BTreeMap::new();
        for write in &self.acknowledged {
            let last = &mut accounts.entry(&write.key).or_default().last;
            *last = (*last).max(Some((write.revision, write.change)));
        }
        for write in &self.doubtful {
            let account = accounts.entry(&write.key).or_default();
            account.doubtful.insert(write.change);
        }
        accounts
    }
}

enum WriteOutcome {
    Kept,
    Lost { revision: i64, expected: Change },
    Unwritten(KeyState),
}

impl Account {
    fn judge(&self, found: Option<KeyState>) -> WriteOutcome {
        match (self.last, found) {
            (None | Some((_, Change::Delete)), None) => WriteOutcome::Kept,
            (Some((revision, expected @ Change::Put(_))), None) => {
                if self.doubtful.contains(&Change::Delete) {
                    WriteOutcome::Kept
                } else {
                    WriteOutcome::Lost { revision, expected }
                }
            }
            (Some((revision, expected)), Some(held)) if held.revision <= revision => {
                if held.revision == revision && expected == Change::Put(held.tag) {
                    WriteOutcome::Kept
                } else {
                    WriteOutcome::Lost { revision, expected }
                }
            }
            (_, Some(held)) => {
                if self.doubtful.contains(&Change::Put(held.tag)) {
                    WriteOutcome::Kept
                } else {
                    WriteOutcome::Unwritten(held)
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: Key = Key::Register(1);

    fn tag(seq: u32) -> Tag {
        Tag { writer: 1, seq }
    }

    fn acknowledged(change: Change, revision: i64) -> Acknowledged {
        Acknowledged {
            writer: 1,
            key: KEY,
            change,
            revision,
            call: 0,
            ack: 0,
        }
    }

    fn doubtful(change: Change) -> IndeterminateWrite {
        IndeterminateWrite {
            writer: 1,
            key: KEY,
            change,
            call: 0,
        }
    }

    fn judged(
        acknowledged: &[Acknowledged],
        doubtful: &[IndeterminateWrite],
        found: Option<(u32, i64)>,
    ) -> (usize, usize) {
        let ledger = Ledger {
            acknowledged: acknowledged.to_vec(),
            doubtful: doubtful.to_vec(),
        };
        let contents = found
            .map(|(seq, revision)| {
                let held = KeyState {
                    tag: tag(seq),
                    revision,
                };
                (KEY, held)
            })
            .into_iter()
            .collect();
        let kept = ledger.verify(&"m".into(), &contents);
        (kept.lost.len(), kept.unwritten.len())
    }

    #[test]
    fn last_acknowledged_write_must_be_present() {
        let puts = [
            acknowledged(Change::Put(tag(2)), 20),
            acknowledged(Change::Put(tag(1)), 10),
        ];
        assert_eq!(judged(&puts, &[], Some((2, 20))), (0, 0));
        assert_eq!(judged(&puts, &[], Some((1, 10))), (1, 0), "went back");
        assert_eq!(judged(&puts, &[], Some((2, 19))), (1, 0), "too early");
        assert_eq!(judged(&puts, &[], None), (1, 0), "gone");
        assert_eq!(judged(&puts, &[], Some((1, 20))), (1, 0), "wrong value");
        assert_eq!(judged(&puts, &[], Some((2, 21))), (0, 1), "wrong revision");
        assert_eq!(judged(&puts, &[], Some((3, 21))), (0, 1), "nobody's");
    }

    #[test]
    fn indeterminate_write_is_optional_but_must_be_later_and_match() {
        let put = [acknowledged(Change::Put(tag(1)), 10)];
        let lost = [doubtful(Change::Put(tag(2)))];
        assert_eq!(judged(&put, &lost, Some((1, 10))), (0, 0));
        assert_eq!(judged(&put, &lost, Some((2, 11))), (0, 0));
        assert_eq!(judged(&put, &lost, Some((2, 9))), (1, 0));
        assert_eq!(judged(&put, &lost, Some((3, 11))), (0, 1));
        assert_eq!(judged(&put, &lost, None), (1, 0));
        assert_eq!(judged(&[], &lost, None), (0, 0));
        assert_eq!(judged(&[], &lost, Some((2, 5))), (0, 0));
        assert_eq!(judged(&[], &lost, Some((3, 5))), (0, 1));
    }

    #[test]
    fn deleted_key_must_stay_deleted() {
        let gone = [
            acknowledged(Change::Put(tag(1)), 10),
            acknowledged(Change::Delete, 11),
        ];
        assert_eq!(judged(&gone, &[], None), (0, 0));
        assert_eq!(judged(&gone, &[], Some((1, 10))), (1, 0), "came back");
        let maybe = [doubtful(Change::Delete)];
        assert_eq!(judged(&gone[..1], &maybe, None), (0, 0));
        assert_eq!(judged(&gone[..1], &maybe, Some((1, 10))), (0, 0));
    }

    #[test]
    fn unexpected_keys_and_losses_are_reported() {
        let held = KeyState {
            tag: tag(1),
            revision: 3,
        };
        let contents = Contents::from([(Key::Foreign("x".into()), held)]);
        let ledger = Ledger {
            acknowledged: vec![acknowledged(Change::Put(tag(1)), 10)],
            doubtful: Vec::new(),
        };
        let kept = ledger.verify(&"m".into(), &contents);
        assert_eq!(kept.unwritten.len(), 1);
        assert_eq!(
            kept.lost[0].to_string(),
            "rehearse/load/r/001: put w1#1 was acknowledged at revision 10, m holds nothing"
        );
    }
}
