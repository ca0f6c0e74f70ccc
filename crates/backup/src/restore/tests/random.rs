//! A seeded workload on a real etcd. A restore to any revision must return the keys that etcd served at that revision.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use druid_backup_core::names::Kind;
use druid_backup_core::restorable::Refusal;
use druid_common::clock;
use druid_etcd::{Keys, Kv};
use rand::rngs::SmallRng;
use rand::seq::IteratorRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::json;
use test_support::etcd::Release;
use test_support::etcd_gateway;

use super::super::data_dir::{self, RestoreOptions};
use super::etcd::D;
use super::member::Member;
use super::*;

#[derive(Default)]
struct Recording {
    states: BTreeMap<i64, Vec<Kv>>,
    /// The compaction revision and the last revision of each full snapshot.
    fulls: Vec<(i64, i64)>,
    /// Times at which the snapshotter had received exactly this revision.
    times: Vec<(Timestamp, i64)>,
}

/// Creates at most one revision.
async fn write(member: &Member, leases: &mut Vec<i64>, random: &mut SmallRng) {
    let etcd = &member.etcd;
    let key = [
        b'k',
        random.random_range(0..4),
        random.random_range(250..=255),
    ];
    let value = vec![random.random::<u8>(); [0, 3, 40, 5000][random.random_range(0..4)]];
    match random.random_range(0..14) {
        0 | 1 => drop(etcd.delete(Keys::One(&key), D).await.unwrap()),
        2 => drop(etcd.delete(Keys::Prefix(&key[..2]), D).await.unwrap()),
        3..=5 => {
            let operations = [0, 1, 2, 3].map(|group| {
                let key = STANDARD.encode([b'k', group, key[2]]);
                if random.random_bool(0.7) {
                    json!({"request_put": {"key": key, "value": STANDARD.encode(&value)}})
                } else {
                    json!({"request_delete_range": {"key": key}})
                }
            });
            etcd_gateway::call(
                &member.cluster.nodes[0].client_url,
                "/v3/kv/txn",
                &json!({"success": operations}),
            );
        }
        6 if !leases.is_empty() => etcd.lease_revoke(leases.remove(0), D).await.unwrap(),
        6..=10 => {
            if leases.len() < 2 {
                leases.push(etcd.lease_grant(3000, D).await.unwrap());
            }
            etcd.put(&key, &value, leases.iter().copied().choose(random), D)
                .await
                .unwrap();
        }
        _ => drop(etcd.put(&key, &value, None, D).await.unwrap()),
    }
}

async fn record(
    fixture: &Fixture,
    member: Member,
    rounds: usize,
    random: &mut SmallRng,
) -> Recording {
    let snapshotter = member.back_up(fixture).await;
    let (mut recording, mut leases, mut compacted) = (Recording::default(), Vec::new(), 1);
    for round in 1..=rounds {
        // Every round needs a new revision to compact and to name its snapshots.
        member
            .etcd
            .put(b"round", &round.to_be_bytes(), None, D)
            .await
            .unwrap();
        recording.states.extend([member.state().await]);
        for _ in 0..random.random_range(0..16) {
            write(&member, &mut leases, random).await;
            recording.states.extend([member.state().await]);
        }
        let last = member.etcd.revision(D).await.unwrap();
        if random.random_bool(0.25) || round == rounds / 2 {
            snapshotter.full().await;
            recording.fulls.push((compacted, last));
        }
        snapshotter.delta().await;
        recording.times.push((clock::now(), last));
        if random.random_bool(0.4) {
            compacted = random.random_range(compacted + 1..=last);
            member.etcd.compact(compacted, true, D).await.unwrap();
        }
    }
    snapshotter.stop().await;
    recording
}

/// Returns the live keys of a database, after checking that their leases exist.
fn live_keys(restored: &RestoredDatabase) -> Vec<Kv> {
    let mut keys = BTreeMap::new();
    for (row, record) in restored.rows(bucket::KEY) {
        let KeyValue {
            key,
            create_revision,
            mod_revision,
            version,
            value,
            lease,
        } = KeyValue::decode(&record).unwrap();
        let (key, value) = (key.to_vec(), value.to_vec());
        if RowKey::parse(&row).unwrap().is_tombstone() {
            keys.remove(&key);
        } else {
            keys.insert(
                key.clone(),
                Kv {
                    key,
                    value,
                    mod_revision,
                    create_revision,
                    version,
                    lease,
                },
            );
        }
    }
    let leases = restored.rows(bucket::LEASE);
    assert!(
        keys.values()
            .all(|it| it.lease == 0 || leases.contains_key(it.lease.to_be_bytes().as_slice()))
    );
    keys.into_values().collect()
}

fn assert_served(fixture: &Fixture, release: Release, target: i64, expected: &[Kv]) {
    let member = Member::start(fixture, release, |identity, into| {
        fixture.source(&fixture.listing(), at_revision(target), |source| {
            data_dir::restore(
                &source,
                identity,
                RestoreOptions::default(),
                into,
                clock::now(),
                &Unobserved,
            )
            .unwrap();
        });
    });
    fixture.runtime.block_on(async {
        assert!(
            member.state().await == (target, expected.to_vec()),
            "revision {target}"
        );
        while let Some(leased) = member.state().await.1.iter().find(|it| it.lease != 0) {
            // If the key were not attached to its lease, the second revocation would fail.
            member.etcd.lease_revoke(leased.lease, D).await.unwrap();
        }
    });
}

/// Restores every revision, first with and then without the deltas. Each time, etcd starts on `starts` of them.
fn check(seed: u64, release: Release, rounds: usize, starts: usize) {
    println!("seed {seed}, {release:?}");
    let (fixture, mut random) = (Fixture::new(), SmallRng::seed_from_u64(seed));
    let member = Member::start(&fixture, release, |_, _| ());
    let Recording {
        states,
        fulls,
        times,
    } = fixture
        .runtime
        .block_on(record(&fixture, member, rounds, &mut random));
    for (time, expected) in times {
        assert_eq!(
            fixture.restore_to(Target::Time(time)).unwrap().revision(),
            expected,
            "{time}"
        );
    }
    let mut restore_all = |is_reachable: &dyn Fn(i64) -> bool| {
        for (&target, expected) in &states {
            let restored = fixture.restore_to(at_revision(target));
            if is_reachable(target) {
                assert!(
                    live_keys(&restored.unwrap()) == *expected,
                    "revision {target}"
                );
            } else {
                assert!(
                    matches!(
                        restored,
                        Err(RestoreError::Refused(Refusal::Unreachable(_)))
                    ),
                    "revision {target}"
                );
            }
        }
        let reachable = states.iter().filter(|it| is_reachable(*it.0));
        for (&target, expected) in reachable.sample(&mut random, starts) {
            assert_served(&fixture, release, target, expected);
        }
    };
    restore_all(&|_| true);
    for delta in fixture
        .listing()
        .snapshots()
        .iter()
        .filter(|it| it.key.name.kind() != Kind::Full)
    {
        fs::remove_file(fixture.path(&delta.key.name.to_string())).unwrap();
    }
    restore_all(&|target| {
        fulls
            .iter()
            .any(|&(compacted, last)| (compacted..=last).contains(&target))
    });
}

#[test]
#[ignore = "long: waits for real etcd"]
fn restore_to_any_revision_matches_etcd() {
    check(0, Release::V3_5_27, 12, 2);
}

#[test]
#[ignore = "slow: each minor version of etcd writes a random history, and serves its restored revisions"]
fn restore_to_any_revision_matches_every_minor_version() {
    let releases = [
        Release::V3_4_34,
        Release::V3_5_27,
        Release::V3_6_15,
        Release::V3_7_2,
    ];
    for (seed, release) in (1..=8).zip(releases.into_iter().cycle()) {
        check(seed, release, 25, 5);
    }
}
