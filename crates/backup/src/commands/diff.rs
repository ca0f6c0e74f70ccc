//! `druid diff`: compares two states of a backup store. Each state is replayed separately, so the deltas between them
//! may have been garbage collected.

use std::ffi::OsString;
use std::io::{self, BufWriter, Write};
use std::os::unix::ffi::OsStrExt as _;
use std::process::ExitCode;

use druid_backup_core::changes::{Escaped, unescape};
use druid_backup_core::point::{Point, Target};
use druid_common::output::Stdout;
use druid_common::text::time;
use druid_etcd_format::Revision;
use druid_upgrade::problem::{Diagnostic, Problem};
use druid_util::lines::escape_json;
use jiff::Timestamp;
use serde::Serialize;
use serde_json::json;
use thiserror::Error;

use super::decoding::{Decoding, DecodingArgs, ProviderConfigError};
use super::key_reader::{KeyReadError, KeyReader, KeyReaderArgs};
use super::output::{self, Format};
use super::restore::target::{revision, target};

/// List the keys that were added, changed and deleted between two revisions or times.
///
/// Compares the two states that `druid restore` would produce, so a key that has the same value in both is not listed.
/// A re-encrypted value counts as changed. No etcd is required, and values are printed only with --patch. Without
/// --prefix, the temporary directory needs twice the space.
#[derive(Clone, Debug, clap::Args)]
#[command(after_long_help = "\
Exit codes: 0 success, with or without differences, 1 a revision could not be read, 2 a patch is missing or incomplete.

Examples:
  druid diff /backups/etcd-main --from-revision 4700 --to-revision 4711
  druid diff s3://bucket/etcd-main --from-time '1h ago' --prefix /registry/configmaps/shop/ --patch")]
pub struct Args {
    #[command(flatten)]
    source: KeyReaderArgs,
    /// Compare with the state at this earlier revision, including its changes.
    #[arg(long, value_name = "N", value_parser = revision, required_unless_present = "from_time")]
    from_revision: Option<Revision>,
    /// Compare with the state at this earlier time.
    #[arg(long, value_name = "TIME", value_parser = time, conflicts_with = "from_revision")]
    from_time: Option<Timestamp>,
    /// Compare only keys that start with this prefix. Default: all keys.
    #[arg(long, value_name = "PREFIX")]
    prefix: Option<OsString>,
    /// Show a unified diff of each value. Kubernetes objects are shown as YAML without managedFields.
    #[arg(long, short)]
    patch: bool,
    #[command(flatten)]
    decoding: DecodingArgs,
    /// Output format.
    #[arg(long, short, value_enum, default_value_t)]
    output: Format,
}

#[derive(Debug, Error)]
enum Error {
    #[error(
        "the comparison starts at revision {0}, which is after its end at revision {1}; swap the two values"
    )]
    Reversed(Revision, Revision),
    #[error(transparent)]
    Config(#[from] ProviderConfigError),
    #[error(transparent)]
    Read(#[from] KeyReadError),
}

/// An element of `changes` in the JSON output.
#[derive(Serialize)]
struct KeyChange {
    #[serde(rename = "type")]
    kind: ChangeKind,
    key: Escaped,
    /// The last change. Unknown for a compacted deletion.
    revision: Option<Revision>,
    #[serde(skip_serializing_if = "Option::is_none")]
    patch: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    problems: Vec<Problem>,
}

#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "lowercase")]
enum ChangeKind {
    Added,
    Changed,
    Deleted,
}

pub async fn run(args: Args) -> ExitCode {
    let result = async {
        let decoding = args.decoding.load("diff")?;
        args.source
            .clone()
            .open("diff", move |it| compare(&args, &it, decoding))
            .await?
    };
    result
        .await
        .unwrap_or_else(|error: Error| output::fail("diff", &error))
}

fn compare(args: &Args, reader: &KeyReader, mut decoding: Decoding) -> Result<ExitCode, Error> {
    let prefix = unescape(args.prefix.as_deref().unwrap_or_default().as_bytes());
    let read = |target: Target| reader.read(target, &|key| key.starts_with(&prefix));
    let (from, earlier) = read(target(args.from_revision, args.from_time))?;
    let (to, later) = read(args.source.target.target())?;
    // Only the replay resolves a time to a revision.
    if from.timeline == to.timeline && from.revision > to.revision {
        return Err(Error::Reversed(from.revision, to.revision));
    }
    let mut keys: Vec<_> = earlier.keys().chain(later.keys()).collect();
    keys.sort();
    keys.dedup();
    if keys.is_empty() && !prefix.is_empty() {
        let prefix = Escaped(prefix);
        output::warn(
            "diff",
            &format!("warning: no key starts with {prefix} at either revision; check --prefix"),
        );
    }
    let mut printer = Printer {
        out: BufWriter::new(Stdout),
        format: args.output,
        counts: [0; 3],
    };
    let [mut one, mut other] = [Vec::new(), Vec::new()];
    for key in keys {
        let before = earlier.get(key, &mut one).map_err(KeyReadError::from)?;
        let after = later.get(key, &mut other).map_err(KeyReadError::from)?;
        let values = [before, after].map(|it| it.map(|it| it.value));
        let kind = match values {
            [before, after] if before == after => continue,
            [None, _] => ChangeKind::Added,
            [_, Some(_)] => ChangeKind::Changed,
            [_, None] => ChangeKind::Deleted,
        };
        let patch = args.patch.then(|| {
            druid_objects::patch(
                key,
                values,
                &decoding.keys,
                decoding.secrets,
                decoding.limit,
            )
        });
        let (patch, problems) = patch
            .map(|it| (Some(it.text), it.problems))
            .unwrap_or_default();
        decoding.report(key, &problems);
        let change = KeyChange {
            kind,
            key: Escaped(key.to_vec()),
            revision: later.index.get(key).map(|it| it.revision),
            patch,
            problems: problems.iter().map(Diagnostic::problem).collect(),
        };
        if printer.change(&change).is_err() {
            break;
        }
    }
    // `exit::after_output` reports a failure.
    let _ = printer.finish(from, to);
    Ok(decoding.finish().unwrap_or(ExitCode::SUCCESS))
}

struct Printer {
    out: BufWriter<Stdout>,
    format: Format,
    /// The number of added, changed and deleted keys.
    counts: [u64; 3],
}

impl Printer {
    fn change(&mut self, change: &KeyChange) -> io::Result<()> {
        let separator = if self.counts == [0; 3] {
            r#"{"changes":["#
        } else {
            ","
        };
        let [added, changed, deleted] = &mut self.counts;
        let (kind, count) = match change.kind {
            ChangeKind::Added => ("added", added),
            ChangeKind::Changed => ("changed", changed),
            ChangeKind::Deleted => ("deleted", deleted),
        };
        *count += 1;
        let patch = change.patch.as_deref().unwrap_or_default();
        match self.format {
            Format::Text => write!(self.out, "{kind:7}  {}\n{patch}", change.key),
            Format::Json => {
                let line = escape_json(&json!(change).to_string());
                write!(self.out, "{separator}\n{line}")
            }
        }
    }

    fn finish(mut self, from: Point, to: Point) -> io::Result<()> {
        let [added, changed, deleted] = self.counts;
        let start = if self.counts == [0; 3] {
            r#"{"changes":["#
        } else {
            "\n"
        };
        let summary = json!({ "from": from, "to": to, "added": added, "changed": changed, "deleted": deleted });
        let (from, to) = (from.revision, to.revision);
        match self.format {
            Format::Text => writeln!(
                self.out,
                "From revision {from} to {to}: {added} added, {changed} changed, {deleted} deleted."
            ),
            Format::Json => writeln!(self.out, "{start}],\"summary\":{summary}}}"),
        }
    }
}
