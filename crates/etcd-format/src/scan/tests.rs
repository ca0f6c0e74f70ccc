//! The verdicts for single corrupt rows. The tests in `restore::tests::corruption` of `druid-backup` check such verdicts against etcd.

use std::collections::BTreeMap;

use druid_upgrade::etcd::version::{MINORS, Minor};

use super::RestoreImpact::{Impossible, Incomplete, Unaffected};
use super::*;
use crate::bolt::{PageSize, Sink as _, Writer};
use crate::mvcc::{KeyValue, RowKey};

const FROM_ETCD: [&[u8]; 2] = [
    include_bytes!("../../tests/data/etcd-3.4.34.db"),
    include_bytes!("../../tests/data/etcd-3.5.27.db"),
];

/// The rows of a database, by bucket.
#[derive(Clone, Default)]
struct Content(BTreeMap<Vec<u8>, BTreeMap<Vec<u8>, Vec<u8>>>);

impl Content {
    fn with_revisions(revisions: impl IntoIterator<Item = i64>) -> Self {
        let mut content = Self::default();
        content.0.entry(b"key".to_vec()).or_default();
        revisions.into_iter().fold(content, |content, main| {
            content.row("key", &revision(main), &put(main))
        })
    }

    fn row(mut self, bucket: &str, key: &[u8], value: &[u8]) -> Self {
        self.0
            .entry(bucket.into())
            .or_default()
            .insert(key.to_vec(), value.to_vec());
        self
    }

    fn file(&self) -> Vec<u8> {
        let mut writer = Writer::new(PageSize::DEFAULT);
        for (bucket, rows) in &self.0 {
            writer.bucket(bucket).unwrap();
            for (key, value) in rows {
                writer.row(key, value).unwrap();
            }
        }
        [writer.finish().metas, std::mem::take(writer.out())].concat()
    }

    fn scan(&self) -> Scan {
        scan(self.file().as_slice()).unwrap()
    }
}

fn revision(main: i64) -> Vec<u8> {
    [&main.to_be_bytes()[..], b"_", &[0; 8]].concat()
}

fn put(main: i64) -> Vec<u8> {
    let change = KeyValue {
        key: b"key",
        create_revision: 2,
        mod_revision: main,
        version: main - 1,
        value: &[7; 300],
        lease: 0,
    };
    let mut record = Vec::new();
    change.encode(&mut record);
    record
}

/// Returns the only finding: its message, its impact, and the minor versions of etcd 3 that fail on it.
fn verdict(scanned: &Scan) -> (String, RestoreImpact, Vec<u16>) {
    let findings: Vec<&Finding> = scanned.findings.iter().collect();
    let [finding] = findings.as_slice() else {
        panic!("{findings:?}");
    };

    let failing = MINORS
        .iter()
        .filter(|minor| finding.prevents_start(Some(**minor)));
    (
        finding.to_string(),
        finding.restore,
        failing.map(|it| it.minor).collect(),
    )
}

#[test]
fn databases_of_etcd_have_no_findings() {
    for file in FROM_ETCD {
        let whole = scan(file).unwrap();

        assert_eq!(whole.findings, Findings::default());
        assert!(whole.database.revision.get() > 1 && whole.database.applied > 1);
        assert_eq!(scan_summary(file).unwrap().database, whole.database);
    }
}

#[test]
fn revision_is_the_maximum_of_the_rows_and_both_compaction_markers() {
    let content = Content::with_revisions([5, 7])
        .row("meta", b"finishedCompactRev", &revision(6))
        .row("meta", b"storageVersion", b"3.6.0")
        .row("meta", b"consistent_index", &258_u64.to_be_bytes())
        .row("meta", b"term", &3_u64.to_be_bytes())
        .row("cluster", b"clusterVersion", b"3.5.0");
    assert_eq!(content.scan().database.revision.get(), 7);

    let expected = Database {
        revision: Revision::new(9).unwrap(),
        applied: 258,
        term: 3,
        storage_version: Some(Minor::new(3, 6)),
        cluster_version: Some(Minor::new(3, 5)),
    };
    let content = content.row("meta", b"scheduledCompactRev", &revision(9));
    assert_eq!(content.scan().database, expected);

    // Compacting a store that was never written leaves a marker with revision 0.
    let fresh = Content::with_revisions([]).row("meta", b"finishedCompactRev", &revision(0));
    assert!(fresh.scan().database.is_fresh() && fresh.scan().findings.is_empty());
}

#[test]
fn gap_counts_only_above_both_compaction_markers() {
    for (finished, scheduled, expected) in [
        (0, 0, "revision 2 is missing; revisions 5 to 7 are missing"),
        (3, 3, "revisions 5 to 7 are missing"),
        (3, 6, "revision 7 is missing"),
        (3, 7, ""),
        (7, 3, ""),
    ] {
        let findings = Content::with_revisions([3, 4, 8, 9])
            .row("meta", b"finishedCompactRev", &revision(finished))
            .row("meta", b"scheduledCompactRev", &revision(scheduled))
            .scan()
            .findings;

        let text = findings.to_string();
        let (gaps, migration) = text.split_once("; only if ").unwrap_or((&text, ""));
        assert_eq!(gaps, expected);
        assert_eq!(migration.contains("etcdctl migrate"), finished == 0);
        assert_eq!(
            findings.missing_revision().map(Revision::get),
            (!expected.is_empty()).then_some(7)
        );
        assert_eq!(findings.preventing_restore(), None);
        assert!(
            MINORS
                .iter()
                .all(|minor| findings.preventing_start(Some(*minor)).is_none())
        );
    }
}

#[test]
fn revision_bump_and_transaction_are_no_findings() {
    let second_change = RowKey::new(Revision::new(3).unwrap(), 5, true).bytes();
    let bumped = Content::with_revisions([2, 3, 1001])
        .row("key", second_change.as_ref(), b"\x0a\x01k")
        .row("key", &revision(1000), b"");
    assert_eq!(bumped.scan().findings, Findings::default());

    let by_one = Content::with_revisions([2]).row("key", &revision(3), b"");
    let marked = by_one
        .clone()
        .row("meta", b"scheduledCompactRev", &revision(3));
    assert_eq!(marked.scan().findings, Findings::default());
    assert_eq!(verdict(&by_one.scan()).1, Incomplete);
}

#[test]
fn corrupt_row_names_the_versions_that_fail_on_it() {
    /// The bucket, the key, the value, and the verdict.
    type Case<'a> = (&'a str, &'a [u8], &'a [u8], RestoreImpact, &'a [u16]);
    const ALL: &[u16] = &[4, 5, 6, 7];
    let lease = 5_i64.to_be_bytes();
    let other_separator = [&3_i64.to_be_bytes()[..], b"^", &[0; 8]].concat();

    let cases: [Case<'_>; 20] = [
        ("key", &revision(3), b"\x0b\x01k", Impossible, ALL),
        ("key", &revision(3), b"\x08\x01", Impossible, &[4, 5, 6]),
        ("key", &revision(3), &put(4), Incomplete, &[]),
        ("key", &other_separator, &put(3), Impossible, &[6, 7]),
        ("key", &revision(3)[..16], &put(3), Impossible, ALL),
        ("key", &revision(-1), &put(3), Impossible, &[]),
        ("lease", &lease, b"\x08", Impossible, ALL),
        ("lease", &lease, b"\x08\x04", Incomplete, &[]),
        ("alarm", b"\x08", b"", Impossible, ALL),
        ("auth", b"authRevision", b"short", Incomplete, ALL),
        ("auth", b"authEnabled", b"\x03", Incomplete, &[]),
        ("authUsers", b"u", b"\x22\x01\x08", Incomplete, ALL),
        ("authRoles", b"unused", b"\x12\x01\x12", Incomplete, &[]),
        ("members", b"1a", b"{\"id\":\"1\"}", Unaffected, &[6, 7]),
        ("members_removed", b"1x", b"removed", Unaffected, &[6, 7]),
        ("cluster", b"clusterVersion", b"3.5,0", Unaffected, &[6, 7]),
        ("cluster", b"downgrade", b"{", Unaffected, &[5, 6, 7]),
        ("meta", b"consistent_index", b"x", Unaffected, ALL),
        ("meta", b"confState", b"x", Unaffected, &[4]),
        ("meta", b"finishedCompactRev", b"x", Incomplete, ALL),
    ];
    for (bucket, key, value, impact, versions) in cases {
        let scanned = Content::with_revisions([2]).row(bucket, key, value).scan();

        let (message, found_impact, found_versions) = verdict(&scanned);
        assert_eq!(
            (found_impact, found_versions.as_slice()),
            (impact, versions),
            "{message}"
        );
    }
}

#[test]
fn record_that_etcd_may_decode_gets_an_attempt_to_start() {
    let excess_bits = b"\x08\xff\xff\xff\xff\xff\xff\xff\xff\xff\x41";
    let huge_field_number = b"\x88\x80\x80\x80\x10\x01";
    let unknown_group = b"\x3b\x3c";

    for record in [&excess_bits[..], huge_field_number, unknown_group] {
        let content = Content::with_revisions([2]).row("lease", &5_i64.to_be_bytes(), record);
        let findings = content.scan().findings;

        let version = Some(Minor::new(3, 5));
        assert_eq!(findings.preventing_start(version), None, "{record:x?}");
        assert!(findings.possibly_preventing_start(version).is_some());
    }
}

#[test]
fn unknown_storage_version_is_corruption_only_in_a_known_cluster() {
    let content = Content::with_revisions([2]).row("meta", b"storageVersion", b"7.6.0");

    let known = content.clone().row("cluster", b"clusterVersion", b"3.6.0");
    assert_eq!(verdict(&known.scan()).1, Impossible);
    let findings = known.scan().findings;
    assert!(
        findings
            .possibly_preventing_start(Some(Minor::new(3, 7)))
            .is_some()
    );

    let future = content.row("cluster", b"clusterVersion", b"7.6.0");
    assert_eq!(future.scan().findings, Findings::default());
}

#[test]
fn malformed_member_may_prevent_the_start_of_3_5_unless_etcd_rewrites_it() {
    let single = Content::with_revisions([2]).row("members", b"1", b"[");
    let several = single.clone().row("members", b"2", b"{}");

    for (content, minor, may_fail) in [
        (&single, 5, false),
        (&several, 4, false),
        (&several, 5, true),
    ] {
        let findings = content.scan().findings;
        assert_eq!(
            findings
                .possibly_preventing_start(Some(Minor::new(3, minor)))
                .is_some(),
            may_fail
        );
    }
}

#[test]
fn corrupt_role_prevents_a_start_if_a_user_has_it() {
    let scanned = Content::with_revisions([2])
        .row("authRoles", b"secret", b"\x12\x01\x12")
        .row("authUsers", b"u", b"\x1a\x06secret")
        .scan();

    let message = "row 1 of bucket `authRoles` cannot be decoded: truncated in field 2";
    assert_eq!(
        verdict(&scanned),
        (message.to_owned(), Incomplete, vec![4, 5, 6, 7])
    );
}

#[test]
fn branch_key_is_a_bound_for_its_child_and_for_the_previous_one() {
    let file = Content::with_revisions((1..60).map(|it| 10 * it))
        .row("meta", b"finishedCompactRev", &revision(590))
        .file();
    let branch = file.chunks(4096).rposition(|page| page[8] == 1).unwrap() * 4096;
    let second = branch + 32;
    let key = second + usize::from(file[second]);
    let first_of_child = RowKey::parse(&file[key..key + 17]).unwrap().main().get();

    for (change, is_bound) in [(0, true), (-9, true), (-10, false), (1, false)] {
        let mut file = file.clone();
        file[key..key + 17].copy_from_slice(&revision(first_of_child + change));
        let scanned = scan(file.as_slice()).unwrap();

        assert_eq!(scanned.rows, 59);
        if is_bound {
            assert_eq!(scanned.findings, Findings::default(), "{change}");
        } else {
            let (_, impact, versions) = verdict(&scanned);
            assert_eq!((impact, versions.len()), (Unaffected, 4), "{change}");
        }
    }
}

#[test]
fn bucket_that_claims_to_extend_past_its_page_hides_no_row() {
    let intact = Content::with_revisions(2..60)
        .row("meta", b"consistent_index", &70_u64.to_be_bytes())
        .file();
    let root_page = usize::from(u16::from_le_bytes([intact[32], intact[33]]));

    // Bucket `key` has its own pages, and bucket `meta` is inline.
    for element in [0, 1] {
        let value_length = root_page * 4096 + 16 + 16 * element + 12;
        let mut file = intact.clone();
        file[value_length + 1] |= 0x20;
        let scanned = scan(file.as_slice()).unwrap();

        assert_eq!((scanned.rows, scanned.database.applied), (58, 70));
        let (_, impact, versions) = verdict(&scanned);
        assert_eq!((impact, versions), (Unaffected, vec![]));
        assert!(scanned.findings.possibly_preventing_start(None).is_some());
    }
}

#[test]
fn only_a_member_that_has_applied_nothing_may_start_without_its_keys() {
    for (applied, failing_versions) in [(0_u64, 0), (70, 4)] {
        let content = Content::default().row("meta", b"consistent_index", &applied.to_be_bytes());

        let (_, impact, versions) = verdict(&content.scan());
        assert_eq!((impact, versions.len()), (Impossible, failing_versions));
    }
}

#[test]
fn many_harmless_findings_hide_no_fatal_one() {
    let findings = Content::with_revisions((1..100).map(|it| 2 * it))
        .row("lease", &[0; 8], b"\x08")
        .scan()
        .findings;

    assert!(findings.iter().count() < 10);
    assert!(findings.preventing_start(None).is_some());
    assert!(
        findings.to_string().ends_with("is missing; and 96 more"),
        "{findings}"
    );
}
