//! Tests for `replay`.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::fmt;

use druid_etcd_format::bolt::{BoltDamage, PageSize, Writer, walk};
use druid_etcd_format::mvcc::{AlarmKind, Lease};
use jiff::Timestamp;
use proptest::prelude::*;

use super::*;

type Buckets = BTreeMap<Vec<u8>, BTreeMap<Vec<u8>, Vec<u8>>>;

fn revision(number: i64) -> Revision {
    Revision::new(number).unwrap()
}

fn row_key(main: i64, sub: u32, tombstone: bool) -> Vec<u8> {
    let key = RowKey::new(revision(main), sub, tombstone);
    key.bytes().as_ref().to_vec()
}

fn encoded(record: KeyValue<'_>) -> Vec<u8> {
    let mut out = Vec::new();
    record.encode(&mut out);
    out
}

fn lease(id: i64, ttl: i64) -> (Vec<u8>, Vec<u8>) {
    let mut out = Vec::new();
    let remaining_ttl = 0;
    Lease {
        id,
        ttl,
        remaining_ttl,
    }
    .encode(&mut out);
    (id.to_be_bytes().to_vec(), out)
}

fn file(buckets: &Buckets) -> Vec<u8> {
    let mut writer = Writer::new(PageSize::DEFAULT);
    for (name, rows) in buckets {
        writer.bucket(name).unwrap();
        for (key, value) in rows {
            writer.row(key, value).unwrap();
        }
    }
    finish(writer)
}

fn finish(mut writer: Writer) -> Vec<u8> {
    let end = writer.finish();
    [end.metas.as_slice(), writer.out()].concat()
}

fn read(file: &[u8]) -> Buckets {
    let mut buckets = Buckets::new();
    let reader = Reader::open::<Infallible>(file).unwrap();
    for name in reader.names() {
        buckets.insert(name, BTreeMap::new());
    }
    walk(file, |row| {
        let rows = buckets.get_mut(row.bucket).unwrap();
        rows.insert(row.key.to_vec(), row.value.to_vec());
        Ok::<(), Infallible>(())
    })
    .unwrap();
    buckets
}

fn put(key: &[u8], at: i64, lease: i64, lease_ttl: Option<i64>) -> Event<'_> {
    Event {
        key,
        revision: revision(at),
        change: Change::Put {
            created: revision(2),
            version: 3,
            value: b"new",
            lease,
            lease_ttl,
        },
        time: Timestamp::UNIX_EPOCH,
        is_late: false,
    }
}

fn delete(key: &[u8], at: i64) -> Event<'_> {
    Event {
        change: Change::Delete,
        ..put(key, at, 0, None)
    }
}

fn plan() -> Plan {
    Plan {
        members: [(b"8e9e05c52164694d".to_vec(), b"{}".to_vec())].into(),
        consistent_index: 3,
        ..Plan::without_members()
    }
}

/// Returns a database at revision 5 with rows in every bucket.
fn base() -> Buckets {
    let named = |name: &[u8], rows: &[(&[u8], &[u8])]| {
        let rows = rows
            .iter()
            .map(|(key, value)| (key.to_vec(), value.to_vec()));
        (name.to_vec(), rows.collect())
    };
    let mark = row_key(4, 0, false);
    let mut buckets = Buckets::from([
        named(b"auth", &[(b"authEnabled", b"\x01")]),
        named(b"authUsers", &[(b"root", b"\x0a\x04root")]),
        named(b"cluster", &[(b"clusterVersion", b"3.6.0")]),
        named(b"members", &[(b"1", b"old")]),
        named(b"members_removed", &[(b"2", b"removed")]),
        named(b"later", &[(b"x", b"y")]),
        named(
            b"alarm",
            &[(b"\x08\x01\x10\x01", b""), (b"\x08\x01\x10\x02", b"")],
        ),
        named(
            b"meta",
            &[
                (b"confState", b"{}"),
                (b"consistent_index", &[9; 8]),
                (b"finishedCompactRev", &mark),
                (b"scheduledCompactRev", &mark),
                (b"storageVersion", b"3.6.0"),
                (b"term", &[7; 8]),
            ],
        ),
    ]);
    buckets.insert(b"lease".to_vec(), [lease(7, 70), lease(-3, 30)].into());
    let record = encoded(KeyValue {
        key: b"a",
        create_revision: 5,
        mod_revision: 5,
        version: 1,
        value: b"b",
        lease: 7,
    });
    buckets.insert(b"key".to_vec(), [(row_key(5, 0, false), record)].into());
    buckets
}

fn pass(
    base: &[u8],
    plan: Plan,
    deltas: &[&[Event<'_>]],
    sink: &mut impl Sink<Error: fmt::Display>,
) -> Result<ReplayReport, String> {
    let mut replay = Replay::begin(base, plan, None, sink).map_err(|it| it.to_string())?;
    for delta in deltas {
        replay.start_delta();
        for event in *delta {
            replay.apply(event, sink).map_err(|it| it.to_string())?;
        }
    }
    replay.finish(sink).map_err(|it| it.to_string())
}

fn replay(
    base: &Buckets,
    plan: Plan,
    deltas: &[&[Event<'_>]],
) -> Result<(Buckets, ReplayReport), String> {
    let (base, mut selection) = (file(base), RowSelection::default());
    if let Some(mut scan) = LiveRowScan::new(plan.retained) {
        let report = pass(&base, plan.clone(), deltas, &mut scan)?;
        selection = scan.finish(report.revision);
    }
    let mut writer = Writer::new(PageSize::DEFAULT);
    let report = pass(
        &base,
        plan,
        deltas,
        &mut SelectingSink::new(&mut writer, selection),
    )?;
    Ok((read(&finish(writer)), report))
}

#[test]
fn only_the_old_cluster_identity_is_dropped() {
    let (mut new, report) = replay(&base(), plan(), &[]).unwrap();
    let mut expected = base();
    for name in ["members_removed", "cluster", "alarm", "authRoles"] {
        expected.insert(name.into(), BTreeMap::new());
    }
    expected.insert(b"members".to_vec(), plan().members);
    let meta = expected.get_mut(&b"meta"[..]).unwrap();
    meta.remove(&b"confState"[..]);
    meta.remove(&b"storageVersion"[..]);
    meta.insert(b"consistent_index".to_vec(), 3_u64.to_be_bytes().to_vec());
    meta.insert(b"term".to_vec(), 1_u64.to_be_bytes().to_vec());
    assert_eq!(new.remove(&b"key"[..]), expected.remove(&b"key"[..]));
    assert_eq!(new, expected);
    let corrupt = Alarm {
        member: 1,
        kind: AlarmKind::Corrupt,
    };
    let expected = ReplayReport {
        base: revision(5),
        revision: revision(5),
        rows: 1,
        events: 0,
        skipped: 0,
        leases_added: 0,
        leases_guessed: 0,
        alarms: vec![corrupt],
        version: Some(Minor::new(3, 6)),
    };
    assert_eq!(report, expected);
}

#[test]
fn events_become_rows_in_revision_order() {
    let long = vec![b'k'; 5000];
    let first = [
        // The base contains a later revision than its name indicates.
        put(b"a", 4, 0, None),
        put(b"a", 5, 0, None),
        put(b"a", 6, 0, None),
        delete(b"a", 7),
        put(b"b", 7, 0, None),
        delete(&long, 7),
    ];
    // An overlapping delta from another writer.
    let second = [put(b"b", 7, 0, None), put(b"c", 8, 0, None)];
    let (new, report) = replay(&base(), plan(), &[&first, &second]).unwrap();
    let record = |key, at| {
        encoded(KeyValue {
            key,
            create_revision: 2,
            mod_revision: at,
            version: 3,
            value: b"new",
            lease: 0,
        })
    };
    let deletion = |key| {
        encoded(KeyValue {
            key,
            ..KeyValue::default()
        })
    };
    let mut expected = base().remove(&b"key"[..]).unwrap();
    expected.extend([
        (row_key(6, 0, false), record(b"a", 6)),
        (row_key(7, 0, true), deletion(b"a")),
        (row_key(7, 1, false), record(b"b", 7)),
        (row_key(7, 2, true), deletion(&long)),
        (row_key(8, 0, false), record(b"c", 8)),
    ]);
    assert_eq!(new[&b"key"[..]], expected);
    let numbers = (report.revision.get(), report.rows);
    assert_eq!(numbers, (8, 6));
    assert_eq!((report.events, report.skipped), (5, 3));
}

#[test]
fn gap_between_deltas_is_reported() {
    let hole = |after, found| {
        Err(ReplayError::<Infallible>::Hole {
            after: revision(after),
            found: revision(found),
        }
        .to_string())
    };
    let late = [put(b"a", 7, 0, None)];
    assert_eq!(replay(&base(), plan(), &[&late]), hole(5, 7));
    let first = [put(b"a", 6, 0, None)];
    let late = [put(b"a", 8, 0, None)];
    assert_eq!(replay(&base(), plan(), &[&first, &late]), hole(6, 8));
    // A compaction marker counts toward the base's revision.
    let mut marked = base();
    let meta = marked.get_mut(&b"meta"[..]).unwrap();
    meta.insert(b"scheduledCompactRev".to_vec(), row_key(7, 0, false));
    assert_eq!(replay(&marked, plan(), &[&late]).unwrap().1.base.get(), 7);
}

#[test]
fn lease_with_a_checkpoint_restarts_with_its_full_ttl() {
    let mut record = Vec::new();
    Lease {
        id: 7,
        ttl: 70,
        remaining_ttl: 2,
    }
    .encode(&mut record);
    let mut base = base();
    base.insert(b"lease".to_vec(), [(lease(7, 70).0, record)].into());

    let (new, _) = replay(&base, plan(), &[]).unwrap();

    assert_eq!(new[&b"lease"[..]], [lease(7, 70)].into());
}

#[test]
fn lease_granted_after_the_base_gets_a_record_while_it_has_keys() {
    let events = [
        put(b"a", 6, 7, Some(9)),
        put(b"b", 7, -9, None),
        put(b"c", 8, 5, Some(50)),
        put(b"c", 9, 5, None),
        put(b"d", 10, -1, None),
        put(b"e", 11, -1, Some(10)),
        put(b"f", 12, 8, None),
        put(b"g", 13, 20, None),
        put(b"g", 14, 0, None),
        put(b"h", 15, 21, None),
        put(b"h", 16, 22, None),
        delete(b"h", 17),
    ];
    let (new, report) = replay(&base(), plan(), &[&events]).unwrap();
    let expected = [
        lease(5, 50),
        lease(7, 70),
        lease(8, 3600),
        lease(-9, 3600),
        lease(-3, 30),
        lease(-1, 10),
    ];
    assert_eq!(new[&b"lease"[..]], expected.into());
    assert_eq!((report.leases_added, report.leases_guessed), (4, 2));
}

#[test]
fn recorded_ttl_applies_as_long_as_the_lease_has_any_key() {
    let events = [
        put(b"a", 6, 5, None),
        put(b"b", 7, 5, Some(10)),
        delete(b"b", 8),
        // Lease 6 may have been revoked and granted again with another TTL.
        put(b"c", 9, 6, Some(20)),
        delete(b"c", 10),
        put(b"d", 11, 6, None),
    ];

    let (new, report) = replay(&base(), plan(), &[&events]).unwrap();

    let expected = [lease(5, 10), lease(6, 3600), lease(7, 70), lease(-3, 30)];
    assert_eq!(new[&b"lease"[..]], expected.into());
    assert_eq!((report.leases_added, report.leases_guessed), (2, 1));
}

#[test]
fn revision_bump_marks_earlier_revisions_compacted() {
    let bump = 1000.try_into().ok().map(Bump::By);
    let events = [put(b"a", 6, 0, None), put(b"b", 6, 0, None)];
    let (new, report) = replay(&base(), plan().compacted(bump), &[&events]).unwrap();
    let last = new[&b"key"[..]].last_key_value().unwrap();
    assert_eq!(last, (&row_key(1006, 0, false), &Vec::new()));
    let meta = &new[&b"meta"[..]];
    assert_eq!(meta[&b"scheduledCompactRev"[..]], row_key(1006, 0, false));
    assert_eq!(meta[&b"finishedCompactRev"[..]], row_key(1006, 0, false));
    assert_eq!(new[&b"key"[..]].len(), 3, "the old version of a is omitted");
    assert_eq!((report.revision.get(), report.rows), (1006, 4));
    let mut last = base();
    let meta = last.get_mut(&b"meta"[..]).unwrap();
    meta.insert(
        b"scheduledCompactRev".to_vec(),
        row_key(i64::MAX - 999, 0, false),
    );
    let error = replay(&last, plan().compacted(bump), &[]).unwrap_err();
    let text = "revision 9223372036854774808 cannot be increased by 1000";
    assert_eq!(error, text);
}

#[test]
fn absolute_bump_must_increase_the_revision() {
    let to = |revision| Plan {
        bump: Revision::new(revision).map(Bump::To),
        ..plan()
    };
    let (_, report) = replay(&base(), to(1 << 40), &[]).unwrap();
    assert_eq!(report.revision.get(), 1 << 40);
    let error = replay(&base(), to(5), &[]).unwrap_err();
    assert_eq!(error, "revision 5 cannot be increased to 5");
}

#[test]
fn base_unusable_by_etcd_is_rejected() {
    let error = |bucket: &str, key: &[u8], value: &[u8]| {
        let mut bad = base();
        let rows = bad.get_mut(bucket.as_bytes()).unwrap();
        rows.insert(key.to_vec(), value.to_vec());
        replay(&bad, plan(), &[]).unwrap_err()
    };
    assert_eq!(
        error("key", b"x", b""),
        "bucket `key` has a row with an invalid revision: 78"
    );
    assert_eq!(
        error("key", &row_key(6, 0, false), b"\x0a\x09"),
        "cannot decode row 00000000000000065f0000000000000000 of bucket `key`: \
         truncated in field 1"
    );
    assert_eq!(
        error("lease", b"x", b"\x08"),
        "cannot decode row 78 of bucket `lease`: truncated in field 1"
    );
    assert_eq!(
        error("alarm", b"\x08", b""),
        "cannot decode row 08 of bucket `alarm`: truncated in field 1"
    );
    let mut other = base();
    other.remove(&b"key"[..]);
    let other = replay(&other, plan(), &[]);
    assert!(other.unwrap_err().starts_with("not an etcd database"));
    let mut writer = Writer::new(PageSize::DEFAULT);
    let damaged = Replay::begin([0_u8; 9000].as_slice(), plan(), None, &mut writer);
    assert_eq!(damaged.err(), Some(CopyError::Damage(BoltDamage::NoMeta)));
}

#[test]
fn empty_cluster_is_a_valid_base() {
    let empty = Buckets::from([(b"key".to_vec(), BTreeMap::new())]);
    let events = [put(b"a", 2, 0, None)];
    let (new, report) = replay(&empty, plan(), &[&events]).unwrap();
    assert_eq!((report.base.get(), report.revision.get()), (1, 2));
    let names: BTreeSet<_> = new.keys().map(Vec::as_slice).collect();
    assert_eq!(names, BTreeSet::from(bucket::ALL));
}

/// Generates the number of changes in each revision.
fn any_history() -> impl Strategy<Value = Vec<usize>> {
    prop::collection::vec(1..4_usize, 1..30)
}

proptest! {
    #[test]
    fn compaction_keeps_the_live_keys_and_the_last_deletion(
        changes in prop::collection::vec((any::<bool>(), b'a'..b'k'), 1..100),
        of_base in any::<prop::sample::Index>(),
    ) {
        let mut last = BTreeMap::from([(b'a', (5, false))]);
        let events: Vec<Event<'_>> = (6..).zip(&changes).map(|(at, (deletes, key))| {
            last.insert(*key, (at, *deletes));
            let key = std::slice::from_ref(key);
            if *deletes { delete(key, at) } else { put(key, at, 0, None) }
        }).collect();
        let (earlier, later) = events.split_at(of_base.index(events.len() + 1));
        let (older, _) = replay(&base(), plan(), &[earlier]).unwrap();
        let (new, report) = replay(&older, plan().compacted(None), &[later]).unwrap();
        let kept = last.into_values().filter(|(at, deletes)| !deletes || *at == report.revision.get());
        let expected: BTreeSet<_> = kept.map(|(at, deletes)| row_key(at, 0, deletes)).collect();
        prop_assert_eq!(new[&b"key"[..]].keys().cloned().collect::<BTreeSet<_>>(), expected);
        prop_assert_eq!(replay(&new, plan().compacted(None), &[]).unwrap().0, new);
    }

    /// Every split of a history into a base and possibly overlapping deltas yields the same database.
    #[test]
    fn result_is_independent_of_snapshot_boundaries(
        history in any_history(),
        cuts in prop::collection::vec((any::<prop::sample::Index>(), 0..4_usize), 0..6),
        of_base in any::<prop::sample::Index>(),
    ) {
        let events: Vec<Vec<Event<'_>>> = (6..).zip(&history).map(|(at, count)| {
            let change = |number| match number % 3 {
                0 => put(b"a", at, 7, None),
                1 => delete(b"b", at),
                _ => put(b"c", at, 0, None),
            };
            (0..*count).map(change).collect()
        }).collect();
        let (whole, _) = replay(&base(), plan(), &[&events.concat()]).unwrap();
        let of_base = of_base.index(events.len() + 1);
        let (older, _) = replay(&base(), plan(), &[&events[..of_base].concat()]).unwrap();
        let mut ends: Vec<_> = cuts.iter().map(|(at, back)| (at.index(events.len()), *back)).collect();
        ends.sort_unstable();
        ends.push((events.len(), 0));
        let mut from = of_base.saturating_sub(2);
        let mut deltas = Vec::new();
        for (end, back) in ends {
            if end > from {
                deltas.push(events[from..end].concat());
                from = end.saturating_sub(back);
            }
        }
        let deltas: Vec<_> = deltas.iter().map(Vec::as_slice).collect();
        let (pieced, report) = replay(&older, plan(), &deltas).unwrap();
        prop_assert_eq!(&pieced[&b"key"[..]], &whole[&b"key"[..]]);
        prop_assert_eq!(report.rows, whole[&b"key"[..]].len() as u64);
        prop_assert_eq!(pieced, whole);
    }
}

#[test]
fn unknown_storage_version_is_refused() {
    let mut base = base();
    base.get_mut(&b"meta"[..])
        .unwrap()
        .insert(b"storageVersion".to_vec(), b"3.8.0".to_vec());
    let why = replay(&base, plan(), &[]).unwrap_err();
    assert!(why.starts_with("the backup is from etcd 3.8"), "{why}");
}
