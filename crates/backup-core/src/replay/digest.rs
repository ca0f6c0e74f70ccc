//! Identifies the result of a replay, for members that are restored separately.

use std::convert::Infallible;

use druid_etcd_format::bolt::{self, ReadAt, WalkError};
use druid_util::sha256::Sha256;

use crate::origin;

/// Returns a digest of everything that the members of a restored cluster must share: the keys with their revisions, the leases,
/// the users and the compaction. The origin is left out, because it also describes the store at the time of the restore.
pub fn restored_digest<S: ReadAt>(source: S) -> Result<[u8; 32], WalkError<S::Error, Infallible>> {
    let mut digest = Sha256::new();
    bolt::walk(source, |row| {
        if row.bucket != origin::BUCKET {
            for field in [row.bucket, row.key, row.value] {
                digest.update((field.len() as u64).to_le_bytes());
                digest.update(field);
            }
        }
        Ok(())
    })?;
    Ok(digest.finalize())
}
