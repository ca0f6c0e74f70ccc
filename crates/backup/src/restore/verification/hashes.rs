//! Hashes the members before a restore test, because etcd may compact the revision while the restore runs.
//!
//! A hash reads an entire database. The members are therefore hashed one at a time, and only until enough of them agree.

use std::collections::BTreeSet;

use druid_backup_core::verification::{MemberOutcome, Tally};
use druid_etcd::compare::{hash_at, hash_timeout};
use druid_etcd::{Client, Error, Kind};
use druid_etcd_format::Revision;
use druid_upgrade::etcd::hashkv::Hash;
use druid_upgrade::etcd::member::MemberId;

use super::{ComparedMember, REVISION_TIMEOUT};

/// The members that have the same hash, and therefore need only one comparison with the backup.
pub(super) struct HashGroup<'a> {
    pub(super) hash: Hash,
    /// The client of the first member.
    pub(super) client: &'a Client,
    pub(super) names: Vec<&'a str>,
}

#[derive(Default)]
pub(super) struct MemberHashes<'a> {
    pub(super) groups: Vec<HashGroup<'a>>,
    /// Whether a member has compacted the revision.
    pub(super) is_compacted: bool,
    /// The highest revision that a member has reported.
    pub(super) present: i64,
    responders: BTreeSet<MemberId>,
}

impl<'a> MemberHashes<'a> {
    /// Hashes the members in their order. Each member without a hash is recorded in `tally`.
    pub(super) async fn collect(
        members: &'a [ComparedMember],
        revision: Revision,
        tally: &mut Tally,
    ) -> Self {
        let mut hashes = Self::default();
        for member in members {
            match hashes.hash(&member.client, revision).await {
                Ok(hash) => hashes.add(member, hash),
                Err(outcome) => {
                    hashes.is_compacted |= outcome == MemberOutcome::Compacted;
                    tally.record(&member.name, outcome);
                }
            }

            let is_enough = |group: &HashGroup<'_>| group.names.len() >= tally.required();
            if hashes.groups.iter().any(is_enough) {
                break;
            }
        }
        hashes
    }

    /// Returns the start of the longest history that a member has hashed, or `None` without a hash.
    pub(super) fn history_start(&self) -> Option<Revision> {
        let marks = self.groups.iter().map(|group| group.hash.compact_revision);
        Some(Revision::new(marks.min()?).unwrap_or(Revision::FIRST))
    }

    async fn hash(&mut self, etcd: &Client, revision: Revision) -> Result<Hash, MemberOutcome> {
        let failed = |error| outcome_of_failure(&error);

        let present = etcd.revision(REVISION_TIMEOUT).await.map_err(failed)?;
        let status = etcd.status(REVISION_TIMEOUT).await.map_err(failed)?;
        if !self.responders.insert(status.id) {
            let why = format!("member {} responds at two addresses", status.id);
            return Err(MemberOutcome::Unavailable(why));
        }

        self.present = self.present.max(present);
        if present < revision.get() {
            return Err(MemberOutcome::Behind(present));
        }

        let is_idle = present == revision.get();
        let hash = hash_at(etcd, revision.get(), is_idle, hash_timeout(status.db_size));
        hash.await.map_err(failed)
    }

    fn add(&mut self, member: &'a ComparedMember, hash: Hash) {
        match self.groups.iter_mut().find(|group| group.hash == hash) {
            Some(group) => group.names.push(&member.name),
            None => self.groups.push(HashGroup {
                hash,
                client: &member.client,
                names: vec![&member.name],
            }),
        }
    }
}

pub(super) fn outcome_of_failure(error: &Error) -> MemberOutcome {
    if matches!(error.kind, Kind::Compacted(_)) {
        MemberOutcome::Compacted
    } else {
        MemberOutcome::Unavailable(error.to_string())
    }
}
