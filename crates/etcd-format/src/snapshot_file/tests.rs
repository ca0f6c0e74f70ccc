//! Tests for `snapshot_file`.

use std::convert::Infallible;

use proptest::prelude::*;

use super::*;
use crate::bolt::Row;
use crate::bolt::{PageSize, Sink as _, Writer, walk};

/// Snapshots from real etcd members: 150 puts, 10 deletions, and a compaction at revision 40 that removed nothing.
const OF_34: &[u8] = include_bytes!("../../tests/data/etcd-3.4.34.db");
const OF_35: &[u8] = include_bytes!("../../tests/data/etcd-3.5.27.db");

fn verify(file: &[u8]) -> Result<SnapshotSummary, SnapshotDamage> {
    super::verify(file).map_err(|error| match error {
        VerifyError::Damage(damage) => damage,
        VerifyError::Read(error) => panic!("it reads past the end: {error}"),
    })
}

/// Returns the value offset and the key length of the last matching row.
fn find(wanted: impl Fn(&Row<'_>) -> bool) -> (usize, usize) {
    let mut found = None;
    walk(Database::of(OF_35), |row| {
        if wanted(&row) {
            found = Some((usize::try_from(row.value_at).unwrap(), row.key.len()));
        }
        Ok::<(), Infallible>(())
    })
    .unwrap();
    found.unwrap()
}

/// Recomputes the digest, as if the database had been corrupt before the snapshot was taken.
fn resealed(mut file: Vec<u8>) -> Vec<u8> {
    file.truncate(file.len() - DIGEST);
    let digest = Sha256::digest(&file);
    file.extend(digest);
    file
}

#[test]
fn snapshots_of_both_versions_are_intact() {
    for file in [OF_34, OF_35] {
        let summary = verify(file).unwrap();
        assert_eq!(summary.revision, 161);
        assert_eq!(summary.total_keys, 150 + 10);
        assert_eq!(summary.sha256, hex(&Sha256::digest(file)));
    }
}

#[test]
fn truncation_is_detected_by_size() {
    for length in [0, 31, 32, 100, OF_35.len() - 1, OF_35.len() - DIGEST] {
        let bytes = length as u64;
        assert_eq!(
            verify(&OF_35[..length]),
            Err(SnapshotDamage::Size { bytes })
        );
    }
    let by_pages = &OF_35[4096..];
    assert!(matches!(
        verify(by_pages),
        Err(SnapshotDamage::Digest { .. })
    ));
}

#[test]
fn structural_corruption_is_detected_despite_valid_digest() {
    let mut file = OF_35.to_vec();
    file[16] ^= 1;
    file[4096 + 16] ^= 1;
    let damage = verify(&resealed(file)).unwrap_err();
    assert_eq!(
        damage.to_string(),
        "its database is corrupt: neither meta page is valid"
    );
}

#[test]
fn compaction_marker_counts_as_a_revision() {
    let (mark, _) = find(|row| row.key == b"finishedCompactRev");
    let mut file = OF_35.to_vec();
    file[mark + 6] = 1;
    assert_eq!(verify(&resealed(file)).unwrap().revision, 256 + 40);
}

#[test]
fn invalid_revision_key_is_reported() {
    let (value_at, key_length) = find(|row| row.bucket == b"key");
    // The key directly precedes the value: 8 bytes, `_`, 8 bytes, `t`.
    let mut file = OF_35.to_vec();
    file[value_at - key_length + 8] = b'-';
    let damage = verify(&resealed(file)).unwrap_err();
    assert_eq!(
        damage.to_string(),
        "its database is corrupt: row 160 of bucket `key` has a key that is not a revision"
    );
}

#[test]
fn streaming_verification_accepts_any_chunk_size() {
    let summary = verify(OF_34).unwrap();
    for piece in [1, 31, 32, 33, 4096, OF_34.len()] {
        let of = |file: &[u8]| {
            let mut trailer = Trailer::new();
            for piece in file.chunks(piece) {
                trailer.feed(piece);
                assert!(trailer.tail.len() <= DIGEST);
            }
            trailer.finish()
        };
        let digested = of(OF_34).unwrap();
        assert_eq!(digested.sha256, summary.sha256);
        assert_eq!(digested.bytes, OF_34.len() as u64);
        assert_eq!(digested.database_bytes, (OF_34.len() - DIGEST) as u64);
        let cut = of(&OF_34[..OF_34.len() - 512]).unwrap_err();
        assert!(matches!(cut, SnapshotDamage::Digest { .. }), "{cut}");
        let cut = of(&OF_34[..OF_34.len() - 1]).unwrap_err();
        assert!(matches!(cut, SnapshotDamage::Size { .. }), "{cut}");
    }
    assert_eq!(
        Trailer::new().finish(),
        Err(SnapshotDamage::Size { bytes: 0 })
    );
}

fn written(buckets: &[&[u8]]) -> Vec<u8> {
    let mut writer = Writer::new(PageSize::DEFAULT);
    for name in buckets {
        writer.bucket(name).unwrap();
    }
    let finish = writer.finish();
    let file = [finish.metas.as_slice(), writer.out(), &[0; DIGEST]].concat();
    resealed(file)
}

#[test]
fn empty_cluster_is_at_the_first_revision() {
    let summary = verify(&written(&[b"key", b"meta"])).unwrap();
    assert_eq!((summary.revision, summary.total_keys), (1, 0));
    let other = verify(&written(&[b"keys"]));
    assert!(
        other
            .unwrap_err()
            .to_string()
            .contains("not an etcd database")
    );
}

#[test]
fn free_pages_are_not_counted_as_in_use() {
    let summary = verify(OF_35).unwrap();
    assert_eq!(summary.bytes, OF_35.len() as u64);
    assert!(summary.bytes_in_use.is_multiple_of(4096) && summary.bytes_in_use > 4 * 4096);
    assert!(summary.bytes_in_use <= summary.bytes - DIGEST as u64);
}

proptest! {
    #[test]
    fn any_changed_byte_is_detected(at in 0..OF_35.len(), flip in 1..=u8::MAX) {
        let mut file = OF_35.to_vec();
        file[at] ^= flip;
        let found = matches!(verify(&file), Err(SnapshotDamage::Digest { .. }));
        prop_assert!(found);
    }

    #[test]
    fn any_truncation_is_detected(length in 0..OF_35.len()) {
        prop_assert!(verify(&OF_35[..length]).is_err());
    }

    #[test]
    fn corruption_with_valid_digest_does_not_panic(
        changes in prop::collection::vec((0..OF_34.len() - DIGEST, any::<u8>()), 1..20),
    ) {
        let mut file = OF_34.to_vec();
        for (at, byte) in changes {
            file[at] = byte;
        }
        let _ = verify(&resealed(file));
    }
}

#[test]
fn meta_pages_bound_the_snapshot_size() {
    let database = include_bytes!("../../tests/data/etcd-3.4.34.db");
    let extent = Extent::of(&database[..database.len().min(Extent::HEAD)]).unwrap();
    assert_eq!(extent.admit(database.len() as u64), Ok(()));
    let far = extent.admit(1 << 30);
    assert!(
        matches!(far, Err(SnapshotDamage::TooLong { .. })),
        "{far:?}"
    );
    assert!(Extent::of(&vec![0; Extent::HEAD]).is_err());
    assert!(Extent::of(b"").is_err());
}
