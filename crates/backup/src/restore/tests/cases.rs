//! Stores that etcd-backup-restore cannot restore correctly, and restores that must be refused.

use super::*;

const BASE: &str = "Full-00000000-00000010-100.gz";

fn lease(id: i64, ttl: i64) -> Lease {
    Lease {
        id,
        ttl,
        remaining_ttl: 0,
    }
}

/// Restores and asserts that the history is complete.
fn has_all(fixture: &Fixture, history: &History) -> RestoredDatabase {
    let restored = fixture.restore().map_err(|it| it.to_string()).unwrap();
    assert_eq!(restored.revision(), history.last());
    assert_eq!(restored.rows(bucket::KEY), history.rows(history.last()));
    restored
}

#[test]
fn deltas_that_overlap_are_restored() {
    let (fixture, history) = (Fixture::new(), History::puts(40));
    fixture
        .put(BASE, &gz(&history.full(10, &[])))
        .put("Incr-00000011-00000020-110.gz", &gz(&history.delta(11, 20)))
        .put("Incr-00000011-00000030-111.gz", &gz(&history.delta(11, 30)))
        .put("Incr-00000021-00000040-120.gz", &gz(&history.delta(21, 40)));
    has_all(&fixture, &history);
}

#[test]
fn a_base_that_is_newer_than_its_name_is_restored() {
    let (fixture, history) = (Fixture::new(), History::puts(40));
    fixture
        .put(BASE, &gz(&history.full(35, &[])))
        .put("Incr-00000011-00000020-110.gz", &gz(&history.delta(11, 20)))
        .put("Incr-00000021-00000032-120.gz", &gz(&history.delta(21, 32)))
        .put("Incr-00000033-00000040-130.gz", &gz(&history.delta(33, 40)));
    has_all(&fixture, &history);
    // The base is newer than all deltas, and the gap is below its revision.
    let fixture = Fixture::new();
    fixture
        .put(BASE, &gz(&history.full(40, &[])))
        .put("Incr-00000021-00000032-120.gz", &gz(&history.delta(21, 32)));
    has_all(&fixture, &history);
}

#[test]
fn leases_are_kept_and_new_leases_get_a_record() {
    let (fixture, mut history) = (Fixture::new(), History::puts(9));
    history.0.push(leased("old", 7, None));
    history.0.push(leased("told", 8, Some(77)));
    history.0.push(leased("untold", 9, None));
    history.0.push(leased("again", 7, Some(1)));
    // If a running etcd replayed the deltas, this lease would expire and its keys would be deleted.
    fixture
        .put(BASE, &gz(&history.full(10, &[lease(7, 1)])))
        .put("Incr-00000011-00000013-110.gz", &gz(&history.delta(11, 13)));
    let restored = has_all(&fixture, &history);
    let leases = restored.rows(bucket::LEASE);
    let found: Vec<(i64, i64)> = leases
        .values()
        .map(|it| Lease::decode(it).unwrap())
        .map(|it| (it.id, it.ttl))
        .collect();
    assert_eq!(
        found,
        [(7, 1), (8, 77), (9, Plan::UNKNOWN_TTL.get().into())]
    );
    assert_eq!(restored.replayed.report.leases_added, 2);
}

#[test]
fn gap_is_refused_with_the_missing_revisions() {
    let (fixture, history) = (Fixture::new(), History::puts(40));
    fixture
        .put(BASE, &gz(&history.full(10, &[])))
        .put("Incr-00000011-00000020-110.gz", &gz(&history.delta(11, 20)))
        .put("Incr-00000031-00000040-130.gz", &gz(&history.delta(31, 40)));
    let refused = fixture.refused();
    assert!(
        refused.contains("21 to 30") && refused.contains("--accept-loss"),
        "{refused}"
    );
    let restored = fixture
        .restore_with(Loss::Accepted, BaseChoice::Newest)
        .unwrap();
    assert_eq!(restored.revision(), 20);
    assert!(restored.replayed.lost.is_some());
    assert_eq!(restored.rows(bucket::KEY), history.rows(20));
}

#[test]
fn deltas_without_a_base_are_refused() {
    let (fixture, history) = (Fixture::new(), History::puts(20));
    fixture.put("Incr-00000011-00000020-110.gz", &gz(&history.delta(11, 20)));
    let refused = fixture.refused();
    assert!(refused.contains("no full snapshot"), "{refused}");
    let lossy = fixture.restore_with(Loss::Accepted, BaseChoice::Newest);
    assert!(lossy.is_err());
    assert!(Fixture::new().restore().is_err());
}

#[test]
fn one_revision_may_have_many_changes_and_many_bytes() {
    let (fixture, mut history) = (Fixture::new(), History::puts(10));
    let keys = || (0..20_000).map(|n| format!("many/{n:05}").into_bytes());
    history.0.push(
        keys()
            .map(|key| Operation::Put(key, b"v".to_vec(), 0, None))
            .collect(),
    );
    history.0.push(keys().map(Operation::Delete).collect());
    let large = (0..9).map(|n| Operation::Put(vec![b'L', n], vec![n; 300 << 10], 0, None));
    history.0.push(large.collect());
    fixture
        .put(BASE, &gz(&history.full(10, &[])))
        .put("Incr-00000011-00000013-110.gz", &gz(&history.delta(11, 13)));
    let restored = has_all(&fixture, &history);
    assert_eq!(restored.replayed.report.events, 40_009);
}

#[test]
fn truncated_or_empty_newest_delta_requires_accept_loss() {
    let history = History::puts(30);
    let newest = gz(&history.delta(21, 30));
    for cut in [0, 1, newest.len() / 2, newest.len() - 1] {
        let fixture = Fixture::new();
        fixture
            .put(BASE, &gz(&history.full(10, &[])))
            .put("Incr-00000011-00000020-110.gz", &gz(&history.delta(11, 20)))
            .put("Incr-00000021-00000030-120.gz", &newest[..cut]);
        let refused = fixture.refused();
        let named = refused.contains("Incr-00000021-00000030-120.gz");
        assert!(named && refused.contains("--accept-loss"), "{refused}");
        let restored = fixture
            .restore_with(Loss::Accepted, BaseChoice::Newest)
            .unwrap();
        assert_eq!(restored.revision(), 20);
        assert_eq!(restored.rows(bucket::KEY), history.rows(20));
    }
}

#[test]
fn corrupt_base_falls_back_to_an_older_chain() {
    let (fixture, history) = (Fixture::new(), History::puts(40));
    let newest = gz(&history.full(30, &[]));
    fixture
        .put(BASE, &gz(&history.full(10, &[])))
        .put("Incr-00000011-00000030-110.gz", &gz(&history.delta(11, 30)))
        .put("Full-00000000-00000030-120.gz", &newest[..newest.len() / 2])
        .put("Incr-00000031-00000040-130.gz", &gz(&history.delta(31, 40)));
    let restored = has_all(&fixture, &history);
    let corrupt: Vec<_> = restored
        .replayed
        .corrupt
        .keys()
        .map(|it| it.name.to_string())
        .collect();
    assert_eq!(corrupt, ["Full-00000000-00000030-120.gz"]);
    fixture.put("Full-00000000-00000030-120.gz", b"");
    has_all(&fixture, &history);
}

#[test]
fn all_codecs_final_snapshots_and_chunks_are_handled() {
    let (fixture, history) = (Fixture::new(), History::puts(40));
    let zlib = packed(Packing::Zlib, &history.delta(11, 20));
    let mut lzw = weezl::encode::Encoder::new(weezl::BitOrder::Lsb, 8);
    let lzw = lzw.encode(&history.delta(21, 30)).unwrap();
    fixture
        .put("Full-00000000-00000010-100", &history.full(10, &[]))
        .put("Incr-00000011-00000020-110.zlib", &zlib)
        .put("Incr-00000021-00000030-120.Z", &lzw)
        .put("Incr-00000031-00000035-130", &history.delta(31, 35))
        .put(
            "Incr-00000036-00000040-140.gz.final",
            &gz(&history.delta(36, 40)),
        );
    let chunks = fixture.path("Full-00000000-00000090-900.gz");
    fs::create_dir_all(&chunks).unwrap();
    fs::write(chunks.join("0000000001"), b"a part").unwrap();
    has_all(&fixture, &history);
    fixture.put(
        BASE,
        b"not gzip, and of the same revision as the base that is whole",
    );
    let known = fixture.survey();
    assert_eq!(known.damaged.len(), 1, "{:?}", known.damaged);
    has_all(&fixture, &history);
}

#[test]
fn names_support_revisions_of_more_than_eight_digits() {
    let fixture = Fixture::new();
    let at = 123_456_789_i64;
    let row = RowKey::new(revision(at), 0, false)
        .bytes()
        .as_ref()
        .to_vec();
    let mut record = Vec::new();
    KeyValue {
        key: b"k",
        create_revision: at,
        mod_revision: at,
        version: 1,
        value: b"v",
        lease: 0,
    }
    .encode(&mut record);
    let mut writer = Writer::new(PageSize::DEFAULT);
    writer.bucket(bucket::KEY).unwrap();
    writer.row(&row, &record).unwrap();
    writer.bucket(bucket::META).unwrap();
    let finish = writer.finish();
    let mut full = finish.metas;
    full.append(writer.out());
    let digest = Sha256::digest(&full);
    full.extend_from_slice(&digest);
    let (mut encoder, mut delta) = (Encoder::new(), Vec::new());
    let event = Event {
        key: b"k",
        revision: revision(at + 1),
        change: Change::Delete,
        time: Timestamp::UNIX_EPOCH,
        is_late: false,
    };
    encoder.push(&event, &mut delta).unwrap();
    encoder.finish(&mut delta).unwrap();
    // In lexical order, this old snapshot would be the newest.
    let old = History::puts(99);
    fixture
        .put("Full-00000000-00000099-50.gz", &gz(&old.full(99, &[])))
        .put("Full-00000000-123456789-100.gz", &gz(&full))
        .put("Incr-123456790-123456790-110.gz", &gz(&delta));
    assert_eq!(fixture.restore().unwrap().revision(), at + 1);
}

#[test]
fn prefix_ending_in_v1_is_separate_from_its_sibling() {
    let (fixture, history) = (Fixture::at("main/v1"), History::puts(20));
    fixture
        .put(BASE, &gz(&history.full(10, &[])))
        .put("Incr-00000011-00000020-110.gz", &gz(&history.delta(11, 20)));
    let sibling = fixture.root.path().join("store/main/v1-other/v2");
    fs::create_dir_all(&sibling).unwrap();
    fs::write(sibling.join("Full-00000000-00000900-900.gz"), b"x").unwrap();
    has_all(&fixture, &history);
}

#[test]
fn two_histories_are_refused_and_one_can_be_chosen() {
    let (fixture, history) = (Fixture::new(), History::puts(40));
    fixture
        .put("Full-00000000-00000040-100.gz", &gz(&history.full(40, &[])))
        .put(
            "Full-00000000-00000010-9999.gz",
            &gz(&History::diverged(8, 10).full(10, &[])),
        );
    let refused = fixture.refused();
    assert!(
        refused.contains("two histories") || refused.contains("--base"),
        "{refused}"
    );
    let chosen = BaseChoice::Named("Full-00000000-00000010-9999.gz".to_owned());
    let restored = fixture.restore_with(Loss::Refused, chosen).unwrap();
    assert_eq!(restored.revision(), 10);
}

#[test]
fn content_that_contradicts_the_name_is_corrupt() {
    let (fixture, history) = (Fixture::new(), History::puts(40));
    fixture
        .put(BASE, &gz(&history.full(10, &[])))
        .put("Incr-00000011-00000030-110.gz", &gz(&history.delta(11, 20)));
    let refused = fixture.refused();
    assert!(refused.contains("contains 11 to 20"), "{refused}");
    let fixture = Fixture::new();
    fixture.put("Full-00000000-00000030-110.gz", &gz(&history.full(20, &[])));
    let refused = fixture.refused();
    assert!(refused.contains("reaches only 20"), "{refused}");
}

#[test]
fn decompression_bomb_is_refused_early() {
    let (fixture, history) = (Fixture::new(), History::puts(10));
    let mut packer = Packer::new(Packing::Gzip, 0, Vec::new()).unwrap();
    for _ in 0..1024 {
        packer.write_all(&vec![0; 1 << 20]).unwrap();
    }
    fixture.put(BASE, &packer.finish().unwrap());
    let refused = fixture.refused();
    assert!(
        refused.contains(BASE) && refused.contains("meta"),
        "{refused}"
    );
    // The bomb is also rejected when it follows a valid database.
    let mut packer = Packer::new(Packing::Gzip, 0, Vec::new()).unwrap();
    packer.write_all(&history.full(10, &[])).unwrap();
    for _ in 0..256 {
        packer.write_all(&vec![0; 1 << 20]).unwrap();
    }
    fixture.put(BASE, &packer.finish().unwrap());
    let refused = fixture.refused();
    assert!(
        refused.contains(BASE) && refused.contains("longer"),
        "{refused}"
    );
}
