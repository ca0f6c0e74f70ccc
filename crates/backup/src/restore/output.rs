//! Writes a bbolt database to a file: the data pages in order, then the two meta pages.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;

use druid_etcd_format::bolt::{StreamingWriter, Writer};

/// Returns a sink that writes the pages of `writer` to `file`.
pub(super) fn into_file(
    writer: Writer,
    file: &File,
) -> StreamingWriter<impl FnMut(&mut Vec<u8>) -> io::Result<()> + use<'_>> {
    let mut at = writer.offset();
    StreamingWriter::new(writer, move |pages: &mut Vec<u8>| {
        file.write_all_at(pages, at)?;
        at += pages.len() as u64;
        pages.clear();
        Ok(())
    })
}

/// Writes the meta pages after the last row, and returns the size of the database.
pub(super) fn close<F>(sink: StreamingWriter<F>, file: &File) -> io::Result<u64>
where
    F: FnMut(&mut Vec<u8>) -> io::Result<()>,
{
    let finish = sink.finish()?;
    file.write_all_at(&finish.metas, 0)?;

    // A copy of a member's database can have preallocated space after its last page.
    file.set_len(finish.bytes)?;
    Ok(finish.bytes)
}
