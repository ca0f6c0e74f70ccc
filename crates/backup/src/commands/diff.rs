//! `druid diff`: compares two states of a backup store, or two backups. Each state is replayed separately, so the deltas
//! between them may have been garbage collected.

mod print;

use std::io;
use std::process::ExitCode;

use druid_backup_core::changes::Escaped;
use druid_backup_core::point::Target;
use druid_common::text::time;
use druid_etcd_format::Revision;
use druid_etcd_format::mvcc::KeyValue;
use druid_objects::{QueryError, patch};
use druid_upgrade::problem::Diagnostic;
use jiff::Timestamp;
use thiserror::Error;

use self::print::{ChangeKind, KeyChange, Printer};
use super::decoding::{Decoding, DecodingArgs, Problems, ProviderConfigError};
use super::key_reader::{KeyReadError, KeyReader, KeyReaderArgs};
use super::output::{self, Format};
use super::restore::target::{revision, target};
use super::selection::{KeyArgs, KeySelection, ResolveError, allow_argument_after_store_flags};
use crate::restore::keyspace::{JoinedKey, Keep, KeyState, Keyspace};

const COMMAND: &str = "diff";

/// List the keys that were added, changed and deleted between two revisions, times or snapshot files.
///
/// Compares the two states that `druid restore` would produce, so a key that has the same value in both is not listed.
/// A re-encrypted value counts as changed. No etcd is required, and values are printed only with --patch. To show
/// patches of all keys, the temporary directory needs twice the space.
///
/// Without --from-revision and --from-time, the argument after STORE is a second, later snapshot file or backup store.
#[derive(Clone, Debug, clap::Args)]
#[command(mut_args = allow_argument_after_store_flags)]
#[command(mut_args = add_until_alias)]
#[command(after_long_help = "\
Exit codes: 0 success, with or without differences, 1 a revision could not be read, 2 a patch is missing or incomplete.

Examples:
  druid diff /backups/etcd-main --from-revision 4700 --to-revision 4711
  druid diff s3://bucket/etcd-main cm -n shop --since '1h ago' --patch
  druid diff monday.db tuesday.db --prefix /config/")]
pub struct Args {
    #[command(flatten)]
    source: KeyReaderArgs,
    /// Compare with the state at this earlier revision, including its changes.
    #[arg(long, value_name = "N", value_parser = revision, required_unless_present_any = ["from_time", "types"])]
    from_revision: Option<Revision>,
    /// Compare with the state at this earlier time.
    #[arg(long, visible_alias = "since", value_name = "TIME", value_parser = time, conflicts_with = "from_revision")]
    from_time: Option<Timestamp>,
    #[command(flatten)]
    keys: KeyArgs,
    /// Show a unified diff of each value. Kubernetes objects are shown as YAML without managedFields.
    #[arg(long, short)]
    patch: bool,
    #[command(flatten)]
    decoding: DecodingArgs,
    /// Output format.
    #[arg(long, short, value_enum, default_value_t)]
    output: Format,
}

fn add_until_alias(argument: clap::Arg) -> clap::Arg {
    if argument.get_id() == "to_time" {
        argument.visible_alias("until")
    } else {
        argument
    }
}

#[derive(Debug, Error)]
enum Error {
    #[error(
        "the comparison starts at revision {0}, which is after its end at revision {1}; swap the two values"
    )]
    Reversed(Revision, Revision),
    #[error("specify the start of the comparison with --from-revision or --from-time")]
    NoStart,
    #[error("without --from-revision or --from-time, the second argument is the later backup: {0}")]
    SecondBackup(KeyReadError),
    #[error(transparent)]
    Query(#[from] QueryError),
    #[error(transparent)]
    Resolve(#[from] ResolveError),
    #[error(transparent)]
    Config(#[from] ProviderConfigError),
    #[error(transparent)]
    Read(#[from] KeyReadError),
}

pub async fn run(args: Args) -> ExitCode {
    open(args)
        .await
        .unwrap_or_else(|error| output::fail(COMMAND, &error))
}

async fn open(mut args: Args) -> Result<ExitCode, Error> {
    let mut words = args.keys.objects.words(&mut args.source.store);
    let source = &args.source;

    let from = target(args.from_revision, args.from_time);
    let second_store = if from == Target::Latest && !words.is_empty() {
        Some(
            source
                .store
                .with_store(words.remove(0))
                .ok_or(Error::NoStart)?,
        )
    } else {
        None
    };
    let comparison = Comparison {
        from,
        to: source.target.target(),
        selection: args.keys.parse(&words)?,
        decoding: args.decoding.load()?,
        shows_patches: args.patch,
        format: args.output,
    };

    let mut second = None;
    if let Some(store) = second_store {
        // Like the other flags of the target, --timeline applies to the later backup.
        let timeline = args.source.target.timeline.take();
        let opened = KeyReader::open(COMMAND, &store, &args.source.temp_dir, timeline).await;
        second = Some(opened.map_err(Error::SecondBackup)?);
    }
    args.source
        .open(COMMAND, move |first| {
            comparison.run(&first, second.as_ref())
        })
        .await?
}

struct Comparison {
    from: Target,
    to: Target,
    selection: KeySelection,
    decoding: Decoding,
    shows_patches: bool,
    format: Format,
}

impl Comparison {
    fn run(mut self, first: &KeyReader, second: Option<&KeyReader>) -> Result<ExitCode, Error> {
        let filter = |record: &KeyValue<'_>| self.keep(record.key);
        let earlier = first.read_start(self.from, &filter)?;
        let later = second.unwrap_or(first).read(self.to, &filter)?;

        // Only the replay resolves a time to a revision.
        let is_one_history = second.is_none() && earlier.point.timeline == later.point.timeline;
        if is_one_history && earlier.point.revision > later.point.revision {
            return Err(Error::Reversed(
                earlier.point.revision,
                later.point.revision,
            ));
        }

        self.selection
            .objects
            .resolve(&[&earlier, &later], &self.decoding.keys)?;
        Ok(self.print(&earlier, &later)?)
    }

    fn keep(&self, key: &[u8]) -> Keep {
        if !self.selection.needs(key) {
            Keep::Nothing
        } else if self.shows_patches || self.selection.objects.may_define_type(key) {
            Keep::Value
        } else {
            Keep::Digest
        }
    }

    fn print(&self, earlier: &Keyspace, later: &Keyspace) -> Result<ExitCode, KeyReadError> {
        let mut printer = Printer::new(self.format);
        let mut problems = Problems::new(COMMAND);
        let mut earlier_buffer = Vec::new();
        let mut later_buffer = Vec::new();
        let mut has_matched = false;

        for joined in Keyspace::join(earlier, later) {
            let joined = joined?;
            if !self.selection.selects(&joined.key) {
                continue;
            }
            let before = Content::read(earlier, joined.earlier, &mut earlier_buffer)?;
            let after = Content::read(later, joined.later, &mut later_buffer)?;
            has_matched |= before.is_some() || after.is_some();

            if before != after {
                let change = self.describe(joined, [before, after], &mut problems);
                if printer.change(&change).is_err() {
                    break;
                }
            }
        }

        if !has_matched && let Some(warning) = self.selection.mismatch_warning("at either revision")
        {
            output::warn_with_keys(COMMAND, &warning);
        }
        // `exit::after_output` reports a failure.
        let _ = printer.finish(earlier.point, later.point);
        Ok(problems.finish().unwrap_or(ExitCode::SUCCESS))
    }

    fn describe(
        &self,
        JoinedKey { key, later, .. }: JoinedKey,
        contents: [Option<Content<'_>>; 2],
        problems: &mut Problems,
    ) -> KeyChange {
        let mut change = KeyChange {
            kind: match contents {
                [None, _] => ChangeKind::Added,
                [_, Some(_)] => ChangeKind::Changed,
                [_, None] => ChangeKind::Deleted,
            },
            key: Escaped(key),
            revision: later.map(|state| state.lifecycle.revision),
            patch: None,
            problems: Vec::new(),
        };

        if self.shows_patches {
            let Decoding {
                keys,
                secrets,
                limit,
            } = &self.decoding;
            let values = contents.map(|content| content?.value);
            let patch = patch(&change.key.0, values, keys, *secrets, *limit);

            problems.report(&change.key.0, &patch.problems);
            change.problems = patch.problems.iter().map(Diagnostic::problem).collect();
            change.patch = Some(patch.text);
        }
        change
    }
}

/// What was kept of an existing key's value. Both states keep the same for each key.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Content<'a> {
    value: Option<&'a [u8]>,
    digest: Option<[u8; 16]>,
}

impl<'a> Content<'a> {
    /// Returns `None` if the key does not exist.
    fn read(
        keyspace: &Keyspace,
        state: Option<KeyState>,
        buffer: &'a mut Vec<u8>,
    ) -> io::Result<Option<Self>> {
        let Some(state) = state.filter(|state| state.lifecycle.exists()) else {
            return Ok(None);
        };
        Ok(Some(Self {
            value: keyspace.record(&state, buffer)?.map(|record| record.value),
            digest: state.digest(),
        }))
    }
}
