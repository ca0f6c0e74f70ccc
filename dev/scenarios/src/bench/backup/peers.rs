//! Compares snapshots and restores of one database with etcdctl and etcdutl, and with a plain write of the same size.
//!
//! The contenders take turns in each run, so a change in the machine's speed affects all of them. Every restored data
//! directory must start in etcd, at the revision of the original.
#![expect(clippy::print_stdout, reason = "output of a developer command")]

use std::fs;
use std::io::{self, Write as _};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use super::{Bench, Result, await_stored, mb, size, snapshots};
use crate::bench::data::{BYTES_PER_OBJECT, Data};
use crate::bench::etcd::{Etcd, Status, tool};
use crate::bench::measure::{Cost, median, seconds, terminate};
use crate::s3::{self, BUCKET};

/// The share of the database that the chain with deltas has in its full snapshot, in percent.
const BASE_PERCENT: u64 = 80;
pub(super) const BUMP: u64 = 1_000_000_000;

/// A backup store of druid.
#[derive(Clone)]
struct Store {
    name: &'static str,
    /// The flags and the argument that select the store.
    args: Vec<String>,
    /// The directory with the store's objects.
    directory: PathBuf,
    /// Whether a restore bumps the revision and omits the history, as that of a sidecar does.
    bumps: bool,
}

/// The runs of one contender.
#[derive(Default)]
struct Row {
    name: String,
    costs: Vec<Cost>,
    /// The time from the start of a restore until etcd is healthy.
    until_healthy: Vec<Duration>,
}

struct Comparison<'a> {
    bench: &'a Bench,
    content: Data,
    s3_credentials: PathBuf,
    etcdctl_file: PathBuf,
}

pub(super) fn run(bench: &Bench, content: Data, bytes: u64) -> Result<()> {
    let server = s3::Store::start(Ipv4Addr::LOCALHOST, &bench.dir)?;
    let local = |name, prefix| Store {
        name,
        args: vec![bench.dir.join(prefix).display().to_string()],
        directory: bench.dir.join(prefix),
        bumps: false,
    };
    let remote = |name, prefix| Store {
        name,
        args: vec![format!("s3://{BUCKET}/{prefix}")],
        directory: server.bucket_directory().join(prefix),
        bumps: false,
    };
    let mut encrypted = local("Local, encrypted", "encrypted");
    encrypted.args.push(format!(
        "--encryption-key={}",
        generate_key(&bench.dir)?.display()
    ));
    let mut full = vec![local("Local", "full"), encrypted, remote("S3", "full")];
    let mut chains = vec![
        local("Local, with deltas", "chain"),
        remote("S3, with deltas", "chain"),
    ];
    if bench.local_only {
        full.truncate(1);
        chains.truncate(1);
    }

    let comparison = Comparison {
        bench,
        content,
        s3_credentials: server.credentials()?,
        etcdctl_file: bench.dir.join("snapshot.db"),
    };

    let data = bench.dir.join("etcd");
    let etcd = Etcd::start(&bench.etcd, &data)?;
    comparison.fill(&etcd, bytes, &chains[0])?;
    if let [local, remote] = &chains[..] {
        comparison.copy_chain(local, remote)?;
    }
    let original = etcd.status()?;
    let (disk, saves) = comparison.save(&etcd, &data, original, &full)?;
    drop(etcd);
    fs::remove_dir_all(data)?;

    let bumped = Store {
        name: "Local, with deltas and a bump",
        bumps: true,
        ..chains[0].clone()
    };
    let mut restores = comparison.restore(original, &[&full[..], &chains, &[bumped]].concat())?;
    remove(&comparison.etcdctl_file)?;
    restores.extend(comparison.other_work(&full[0], &chains[0])?);

    println!(
        "\n{content:?}: database of {}, {} compressed. The chain with {} deltas has {}. A plain write with fsync takes {}.\n",
        mb(original.bytes),
        mb(size(&full[0].directory)?),
        snapshots(&chains[0].directory).len() - 1,
        mb(size(&chains[0].directory)?),
        seconds(disk),
    );
    println!(
        "| Operation | Time | Ratio to the peer | CPU time | Memory | Until etcd is healthy |"
    );
    println!("|---|--:|--:|--:|--:|--:|");
    print_rows(&saves);
    print_rows(&restores);
    Ok(())
}

impl Comparison<'_> {
    /// Fills etcd, and backs it up as a full snapshot and deltas.
    fn fill(&self, etcd: &Etcd, bytes: u64, local: &Store) -> Result<()> {
        let bench = self.bench;
        let mut objects = 0;
        let mut write = |count: u64| {
            let mut flags = vec![
                format!("--objects-from={objects}"),
                format!("--puts={count}"),
            ];
            flags.extend(self.content.flag().map(str::to_owned));
            objects += count;
            bench.bulk(etcd, &flags).map(drop)
        };
        let grow_to = |target: u64, write: &mut dyn FnMut(u64) -> Result<()>| {
            eprintln!("filling etcd to {}", mb(target));
            loop {
                let missing = target.saturating_sub(etcd.status()?.bytes);
                if missing <= target / 200 {
                    return Result::Ok(());
                }
                write(missing.div_ceil(BYTES_PER_OBJECT))?;
            }
        };
        grow_to(bytes / 100 * BASE_PERCENT, &mut write)?;
        Cost::of(bench.full_snapshot(etcd).args(&local.args))?;
        let mut capture = bench.capture(&local.directory, etcd, "1s")?;
        write(1)?;
        await_stored(&local.directory, etcd)?;

        // The fill outpaces the capture, which catches up for only 30 seconds after SIGTERM.
        grow_to(bytes, &mut write)?;
        await_stored(&local.directory, etcd)?;
        terminate(&mut capture)?;
        Ok(())
    }

    fn copy_chain(&self, local: &Store, remote: &Store) -> Result<()> {
        let bench = self.bench;
        let mut copy = bench.druid("copy");
        copy.args([
            "--source-storage-provider=Local",
            "--source-store-prefix=chain",
        ])
        .arg("--source-store-container")
        .arg(&bench.dir)
        .args([
            "--storage-provider=S3",
            "--store-prefix=chain",
            "--store-container",
            BUCKET,
        ]);
        self.measure(&mut copy)?;
        if size(&remote.directory)? != size(&local.directory)? {
            return Err("the copy of the chain in S3 is incomplete".into());
        }
        Ok(())
    }

    /// Measures the plain write and the snapshots. The snapshots of the last run are kept.
    fn save(
        &self,
        etcd: &Etcd,
        data_dir: &Path,
        original: Status,
        stores: &[Store],
    ) -> Result<(Duration, Vec<Row>)> {
        let directory = self.bench.dir.join("from-file");
        let from_file = Store {
            name: "Local, from the database file",
            args: vec![
                directory.display().to_string(),
                format!("--data-dir={}", data_dir.display()),
            ],
            directory,
            bumps: false,
        };
        let stores = &[&[from_file], stores].concat();

        let mut rows = rows("`etcdctl snapshot save`", "Snapshot", stores);
        let mut writes = Vec::new();
        for run in 1..=self.bench.runs {
            eprintln!("taking snapshots, run {run} of {}", self.bench.runs);
            remove(&self.etcdctl_file)?;
            writes.push(write_and_sync(&self.bench.dir, original.bytes)?);
            let mut etcdctl = etcd.etcdctl();
            etcdctl.args(["snapshot", "save"]).arg(&self.etcdctl_file);
            let mut commands = vec![etcdctl];
            for store in stores {
                remove(&store.directory)?;
                let mut druid = self.bench.full_snapshot(etcd);
                druid.args(&store.args);
                commands.push(druid);
            }
            for (row, mut command) in rows.iter_mut().zip(commands) {
                row.costs.push(self.measure(&mut command)?);
            }
        }
        Ok((median(writes.into_iter()).unwrap_or_default(), rows))
    }

    fn restore(&self, original: Status, stores: &[Store]) -> Result<Vec<Row>> {
        let mut rows = rows("`etcdutl snapshot restore`", "Restore", stores);
        let data = self.bench.dir.join("restored");
        for run in 1..=self.bench.runs {
            eprintln!("restoring, run {run} of {}", self.bench.runs);
            let mut etcdutl = tool("etcdutl");
            etcdutl
                .args(["snapshot", "restore"])
                .arg(&self.etcdctl_file);
            let druids = stores.iter().map(|store| {
                let mut druid = self.bench.druid("restore");
                druid.args(&store.args);
                if !store.bumps {
                    druid.arg("--bump-revision=0");
                    return (druid, original.revision);
                }

                druid
                    .arg(format!("--bump-revision={BUMP}"))
                    .arg("--mark-compacted");
                (druid, original.revision + BUMP)
            });
            let contenders = [(etcdutl, original.revision)].into_iter().chain(druids);

            for (row, (mut command, expected)) in rows.iter_mut().zip(contenders) {
                let cost = self.measure(command.arg("--data-dir").arg(&data))?;
                let restored = Instant::now();
                let etcd = Etcd::start(&self.bench.etcd, &data)?;
                row.until_healthy.push(cost.took + restored.elapsed());
                row.costs.push(cost);
                let found = etcd.status()?.revision;
                if found != expected {
                    return Err(format!(
                        "{}: found revision {found}, expected {expected}",
                        row.name
                    )
                    .into());
                }
                drop(etcd);
                remove(&data)?;
            }
        }
        Ok(rows)
    }

    /// Measures the commands that read a store like a restore.
    fn other_work(&self, full: &Store, chain: &Store) -> Result<Vec<Row>> {
        let mut rows = vec![
            self.query("Verification", "verify", &[], full)?,
            self.compact(chain)?,
        ];

        // An export of encrypted objects would need their key.
        if !self.bench.local_only && matches!(self.content, Data::Json) {
            let export = ["--namespace=team-1", "--export", "--show-secrets"];
            rows.push(self.query("Export of a namespace", "objects", &export, chain)?);
            rows.push(self.query("Usage report", "usage", &[], chain)?);
        }
        Ok(rows)
    }

    fn compact(&self, store: &Store) -> Result<Row> {
        let run = |_| {
            let copy = tempfile::tempdir_in(&self.bench.dir)?;
            self.measure(&mut self.bench.compact_copy(&store.directory, copy.path())?)
        };

        Ok(Row {
            name: format!("Snapshot compaction, {}", store.name),
            costs: (0..self.bench.runs).map(run).collect::<Result<_>>()?,
            ..Row::default()
        })
    }

    fn query(&self, title: &str, subcommand: &str, flags: &[&str], store: &Store) -> Result<Row> {
        let mut query = self.bench.druid(subcommand);
        query.args(&store.args).args(flags);
        query.arg("--temp-dir").arg(&self.bench.dir);

        Ok(Row {
            name: format!("{title}, {}", store.name),
            costs: (0..self.bench.runs)
                .map(|_| self.measure(&mut query))
                .collect::<Result<_>>()?,
            ..Row::default()
        })
    }

    fn measure(&self, command: &mut Command) -> Result<Cost> {
        // No contender may pay for the unwritten data of the previous one.
        rustix::fs::sync();
        Cost::of(command.env("AWS_APPLICATION_CREDENTIALS", &self.s3_credentials))
    }
}

/// Returns empty rows for the peer and for each store.
fn rows(peer: &str, operation: &str, stores: &[Store]) -> Vec<Row> {
    let druids = stores.iter().map(|it| format!("{operation}, {}", it.name));
    let names = [peer.to_owned()].into_iter().chain(druids);
    names
        .map(|name| Row {
            name,
            ..Row::default()
        })
        .collect()
}

/// Prints the rows with their ratios to the first.
fn print_rows(rows: &[Row]) {
    let peer = rows.first().map_or_default(|it| Cost::summarize(&it.costs));
    for row in rows {
        let cost = Cost::summarize(&row.costs);
        println!(
            "| {} | {} | {:.2} | {} | {} | {} |",
            row.name,
            seconds(cost.took),
            cost.took.div_duration_f64(peer.took),
            seconds(cost.cpu),
            cost.memory(),
            median(row.until_healthy.iter().copied()).map_or_default(seconds),
        );
    }
}

/// Returns the path of a new age identity file.
fn generate_key(directory: &Path) -> Result<PathBuf> {
    xtask::debian::need("age-keygen --version", "age")?;
    let file = directory.join("key.txt");
    Cost::of(Command::new("age-keygen").arg("--output").arg(&file))?;
    Ok(file)
}

/// Measures the limit of the disk.
fn write_and_sync(directory: &Path, bytes: u64) -> Result<Duration> {
    let block: Vec<u8> = (0..=u8::MAX).cycle().take(1 << 20).collect();
    let mut file = tempfile::tempfile_in(directory)?;
    rustix::fs::sync();
    let began = Instant::now();
    for _ in 0..bytes >> 20 {
        file.write_all(&block)?;
    }
    file.sync_all()?;
    Ok(began.elapsed())
}

/// Removes a file or a directory, if it exists.
fn remove(path: &Path) -> io::Result<()> {
    match fs::metadata(path) {
        Ok(found) if found.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
        Err(_) => Ok(()),
    }
}
