//! A temporary directory with a backup store, and helpers to run `druid` on it.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use druid_backup_core::delta::{Change, Encoder, Event};
use druid_etcd_format::Revision;
use druid_etcd_format::bolt::{PageSize, Sink as _, Writer};
use druid_etcd_format::mvcc::{KeyValue, RowKey, bucket};
use flate2::Compression;
use flate2::write::GzEncoder;
use jiff::Timestamp;
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};
use sha2::{Digest as _, Sha256};
use tempfile::TempDir;

pub const FULL: &str = "Full-00000000-00000101-1795355041.gz";
pub const DELTA: &str = "Incr-00000102-00000102-1795355046.gz";

pub fn druid(args: &[&str]) -> Command {
    let mut command = Command::new(crate::druid_binary());
    command.args(args).stdin(Stdio::null());
    command
}

pub fn run(args: &[&str]) -> Output {
    druid(args).output().unwrap()
}

pub fn stdout(output: &Output) -> String {
    String::from_utf8(output.stdout.clone()).unwrap()
}

pub fn stderr(output: &Output) -> String {
    String::from_utf8(output.stderr.clone()).unwrap()
}

pub fn json(output: &Output) -> serde_json::Value {
    serde_json::from_slice(&output.stdout).unwrap_or_else(|error| panic!("{error}: {output:?}"))
}

/// Asserts exit code 0.
pub fn succeed(command: &mut Command) -> Output {
    let output = command.output().unwrap();
    assert_eq!(output.status.code(), Some(0), "{output:?}");
    output
}

/// Asserts exit code 1 and a one-line error that contains `expected`.
pub fn refused(command: &mut Command, expected: &str) {
    let output = command.output().unwrap();
    let text = stderr(&output);
    assert_eq!(output.status.code(), Some(1), "{command:?}: {output:?}");
    assert!(text.contains(expected), "{command:?}: {text}");
    assert_eq!(text.trim_end().lines().count(), 1, "{text}");
    assert!(
        !text.contains("Custom {") && !text.contains("Os {"),
        "{text}"
    );
}

/// Asserts exit code 64.
pub fn misused(args: &[&str]) {
    assert_eq!(run(args).status.code(), Some(64), "{args:?}");
}

/// Returns the report of `druid verify` for an intact backup store.
pub fn verified(store: &Path) -> serde_json::Value {
    let store = store.to_str().unwrap();
    json(&succeed(&mut druid(&["verify", store, "--output=json"])))
}

/// A temporary directory for a backup store and a data directory.
pub struct Workdir(TempDir);

impl Workdir {
    pub fn new() -> Self {
        let workdir = Self(tempfile::tempdir().unwrap());
        fs::create_dir_all(workdir.path("store/v2")).unwrap();
        fs::create_dir_all(workdir.path("volume")).unwrap();
        workdir
    }

    /// With a store that etcd-backup-restore wrote.
    pub fn genuine() -> Self {
        let workdir = Self::new();
        for name in [FULL, DELTA] {
            workdir.put(name, &genuine(name));
        }
        workdir
    }

    pub fn path(&self, below: &str) -> PathBuf {
        self.0.path().join(below)
    }

    pub fn text(&self, below: &str) -> String {
        self.path(below).to_str().unwrap().to_owned()
    }

    pub fn put(&self, name: &str, bytes: &[u8]) {
        fs::write(self.path("store/v2").join(name), bytes).unwrap();
    }

    pub fn verify(&self, more: &[&str]) -> Output {
        let store = self.text("store");
        run(&[&["verify", store.as_str()], more].concat())
    }

    pub fn restore_command(&self, more: &[&str]) -> Command {
        let (store, data) = (self.text("store"), self.text("volume/data"));
        druid(
            &[
                &["restore", store.as_str(), "--data-dir", data.as_str()],
                more,
            ]
            .concat(),
        )
    }

    pub fn restore(&self, more: &[&str]) -> Output {
        self.restore_command(more).output().unwrap()
    }

    /// Lists the entries of the volume.
    pub fn volume(&self) -> Vec<String> {
        let entries = fs::read_dir(self.path("volume")).unwrap();
        let names = entries.map(|it| it.unwrap().file_name().into_string().unwrap());
        let mut names: Vec<String> = names.collect();
        names.sort();
        names
    }
}

pub fn genuine(name: &str) -> Vec<u8> {
    let store = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../druid/tests/data/store/v2"
    );
    fs::read(Path::new(store).join(name)).unwrap()
}

pub fn gz(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

/// Returns 1 KiB of incompressible data.
pub fn value(of: i64) -> Vec<u8> {
    let mut value = vec![0; 1024];
    SmallRng::seed_from_u64(of.cast_unsigned()).fill_bytes(&mut value);
    value
}

/// Writes a full snapshot of `base` revisions and a delta snapshot of half as many, with 1 KiB values.
pub fn large(workdir: &Workdir, base: i64) {
    let mut writer = Writer::new(PageSize::DEFAULT);
    writer.bucket(bucket::KEY).unwrap();
    for at in 2..=base {
        let mut record = Vec::new();
        KeyValue {
            key: format!("k{at}").as_bytes(),
            create_revision: at,
            mod_revision: at,
            version: 1,
            value: &value(at),
            lease: 0,
        }
        .encode(&mut record);
        let row = RowKey::new(Revision::new(at).unwrap(), 0, false);
        writer.row(row.bytes().as_ref(), &record).unwrap();
    }
    writer.bucket(bucket::META).unwrap();
    let finish = writer.finish();
    let mut full = finish.metas;
    full.append(writer.out());
    let digest = Sha256::digest(&full);
    full.extend_from_slice(&digest);
    workdir.put(
        &format!("Full-00000000-{base:08}-1795360000.gz"),
        &gz(&full),
    );
    let (mut encoder, mut delta) = (Encoder::new(), Vec::new());
    let last = base + base / 2;
    for at in base + 1..=last {
        let (key, value) = (format!("d{at}"), value(at));
        let event = Event {
            key: key.as_bytes(),
            revision: Revision::new(at).unwrap(),
            change: Change::Put {
                created: Revision::new(at).unwrap(),
                version: 1,
                value: &value,
                lease: 0,
                lease_ttl: None,
            },
            time: Timestamp::UNIX_EPOCH,
            is_late: false,
        };
        encoder.push(&event, &mut delta).unwrap();
    }
    encoder.finish(&mut delta).unwrap();
    workdir.put(
        &format!("Incr-{:08}-{last:08}-1795360001.gz", base + 1),
        &gz(&delta),
    );
}

/// Returns the content of every file under `root`. Ignores a missing directory and concurrently deleted files.
pub fn files(root: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let read = |path: PathBuf| match fs::read(root.join(&path)) {
        Ok(bytes) => Some((path, bytes)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => panic!("{}: {error}", path.display()),
    };
    paths(root).into_iter().filter_map(read).collect()
}

/// Returns the length and hash of every file under `root`, which may be missing. The hash covers the whole database,
/// except for the time of its restore, and the first MiB of other files.
pub fn tree(root: &Path) -> BTreeMap<PathBuf, (u64, Vec<u8>)> {
    let mut files = BTreeMap::new();
    for path in paths(root) {
        let file = fs::File::open(root.join(&path)).unwrap();
        let length = file.metadata().unwrap().len();
        let much = if path.ends_with("db") {
            length
        } else {
            length.min(1 << 20)
        };
        let mut bytes = Vec::new();
        file.take(much).read_to_end(&mut bytes).unwrap();
        erase_restore_time(&mut bytes);
        files.insert(path, (length, Sha256::digest(&bytes).to_vec()));
    }
    files
}

fn paths(root: &Path) -> Vec<PathBuf> {
    let (mut found, mut todo) = (Vec::new(), vec![root.to_owned()]);
    while let Some(directory) = todo.pop() {
        for entry in fs::read_dir(directory).into_iter().flatten() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                todo.push(path);
            } else {
                found.push(path.strip_prefix(root).unwrap().to_owned());
            }
        }
    }
    found
}

/// The lineage of a restored database is padded JSON on its third page.
fn erase_restore_time(database: &mut [u8]) {
    let start = 2 * 4096 + 32 + "restoredFrom".len();
    if let Some(text) = database.get_mut(start..start + 2048)
        && let Ok(serde_json::Value::Object(mut origin)) = serde_json::from_slice(text)
    {
        origin.remove("restoredAt");
        text.copy_from_slice(
            format!("{:2048}", serde_json::to_string(&origin).unwrap()).as_bytes(),
        );
    }
}
