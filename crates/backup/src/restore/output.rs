//! Writes a bbolt database to a file: the data pages in order, then the two meta pages.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;

use druid_common::files::scratch::{Volume, WritePacer};
use druid_etcd_format::bolt::{PageSize, StreamingWriter};

/// Returns a sink that writes rows to `file`, which must be empty.
pub(super) fn into_file(
    file: &File,
    volume: Volume,
) -> StreamingWriter<impl FnMut(&mut Vec<u8>) -> io::Result<()> + use<'_>> {
    let mut at = 2 * PageSize::DEFAULT.bytes();
    let mut pacer = WritePacer::new(volume);

    StreamingWriter::new(PageSize::DEFAULT, move |pages: &mut Vec<u8>| {
        file.write_all_at(pages, at)?;
        pacer.after_write(file, pages.len())?;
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
    Ok(finish.bytes)
}

#[cfg(test)]
mod tests {
    use druid_etcd_format::bolt::Sink as _;

    use super::*;

    #[test]
    fn writer_waits_for_syncs_only_beside_etcd() {
        // This device accepts writes, and fails every sync.
        let file = File::options().write(true).open("/dev/null").unwrap();

        for (volume, expects_sync) in [(Volume::Idle, false), (Volume::SharedWithEtcd, true)] {
            let mut sink = into_file(&file, volume);
            sink.bucket(b"key").unwrap();

            let written = (0..6).try_for_each(|key| sink.row(&[key], &vec![0; 1 << 20]));
            assert_eq!(written.is_err(), expects_sync, "{volume:?}");
        }
    }
}
