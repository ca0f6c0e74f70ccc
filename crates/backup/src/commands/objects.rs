//! `druid objects`: prints or exports the Kubernetes objects in a backup. One object is decoded at a time.

mod deleted;
mod print;
mod relatives;
mod render;
mod strays;

use std::cell::Cell;
use std::io;
use std::process::ExitCode;

use druid_backup_core::changes::Lifecycle;
use druid_common::text::time;
use druid_etcd_format::Revision;
use druid_etcd_format::mvcc::KeyValue;
use druid_objects::{Export, LabelSelector, ObjectKey, Prefixes, QueryError, metadata};
use druid_util::units::counted;
use jiff::Timestamp;
use thiserror::Error;

use self::render::{Counts, ObjectFormat};
use self::strays::OtherPrefixes;
use super::decoding::{Decoding, DecodingArgs, Problems, ProviderConfigError};
use super::key_reader::{EXIT_NOT_FOUND, KeyReadError, KeyReader, KeyReaderArgs};
use super::lookback::{DeletionFilter, not_found, trace_deletions};
use super::output;
use super::selection::{
    ObjectArgs, ObjectSelection, ResolveError, allow_argument_after_store_flags,
};
use crate::restore::keyspace::{Entry, Keep, Keyspace};

const COMMAND: &str = "objects";

/// Print or export the Kubernetes objects in a backup, including deleted ones.
///
/// Selects objects as `kubectl get` does, and verifies the snapshots as `druid restore` does. Neither etcd nor an API
/// server is required. Each object has the API version in which it was stored.
#[derive(Clone, Debug, clap::Args)]
#[command(mut_args = allow_argument_after_store_flags)]
#[command(after_long_help = "\
Exit codes: 0 success, 1 the revision could not be read or the type is unknown, 2 the result is incomplete, 3 a named \
object does not exist or the export is empty.

Examples:
  druid objects snapshot.db deploy,svc -A
  druid objects /backups/etcd-main cm settings -n shop --to-time '15m ago' -o yaml
  druid objects s3://bucket/etcd-main -n shop --deleted-since '1h ago' --export --show-secrets > shop.yaml")]
pub struct Args {
    #[command(flatten)]
    source: KeyReaderArgs,
    #[command(flatten)]
    objects: ObjectArgs,
    /// Do not report the objects below other prefixes, for example those of other clusters in a shared etcd.
    #[arg(long)]
    ignore_other_prefixes: bool,
    /// Label selector, such as app=web,tier!=cache.
    #[arg(long, short = 'l')]
    selector: Option<LabelSelector>,
    /// Select the objects that were deleted since this time and are still gone, each as it was before its deletion began.
    ///
    /// The time is RFC 3339, or relative such as `1h ago`. The period ends at --to-time, at --to-revision, or with the
    /// latest delta snapshot.
    #[arg(long, value_name = "TIME", value_parser = time)]
    deleted_since: Option<Timestamp>,
    /// Print manifests for `kubectl druid recreate`, in dependency order. Secrets require --show-secrets.
    #[arg(long)]
    export: bool,
    #[command(flatten)]
    decoding: DecodingArgs,
    /// Keep managedFields in YAML and JSON.
    #[arg(long, conflicts_with = "export")]
    show_managed_fields: bool,
    /// Output format. Default: a table, or YAML with --export.
    #[arg(long, short, value_enum)]
    output: Option<ObjectFormat>,
}

#[derive(Debug, Error)]
enum Error {
    #[error(
        "the backup has no Kubernetes objects below {0}; pass the API server's --etcd-prefix{1}"
    )]
    NoObjects(Prefixes, OtherPrefixes),
    #[error("{0}{1}")]
    UnknownType(QueryError, OtherPrefixes),
    #[error(
        "--deleted-since {0:.0} is after --to-time or --to-revision, or in the future: specify an earlier time, and check its time zone"
    )]
    EmptyPeriod(Timestamp),
    #[error(transparent)]
    Query(#[from] QueryError),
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
    let words = args.objects.words(&mut args.source.store);
    let source = args.source.clone();
    let request = Request {
        selection: args.objects.parse(&words)?,
        decoding: args.decoding.load()?,
        args,
    };

    source
        .open(COMMAND, move |reader| request.answer(&reader))
        .await?
}

struct Request {
    args: Args,
    selection: ObjectSelection,
    decoding: Decoding,
}

/// A requested name that no candidate has.
struct MissingName<'a> {
    name: &'a str,
    /// The first key with this name. The request does not include it, for example because it is deleted.
    other: Option<Entry>,
}

/// The keys from which a request selects.
struct Candidates {
    keyspace: Keyspace,
    /// The revision of `--deleted-since`.
    deleted_after: Option<Revision>,
    /// See [`ObjectKey::identifies_cluster`].
    cluster_uid: Option<String>,
}

impl Candidates {
    fn includes(&self, lifecycle: Lifecycle) -> bool {
        match self.deleted_after {
            Some(revision) => lifecycle.is_deleted_after(revision),
            None => lifecycle.exists(),
        }
    }

    fn entries(&self) -> impl Iterator<Item = io::Result<Entry>> {
        let is_excluded = |(_, state): &Entry| !self.includes(state.lifecycle);
        let entries = self.keyspace.entries();
        entries.filter(move |entry| !entry.as_ref().is_ok_and(is_excluded))
    }
}

impl Request {
    fn answer(mut self, reader: &KeyReader) -> Result<ExitCode, Error> {
        let mut problems = Problems::new(COMMAND);
        let candidates = self.read(reader, &mut problems)?;
        self.resolve_types(reader, &candidates.keyspace)?;

        // An export states whether it is complete, so it is printed last.
        strays::report(&self, &candidates, &mut problems)?;
        deleted::report(&self, &candidates, &mut problems)?;
        let counts = render::print(&self, &candidates, &mut problems)?;

        let missing_names = self
            .missing_names(&candidates)
            .map_err(KeyReadError::from)?;
        self.explain_missing(&missing_names, reader, &candidates)?;
        self.summarize(&candidates, counts);

        let is_missing = !missing_names.is_empty() || self.args.export && counts.printed == 0;
        let code = if is_missing {
            EXIT_NOT_FOUND.into()
        } else {
            ExitCode::SUCCESS
        };
        Ok(problems.finish().unwrap_or(code))
    }

    fn new_export(&self) -> Option<Export> {
        let is_named = !self.selection.query.names().is_empty();
        self.args
            .export
            .then(|| Export::new(self.decoding.secrets, is_named))
    }

    /// Reads the keys that the request needs.
    fn read(&self, reader: &KeyReader, problems: &mut Problems) -> Result<Candidates, Error> {
        let ObjectSelection { prefixes, query } = &self.selection;

        // A day's expired Events can outnumber all other objects, so an export does not even index them.
        let export = self.new_export();
        let is_ignored =
            |object: &ObjectKey<'_>| export.as_ref().is_some_and(|export| export.ignores(object));

        let has_objects = Cell::new(false);
        let cluster_uid = Cell::new(None);
        let is_wanted = |record: &KeyValue<'_>| {
            if let Some(object) = prefixes.parse(record.key) {
                has_objects.set(true);
                if object.identifies_cluster()
                    && let Ok(found) = metadata(record.key, record.value, &self.decoding.keys)
                {
                    cluster_uid.set(found.uid);
                }
                if query.needs(&object) {
                    return !is_ignored(&object);
                }
            }
            strays::is_needed(self, record)
        };

        let target = self.args.source.target.target();
        let candidates = if let Some(since) = self.args.deleted_since {
            let filter = DeletionFilter {
                is_wanted: &is_wanted,
                keys: &self.decoding.keys,
            };
            deleted::read(reader, since, target, filter, problems)?
        } else {
            Candidates {
                keyspace: reader.read(target, &|record| Keep::value_if(is_wanted(record)))?,
                deleted_after: None,
                cluster_uid: None,
            }
        };

        if !has_objects.get() {
            return Err(Error::NoObjects(
                prefixes.clone(),
                OtherPrefixes::find(self, reader)?,
            ));
        }
        Ok(Candidates {
            cluster_uid: cluster_uid.take(),
            ..candidates
        })
    }

    fn resolve_types(&mut self, reader: &KeyReader, keyspace: &Keyspace) -> Result<(), Error> {
        match self.selection.resolve(&[keyspace], &self.decoding.keys) {
            Ok(()) => Ok(()),
            Err(ResolveError::Query(error)) => Err(Error::UnknownType(
                error,
                OtherPrefixes::find(self, reader)?,
            )),
            Err(ResolveError::Read(error)) => Err(error.into()),
        }
    }

    /// An unreadable value may have any labels, so it is not excluded.
    fn is_excluded_by_labels(&self, record: &KeyValue<'_>) -> bool {
        let Some(selector) = &self.args.selector else {
            return false;
        };
        metadata(record.key, record.value, &self.decoding.keys)
            .is_ok_and(|found| !selector.matches(&found.labels))
    }

    fn missing_names(&self, candidates: &Candidates) -> io::Result<Vec<MissingName<'_>>> {
        let names = self.selection.query.names().iter();
        let mut missing: Vec<_> = names
            .map(|name| MissingName { name, other: None })
            .collect();

        for entry in candidates.keyspace.entries() {
            if missing.is_empty() {
                break;
            }
            let (key, state) = entry?;
            let Some(object) = self.selection.select(&key) else {
                continue;
            };

            if candidates.includes(state.lifecycle) {
                missing.retain(|missing| missing.name != object.name);
            }
            for missing in missing.iter_mut().filter(|it| it.name == object.name) {
                missing.other.get_or_insert_with(|| (key.clone(), state));
            }
        }
        Ok(missing)
    }

    fn explain_missing(
        &self,
        missing: &[MissingName<'_>],
        reader: &KeyReader,
        candidates: &Candidates,
    ) -> Result<(), KeyReadError> {
        let point = candidates.keyspace.point;
        let scope = self.selection.query.scope();

        if let Some(since) = self.args.deleted_since {
            for MissingName { name, other } in missing {
                let reason = match other {
                    Some((_, state)) if state.lifecycle.exists() => {
                        format!("exists at revision {}", point.revision)
                    }
                    Some(_) | None => format!("has no deletion since {since:.0} in the backup"),
                };
                output::warn(COMMAND, &format!("\"{name}\" ({scope}) {reason}"));
            }
            return Ok(());
        }

        let deleted = missing.iter().filter_map(|missing| missing.other.as_ref());
        let deleted: Vec<_> = deleted.map(|(key, _)| key.as_slice()).collect();
        let deletions = trace_deletions(reader, point, &deleted, &self.decoding.keys)?;
        for MissingName { name, other } in missing {
            let deletion = other.as_ref().and_then(|(key, _)| deletions.get(key));
            output::warn(
                COMMAND,
                &not_found(&format!("\"{name}\" ({scope})"), point, deletion),
            );
        }
        Ok(())
    }

    fn summarize(&self, candidates: &Candidates, counts: Counts) {
        let point = candidates.keyspace.point;
        let scope = self.selection.query.scope();
        let end = format!("revision {} of timeline {}", point.revision, point.timeline);
        let selection = match self.args.deleted_since {
            Some(since) => format!("({scope}) deleted between {since:.0} and {end}"),
            None if counts.selected == 0 => {
                format!(
                    "({scope}) at {end}; to select deleted objects, add --deleted-since with a time such as '1h ago'"
                )
            }
            None => format!("({scope}) at {end}"),
        };

        if self.args.export {
            let selected = counted(counts.selected, "object");
            output::warn(
                COMMAND,
                &format!("exported {} of {selected} {selection}", counts.printed),
            );
        } else if counts.printed == 0 {
            output::warn(COMMAND, &format!("no objects to print {selection}"));
        }
    }
}
