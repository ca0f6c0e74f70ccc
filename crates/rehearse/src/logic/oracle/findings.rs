//! The record of a load, and the combined results of all checks on it.

use std::collections::{BTreeMap, BTreeSet};

use druid_upgrade::etcd::member::MemberName;
use serde::Serialize;

use super::Key;
use super::client_impact::ClientHistory;
use super::fill::FillFindings;
use super::gaps::{self, Bucket, Gaps, Window};
use super::ledger::{Contents, KeyState, Ledger, Loss};
use super::watch::{self, WatchFindings, Watcher};
use crate::logic::oracle::linearizability::{self, Linearizability, Operation};

/// A linearizable read that missed a write acknowledged before the read was sent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct StaleRead {
    pub client: u16,
    pub key: Key,
    /// The revision of the acknowledged write.
    pub revision: i64,
    pub found: Option<KeyState>,
    /// When the read was sent, in nanoseconds.
    pub call: u64,
}

/// The operations and observations of a load run up to a cutoff time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    /// The number of write-only clients, which have the lowest IDs.
    pub writers: u16,
    /// All writes. A write in flight at the cutoff is indeterminate.
    pub ledger: Ledger,
    /// The number of writes that definitely failed.
    pub failed: u64,
    /// The operations on the registers.
    pub history: Vec<Operation>,
    /// The number of completed linearizable reads, of registers and other keys.
    pub reads: u64,
    /// Reads that are provably stale in isolation. Register reads are checked through `history`.
    pub stale: Vec<StaleRead>,
    pub watchers: Vec<Watcher>,
    pub clients: ClientHistory,
    /// When the load started, in nanoseconds.
    pub began: u64,
    /// When the stop was requested, or otherwise the cutoff, in nanoseconds.
    pub ended: u64,
}

/// A record and the cluster state to verify it against. The collection order matters: get `until` with a linearizable
/// read, wait for every watcher to reach that revision, then take the record. The contents can be read at any time, at
/// exactly that revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Evidence {
    pub record: Record,
    /// The revision to verify at.
    pub until: i64,
    /// Each member's data at revision `until`.
    pub contents: BTreeMap<MemberName, Contents>,
    /// The error for each member that could not be read.
    pub unread: BTreeMap<MemberName, String>,
    /// The findings for the prefilled data, if it was checked.
    pub fill: Option<FillFindings>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Writes {
    pub acknowledged: u64,
    /// The number of acknowledged writes that are missing. Must be 0.
    pub lost: u64,
    /// The lost writes, listed once per affected member.
    pub losses: Vec<Loss>,
    /// Keys with a value that no client wrote. Must be empty.
    pub unwritten: Vec<(Key, KeyState)>,
    /// The number of writes with an unknown outcome.
    pub ambiguous: u64,
    /// The number of writes that definitely failed.
    pub failed: u64,
    /// The write gaps over the entire run.
    #[serde(flatten)]
    pub gaps: Gaps,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Reads {
    pub answered: u64,
    /// Must be empty.
    pub stale: Vec<StaleRead>,
}

/// The results of all checks on a record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Findings {
    pub writes: Writes,
    pub reads: Reads,
    pub watch: WatchFindings,
    /// The verdict on the register history.
    pub linearizable: Linearizability,
    /// The number of operations in the register history.
    pub operations: usize,
    /// The members whose contents were compared.
    pub members_read: Vec<MemberName>,
    /// The error for each member that could not be read.
    pub members_unread: BTreeMap<MemberName, String>,
    /// The findings for the prefilled data, if it was checked.
    pub fill: Option<FillFindings>,
    /// Writes over time.
    pub series: Vec<Bucket>,
}

impl Record {
    /// Measures the write gaps within a window, such as one rolling update.
    pub fn gaps(&self, window: Window) -> Gaps {
        gaps::measure(&self.ledger.acknowledged, self.writers, self.span(), window)
    }

    /// Like [`Self::gaps`], but `None` if no client tried to write during the window.
    pub fn gaps_under_load(&self, window: Window) -> Option<Gaps> {
        (self.writers > 0 && self.span().overlaps(window)).then(|| self.gaps(window))
    }

    fn span(&self) -> Window {
        Window {
            from: self.began,
            to: self.ended,
        }
    }
}

impl Evidence {
    /// Runs all checks. `bound` is passed to [`linearizability::check`].
    pub fn judge(&self, bound: u64) -> Findings {
        let record = &self.record;
        let ledger = self.ledger();
        let (losses, unwritten) = self.kept(&ledger);
        let lost: BTreeSet<&Key> = losses.iter().map(|loss| &loss.key).collect();
        Findings {
            writes: Writes {
                acknowledged: record.ledger.acknowledged.len() as u64,
                lost: lost.len() as u64,
                losses,
                unwritten,
                ambiguous: record.ledger.doubtful.len() as u64,
                failed: record.failed,
                gaps: record.gaps(record.span()),
            },
            reads: Reads {
                answered: record.reads,
                stale: record.stale.clone(),
            },
            watch: watch::judge(&self.watchers(), &ledger, &self.contents, self.until),
            linearizable: linearizability::check(&record.history, bound),
            operations: record.history.len(),
            members_read: self.contents.keys().cloned().collect(),
            members_unread: self.unread.clone(),
            fill: self.fill.clone(),
            series: gaps::series(&record.ledger.acknowledged, record.ended),
        }
    }

    fn kept(&self, ledger: &Ledger) -> (Vec<Loss>, Vec<(Key, KeyState)>) {
        let mut losses = Vec::new();
        let mut unwritten = BTreeMap::new();
        for (member, contents) in &self.contents {
            let kept = ledger.verify(member, contents);
            losses.extend(kept.lost);
            unwritten.extend(kept.unwritten);
        }
        (losses, unwritten.into_iter().collect())
    }

    /// Returns the ledger without the acknowledged writes after revision `until`.
    fn ledger(&self) -> Ledger {
        let mut ledger = self.record.ledger.clone();
        ledger
            .acknowledged
            .retain(|write| write.revision <= self.until);
        ledger
    }

    fn watchers(&self) -> Vec<Watcher> {
        let mut watchers = self.record.watchers.clone();
        for watcher in &mut watchers {
            watcher.events.retain(|event| event.revision <= self.until);
        }
        watchers
    }
}

impl Findings {
    /// Describes each violated guarantee.
    pub fn faults(&self) -> Vec<String> {
        let mut faults: Vec<String> = Vec::new();
        faults.extend(
            self.writes
                .losses
                .iter()
                .map(|loss| format!("lost: {loss}")),
        );
        for (key, KeyState { tag, revision }) in &self.writes.unwritten {
            faults.push(format!(
                "{key}: holds {tag} of revision {revision}, which no client wrote"
            ));
        }
        for stale in &self.reads.stale {
            let found = stale
                .found
                .map_or("nothing".to_owned(), |held| held.tag.to_string());
            faults.push(format!(
                "stale read of {} by client {}: found {found}, acknowledged at revision {}",
                stale.key, stale.client, stale.revision
            ));
        }
        if self.members_read.is_empty() {
            faults.push("no member's data could be read".to_owned());
        }
        if !self.watch.is_complete() {
            faults.push(format!(
                "watch: {} missing, {} duplicated, {} out of order, {} never written",
                self.watch.missing,
                self.watch.duplicated,
                self.watch.out_of_order,
                self.watch.unwritten
            ));
            faults.extend(self.watch.faults.iter().cloned());
        }
        if self.linearizable != Linearizability::Linearizable {
            faults.push(self.linearizable.to_string());
        }
        if let Some(fill) = &self.fill {
            let wrong = fill.wrong.iter();
            faults.extend(wrong.map(|(key, wrong)| format!("{key}: {wrong}")));
            let gone = fill.leases_gone.iter();
            faults.extend(gone.map(|lease| format!("lease {lease:x} is gone")));
        }
        faults
    }
}

#[cfg(test)]
mod tests {
    use super::super::fill::KeyMismatch;
    use super::super::ledger::{Acknowledged, IndeterminateWrite};
    use super::super::watch::Event;
    use super::super::{Change, Tag};
    use super::*;
    use crate::logic::oracle::linearizability::{Action, BOUND, End};

    const TAG: Tag = Tag { writer: 0, seq: 1 };
    const KEY: Key = Key::Unique(TAG);
    const HELD: KeyState = KeyState {
        tag: TAG,
        revision: 5,
    };

    fn record() -> Record {
        Record {
            writers: 1,
            ledger: Ledger {
                acknowledged: vec![Acknowledged {
                    writer: 0,
                    key: KEY,
                    change: Change::Put(TAG),
                    revision: 5,
                    call: 1_000_000,
                    ack: 2_000_000,
                }],
                doubtful: vec![IndeterminateWrite {
                    writer: 0,
                    key: Key::Register(1),
                    change: Change::Put(TAG),
                    call: 3_000_000,
                }],
            },
            failed: 1,
            history: vec![Operation {
                client: 1,
                register: 1,
                call: 1,
                end: End::Known {
                    returned: 2,
                    action: Action::Read(None),
                },
            }],
            reads: 1,
            stale: Vec::new(),
            clients: ClientHistory::default(),
            watchers: vec![Watcher {
                name: "m1".into(),
                after: 0,
                events: vec![Event {
                    key: KEY,
                    revision: 5,
                    change: Change::Put(TAG),
                }],
                reconnects: 2,
            }],
            began: 1_000_000,
            ended: 10_000_000,
        }
    }

    fn evidence(record: Record, contents: Contents) -> Evidence {
        Evidence {
            record,
            until: 5,
            contents: [("m1".into(), contents)].into(),
            unread: BTreeMap::new(),
            fill: Some(FillFindings::default()),
        }
    }

    #[test]
    fn a_clean_record_has_no_faults() {
        let contents = Contents::from([(KEY, HELD)]);
        let findings = evidence(record(), contents).judge(BOUND);
        assert_eq!(findings.faults(), [""; 0]);
        assert_eq!(findings.writes.acknowledged, 1);
        assert_eq!((findings.writes.ambiguous, findings.writes.failed), (1, 1));
        assert_eq!(findings.writes.gaps.longest_gap_ms, 8);
        assert_eq!(findings.watch.events, 1);
        let json = serde_json::to_value(&findings).unwrap();
        assert_eq!(json["writes"]["lost"], 0);
        assert_eq!(json["writes"]["longest_gap_ms"], 8);
        assert_eq!(json["watch"]["missing"], 0);
        assert_eq!(json["linearizable"]["verdict"], "linearizable");
    }

    #[test]
    fn every_fault_is_reported() {
        let mut record = record();
        record.stale.push(StaleRead {
            client: 3,
            key: KEY,
            revision: 5,
            found: None,
            call: 0,
        });
        record.watchers[0].events.clear();
        record.history[0].end = End::Known {
            returned: 2,
            action: Action::Read(Some(TAG)),
        };
        let fill = FillFindings {
            keys: 1,
            wrong: [("x".to_owned(), KeyMismatch::Gone)].into(),
            leases_gone: vec![255],
        };
        let contents = Contents::from([(Key::Foreign("y".into()), HELD)]);
        let mut evidence = evidence(record, contents);
        evidence.fill = Some(fill);
        let findings = evidence.judge(BOUND);
        let faults = findings.faults();
        for (at, beginning) in [
            "lost: rehearse/load/u/000/00000001: put w0#1 was acknowledged at revision 5, m1 holds nothing",
            "y: holds w0#1 of revision 5, which no client wrote",
            "stale read of rehearse/load/u/000/00000001 by client 3: found nothing",
            "watch: 1 missing, 0 duplicated, 0 out of order, 0 never written",
            "m1: put w0#1 of rehearse/load/u/000/00000001 at revision 5 never arrived",
            "not linearizable: nothing explains",
            "x: the key is missing",
            "lease ff is gone",
        ]
        .iter()
        .enumerate()
        {
            assert!(faults[at].starts_with(beginning), "{at}: {}", faults[at]);
        }
        assert_eq!(faults.len(), 8);
        let json = serde_json::to_value(&findings).unwrap();
        assert_eq!(json["linearizable"]["verdict"], "not_linearizable");
    }

    #[test]
    fn changes_after_the_verified_revision_are_ignored() {
        let mut record = record();
        let later = Tag { writer: 0, seq: 2 };
        let mut write = record.ledger.acknowledged[0].clone();
        write.key = Key::Unique(later);
        write.change = Change::Put(later);
        write.revision = 6;
        record.watchers[0].events.push(Event {
            key: write.key.clone(),
            revision: 7,
            change: Change::Delete,
        });
        record.ledger.acknowledged.push(write);
        let mut evidence = evidence(record, Contents::from([(KEY, HELD)]));
        let findings = evidence.judge(BOUND);
        assert_eq!(findings.faults(), [""; 0]);
        assert_eq!(findings.writes.acknowledged, 2);
        evidence.until = 7;
        assert_eq!(evidence.judge(BOUND).writes.lost, 1);
    }

    #[test]
    fn loss_on_one_member_and_no_readable_member_are_faults() {
        let mut evidence = evidence(record(), Contents::from([(KEY, HELD)]));
        evidence.contents.insert("m2".into(), Contents::new());
        evidence.contents.insert("m3".into(), Contents::new());
        let findings = evidence.judge(BOUND);
        assert_eq!((findings.writes.lost, findings.writes.losses.len()), (1, 2));
        evidence.contents.clear();
        assert_eq!(
            evidence.judge(BOUND).faults(),
            ["no member's data could be read"]
        );
    }
}
