//! Changes one small bucket of an existing database the way a bbolt transaction does: no page in use is overwritten,
//! and one meta page switches to the new pages. The cost does not depend on the size of the database.

use super::{ReadAt, Reader, Sink as _, WalkError, WriteError, Writer};

/// Two writes, each an offset and its bytes. `pages` must be on stable storage before `meta` is written. Until `meta`
/// is complete, the file is the old database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Commit {
    /// The new pages, after the last page in use.
    pub pages: (u64, Vec<u8>),
    /// The meta page that refers to them.
    pub meta: (u64, Vec<u8>),
}

/// The transaction that keeps only some rows of a bucket.
pub fn retain<S: ReadAt>(
    source: S,
    bucket: &[u8],
    is_kept: impl Fn(&[u8]) -> bool,
) -> Result<Commit, WalkError<S::Error, WriteError>> {
    let mut reader = Reader::open(source)?;
    let mut others = reader.root_rows()?;
    others.remove(bucket);
    let (pages, txid) = reader.end();
    let mut writer = Writer::after(reader.page_size(), pages, others);
    writer.bucket(bucket).map_err(WalkError::Visit)?;
    reader.rows(bucket, |row| {
        if is_kept(row.key) {
            writer.row(row.key, row.value)?;
        }
        Ok(())
    })?;
    let meta = writer.commit(txid.saturating_add(1));
    let offset = pages * reader.page_size() as u64;
    Ok(Commit {
        pages: (offset, std::mem::take(writer.out())),
        meta,
    })
}
