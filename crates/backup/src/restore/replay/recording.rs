//! Records the buckets and rows that a replay passes to its sink, so that a second pass need not compute them again.
//!
//! A recording is optional: it is dropped if it outgrows its limit, or cannot be written.
//!
//! Each entry is a [`Header`], the name of the bucket or the key of the row, and the value. With [`Values::Ignored`], only
//! the length of the value is recorded.

use std::io::{self, BufRead as _, BufReader, Read as _, Seek as _};

use druid_common::files::scratch::Scratch;
use druid_etcd_format::bolt::{DrainError, Sink};

use crate::restore::progress::Observer;
use crate::restore::read::PIECE;
use crate::restore::replay::Values;

#[derive(Clone, Copy)]
struct Header {
    is_bucket: bool,
    key_bytes: u32,
    value_bytes: u32,
}

impl Header {
    const BYTES: usize = 9;

    fn append_to(self, buffer: &mut Vec<u8>) {
        buffer.push(u8::from(self.is_bucket));
        buffer.extend(self.key_bytes.to_le_bytes());
        buffer.extend(self.value_bytes.to_le_bytes());
    }

    fn parse(bytes: [u8; Self::BYTES]) -> Self {
        let [kind, k0, k1, k2, k3, v0, v1, v2, v3] = bytes;
        Self {
            is_bucket: kind != 0,
            key_bytes: u32::from_le_bytes([k0, k1, k2, k3]),
            value_bytes: u32::from_le_bytes([v0, v1, v2, v3]),
        }
    }
}

/// A recording that is being written.
pub(super) struct RecordingFile {
    recording: Recording,
    max_bytes: u64,
    buffer: Vec<u8>,
}

impl RecordingFile {
    pub(super) fn new(scratch: Scratch, max_bytes: u64, values: Values) -> Self {
        Self {
            recording: Recording {
                scratch,
                bytes: 0,
                values,
            },
            max_bytes,
            buffer: Vec::new(),
        }
    }

    fn append(&mut self, is_bucket: bool, key: &[u8], value: &[u8]) -> io::Result<()> {
        let header = Header {
            is_bucket,
            key_bytes: u32::try_from(key.len()).map_err(io::Error::other)?,
            value_bytes: u32::try_from(value.len()).map_err(io::Error::other)?,
        };
        header.append_to(&mut self.buffer);
        self.buffer.extend_from_slice(key);
        if self.recording.values == Values::Required {
            self.buffer.extend_from_slice(value);
        }

        if self.buffer.len() >= PIECE {
            self.flush()?;
        }
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.recording.bytes += self.buffer.len() as u64;
        if self.recording.bytes > self.max_bytes {
            return Err(io::ErrorKind::FileTooLarge.into());
        }

        self.recording.scratch.append(&self.buffer)?;
        self.buffer.clear();
        Ok(())
    }
}

/// Passes everything to another sink, and records it.
pub(super) struct Recorder<'a, K> {
    inner: &'a mut K,
    /// `None` once the recording is dropped.
    file: Option<RecordingFile>,
}

impl<'a, K> Recorder<'a, K> {
    pub(super) fn new(inner: &'a mut K, file: RecordingFile) -> Self {
        Self {
            inner,
            file: Some(file),
        }
    }

    /// Returns `None` unless the recording is complete.
    pub(super) fn finish(self) -> Option<Recording> {
        let mut file = self.file?;
        file.flush().ok()?;
        Some(file.recording)
    }

    fn record(&mut self, is_bucket: bool, key: &[u8], value: &[u8]) {
        if let Some(file) = &mut self.file
            && file.append(is_bucket, key, value).is_err()
        {
            self.file = None;
        }
    }
}

impl<K: Sink> Sink for Recorder<'_, K> {
    type Error = K::Error;

    fn bucket(&mut self, name: &[u8]) -> Result<(), K::Error> {
        self.record(true, name, &[]);
        self.inner.bucket(name)
    }

    fn row(&mut self, key: &[u8], value: &[u8]) -> Result<(), K::Error> {
        self.record(false, key, value);
        self.inner.row(key, value)
    }
}

pub(super) struct Recording {
    scratch: Scratch,
    bytes: u64,
    values: Values,
}

impl Recording {
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Repeats the recorded calls. The replay has numbered the rows itself, so a rejected row is no fault of a snapshot.
    pub(super) fn play(
        self,
        sink: &mut impl Sink<Error = DrainError<io::Error>>,
        progress: &dyn Observer,
    ) -> io::Result<()> {
        let mut reader = BufReader::with_capacity(PIECE, self.scratch.file());
        reader.rewind()?;
        let mut key = Vec::new();
        let mut value = Vec::new();

        while !reader.fill_buf()?.is_empty() {
            let mut header = [0; Header::BYTES];
            reader.read_exact(&mut header)?;
            let header = Header::parse(header);

            key.resize(header.key_bytes as usize, 0);
            value.resize(header.value_bytes as usize, 0);
            let recorded_value = match self.values {
                Values::Required => value.as_mut_slice(),
                Values::Ignored => &mut [],
            };
            reader.read_exact(&mut key)?;
            reader.read_exact(recorded_value)?;
            progress.advance((Header::BYTES + key.len() + recorded_value.len()) as u64)?;

            let passed = if header.is_bucket {
                sink.bucket(&key)
            } else {
                sink.row(&key, &value)
            };
            passed.map_err(|error| match error {
                DrainError::Drain(error) => error,
                DrainError::Row(error) => io::Error::other(error),
            })?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use druid_common::files::scratch::Volume;

    use super::*;
    use crate::restore::progress::Unobserved;

    /// The key and the value of each call. A bucket has no value.
    #[derive(Debug, Default, PartialEq)]
    struct Calls(Vec<(Vec<u8>, Option<Vec<u8>>)>);

    impl Sink for Calls {
        type Error = DrainError<io::Error>;

        fn bucket(&mut self, name: &[u8]) -> Result<(), Self::Error> {
            self.0.push((name.to_vec(), None));
            Ok(())
        }

        fn row(&mut self, key: &[u8], value: &[u8]) -> Result<(), Self::Error> {
            self.0.push((key.to_vec(), Some(value.to_vec())));
            Ok(())
        }
    }

    fn record(byte: u8, max_bytes: u64, values: Values) -> (Calls, Option<Recording>) {
        let scratch = Scratch::new(&std::env::temp_dir(), Volume::Idle).unwrap();
        let mut calls = Calls::default();
        let mut recorder =
            Recorder::new(&mut calls, RecordingFile::new(scratch, max_bytes, values));

        recorder.row(b"long", &vec![byte; 2 * PIECE]).unwrap();
        recorder.row(b"empty", &[]).unwrap();
        recorder.bucket(b"meta").unwrap();
        recorder.row(b"short", &[byte]).unwrap();

        let recording = recorder.finish();
        (calls, recording)
    }

    fn played(recording: Recording) -> Calls {
        let mut calls = Calls::default();
        recording.play(&mut calls, &Unobserved).unwrap();
        calls
    }

    #[test]
    fn recording_repeats_every_call() {
        let (calls, recording) = record(7, u64::MAX, Values::Required);
        assert_eq!(played(recording.unwrap()), calls);
    }

    #[test]
    fn ignored_values_take_no_space_and_keep_their_length() {
        let (_, recording) = record(7, 100, Values::Ignored);
        let (zeros, _) = record(0, 0, Values::Required);
        assert_eq!(played(recording.unwrap()), zeros);
    }

    #[test]
    fn recording_above_its_limit_is_dropped_and_the_rows_still_pass() {
        for max_bytes in [0, 2 * PIECE as u64 + 20] {
            let (calls, recording) = record(7, max_bytes, Values::Required);
            assert_eq!(calls.0.len(), 4);
            assert!(recording.is_none(), "{max_bytes}");
        }
    }
}
