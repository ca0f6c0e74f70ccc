//! `--from-store`: opens the backup for a rehearsal and verifies that its keys stay unchanged.

use std::sync::Arc;
use std::time::Duration;

use druid_backup_core::auth::AuthState;
use druid_backup_core::restorable::{BaseChoice, Loss};
use druid_etcd::observe::PROBE_KEY;
use druid_etcd::{self as etcd, Client, Keys, Range, RangeOptions};
use druid_store::StoreError;
use druid_store::credentials::StoreRole;
use druid_store::encryption::EncryptionArgs;
use druid_store::flags::StoreFlags;
use druid_store::selection::{self, StoreSelectionError};
use druid_upgrade::etcd::member::MemberName;
use druid_upgrade::etcd::version::Version;
use druid_upgrade::problem::{Diagnostic as _, Problem};
use thiserror::Error;

use super::Args;
use crate::lab::seed::{Seed, Seeded};
use crate::logic::oracle::OWN_PREFIX;
use crate::logic::oracle::foreign::{ExistingKey, KeyDigest, KeyDigester};
use crate::logic::report::{self, Survived};
use crate::logic::warnings::{self, Database, Warning};
use crate::report::terminal::Ui;

/// The timeout for reading one page of keys.
const TIMEOUT: Duration = Duration::from_mins(1);
/// Attempts per page, rotating through the members.
const TRIES: usize = 6;
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// The approximate page size, in bytes.
const PAGE: u64 = 4 << 20;
/// The number of pages between two walks of the remaining index; see [`section_end`].
const SECTION_PAGES: i64 = 16;
const MAX_PAGE_KEYS: u64 = 4096;
/// The first page is small because values may be large.
const FIRST_PAGE_KEYS: u64 = 16;

#[derive(Debug, Error)]
pub(super) enum SourceError {
    #[error("--from-store: {0}")]
    At(#[from] StoreSelectionError),
    #[error("--from-store: {0}")]
    Store(#[from] StoreError),
    /// The backup has keys under a prefix that the load uses.
    #[error(
        "the backup has {count} keys under {prefix}, a prefix reserved for rehearsals; use a backup that was \
         not taken from a rehearsal"
    )]
    InTheWay { count: i64, prefix: &'static str },

    #[error("{0}")]
    Etcd(#[from] etcd::Error),
}

/// Opens and lists the store, if one is given.
pub(super) async fn open(args: &Args, ui: Arc<Ui>) -> Result<Option<Seed>, SourceError> {
    let Some(store) = &args.from_store else {
        return Ok(None);
    };
    let encryption = EncryptionArgs {
        encryption_key: args.encryption_key.clone(),
        encryption_recipient: Vec::new(),
        allow_unauthenticated: args.allow_unauthenticated,
    };
    let mut flags = StoreFlags::named(StoreRole::Main).with_keys(encryption.keys());
    flags.endpoint.clone_from(&args.store_endpoint_override);
    selection::name(store, &mut flags)?;
    let location = selection::to_read(&flags)?;
    let listing = Arc::new(location.listing().await?);
    Ok(Some(Seed {
        location,
        listing,
        ui,
        base_choice: args
            .base
            .clone()
            .map_or(BaseChoice::Newest, BaseChoice::Named),
        loss: if args.accept_loss {
            Loss::Accepted
        } else {
            Loss::Refused
        },
    }))
}

/// Checks that the restored cluster is usable for a rehearsal, and records its keys.
pub(super) async fn inspect(
    store: &str,
    seeded: &Seeded,
    clients: &[(MemberName, Client)],
    ui: &Ui,
) -> Result<report::Source, SourceError> {
    let count = RangeOptions {
        count_only: true,
        ..RangeOptions::default()
    };
    let own = page(clients, Keys::Prefix(OWN_PREFIX.as_bytes()), count).await?;
    if own.count > 0 {
        return Err(SourceError::InTheWay {
            count: own.count,
            prefix: OWN_PREFIX,
        });
    }
    let counted = census(clients, ui).await?;
    let replayed = &seeded.replayed;
    Ok(report::Source {
        store: store.to_owned(),
        base: replayed.chain.base.key.to_string(),
        deltas: replayed.chain.deltas.len() as u64,
        revision: replayed.report.revision.get(),
        keys: counted.all,
        database_bytes: replayed.base.bytes,
        bytes_in_use: replayed.base.bytes_in_use,
        restored_bytes: replayed.bytes,
        restore_ms: seeded.restore_ms,
        survived: Survived {
            keys: counted.keys,
            sha256: counted.sha256,
            checks: 0,
            same: None,
        },
    })
}

/// Returns the warnings for the backup and the upgrade path.
pub(super) fn warn(seeded: &Seeded, quota: u64, from: Version, to: Version) -> Vec<Problem> {
    let replayed = &seeded.replayed;
    let database = Database {
        bytes: replayed.base.bytes,
        bytes_in_use: replayed.base.bytes_in_use,
    };
    let damaged = replayed
        .corrupt
        .iter()
        .map(|(object, why)| Warning::DamagedObject {
            object: object.to_string(),
            why: why.clone(),
        });
    let lost = replayed.accepted_loss().map(|what| Warning::Lost { what });
    let general = warnings::of(database, quota, from, to);
    let users = replayed
        .users
        .state
        .filter(|it| it.differs_from(AuthState::UNUSED))
        .map(|_| Warning::UsersOmitted);
    let all = lost.into_iter().chain(damaged).chain(users).chain(general);
    all.map(|it| it.problem()).collect()
}

/// Compares the keys with the initial keys and describes any difference.
pub(super) async fn compare(
    source: &mut report::Source,
    clients: &[(MemberName, Client)],
    ui: &Ui,
) -> Result<Option<String>, SourceError> {
    let now = census(clients, ui).await?;
    let survived = &mut source.survived;
    let same = now.keys == survived.keys && now.sha256 == survived.sha256;
    survived.checks += 1;
    survived.same = Some(same && survived.same != Some(false));
    Ok((!same).then(|| {
        format!(
            "the keys restored from the backup have changed: {} without a lease at the start, {} now",
            survived.keys, now.keys
        )
    }))
}

/// Hashes all keys at one revision, except the rehearsal's own keys and the engine's probe key.
async fn census(clients: &[(MemberName, Client)], ui: &Ui) -> Result<KeyDigest, SourceError> {
    let own_end = [OWN_PREFIX.trim_end_matches('/').as_bytes(), b"0"].concat();
    // A range end of one zero byte means the end of the keyspace.
    let ranges = [
        (vec![0], OWN_PREFIX.as_bytes().to_vec()),
        (own_end, vec![0]),
    ];
    let mut census = KeyDigester::default();
    let any_key = page(clients, Keys::One(&[0]), RangeOptions::default()).await?;
    let mut options = RangeOptions {
        revision: any_key.revision,
        ..RangeOptions::default()
    };
    let (mut bytes, mut keys) = (0_u64, 0_u64);
    for (mut from, end) in ranges {
        let mut until = from.clone();
        loop {
            // Size the page from the mean size so far.
            let fit = (PAGE * keys).checked_div(bytes).unwrap_or(FIRST_PAGE_KEYS);
            let limit = fit.clamp(1, MAX_PAGE_KEYS.min((keys * 2).max(FIRST_PAGE_KEYS)));
            options.limit = i64::try_from(limit).unwrap_or(1);
            if from == until {
                until = section_end(clients, &from, &end, options).await?;
            }
            let found = page(clients, Keys::Range(&from, &until), options).await?;
            ui.transferred("reading the restored keys", bytes, None);
            for kv in &found.kvs {
                keys += 1;
                bytes += (kv.key.len() + kv.value.len()) as u64;
                if kv.key == PROBE_KEY.as_bytes() {
                    continue;
                }
                census.add(ExistingKey {
                    key: &kv.key,
                    value: &kv.value,
                    created: kv.create_revision,
                    changed: kv.mod_revision,
                    version: kv.version,
                    lease: kv.lease,
                });
            }
            match found.kvs.last() {
                Some(last) if found.more => from = [&last.key[..], &[0]].concat(),
                Some(_) | None if until == end => break,
                Some(_) | None => from.clone_from(&until),
            }
        }
    }
    Ok(census.finish())
}

/// Returns a range end for the next pages. etcd walks its index to the end of the requested range regardless of the
/// limit, and blocks writes meanwhile.
async fn section_end(
    clients: &[(MemberName, Client)],
    from: &[u8],
    end: &[u8],
    options: RangeOptions,
) -> Result<Vec<u8>, etcd::Error> {
    let options = RangeOptions {
        limit: options.limit * SECTION_PAGES,
        keys_only: true,
        ..options
    };
    let mut found = page(clients, Keys::Range(from, end), options).await?;
    let last = found.kvs.pop().filter(|_| found.more);
    Ok(last.map_or_else(|| end.to_vec(), |it| it.key))
}

/// Reads one page. The read is linearizable, so it cannot return stale data.
async fn page(
    clients: &[(MemberName, Client)],
    keys: Keys<'_>,
    options: RangeOptions,
) -> Result<Range, etcd::Error> {
    let mut last = None;
    for (_, client) in clients.iter().cycle().take(TRIES) {
        if last.is_some() {
            tokio::time::sleep(RETRY_DELAY).await;
        }
        match client.range(keys, options, TIMEOUT).await {
            Ok(range) => return Ok(range),
            Err(error) => last = Some(error),
        }
    }
    match last {
        Some(error) => Err(error),
        // There are no members to query.
        None => Ok(Range {
            kvs: Vec::new(),
            count: 0,
            more: false,
            revision: 0,
        }),
    }
}
