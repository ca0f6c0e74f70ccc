//! `druid objects`: prints or exports the Kubernetes objects in a backup. One object is decoded at a time.

mod print;

use std::cell::Cell;
use std::process::ExitCode;

use druid_backup_core::changes::Escaped;
use druid_backup_core::point::Point;
use druid_common::units::counted;
use druid_etcd_format::mvcc::KeyValue;
use druid_objects::{
    Export, LabelSelector, ObjectKey, Query, QueryError, decode, metadata, remove_managed_fields,
};
use serde_json::Value;
use thiserror::Error;

use self::print::{Layout, ObjectFormat, Printer};
use super::decoding::{Decoding, DecodingArgs, ProviderConfigError};
use super::key_reader::{EXIT_NOT_FOUND, KeyReadError, KeyReader, KeyReaderArgs, not_found};
use super::output;
use crate::restore::keyspace::Keyspace;

const COMMAND: &str = "objects";

/// Print or export the Kubernetes objects in a backup, at the latest or an earlier revision.
///
/// Selects objects as `kubectl get` does, and verifies the snapshots as `druid restore` does. Neither etcd nor an API
/// server is required. Each object has the API version in which it was stored.
#[derive(Clone, Debug, clap::Args)]
// With the store flags, the first argument is the type.
#[command(mut_args = |it| if it.get_id() == "store" { it.conflicts_with(clap::builder::Resettable::Reset) } else { it })]
#[command(after_long_help = "\
Exit codes: 0 success, 1 the revision could not be read or the type is unknown, 2 the result is incomplete, 3 a named \
object does not exist or the export is empty.

Examples:
  druid objects snapshot.db deploy,svc -A
  druid objects /backups/etcd-main cm settings -n shop --to-time '15m ago' -o yaml
  druid objects s3://bucket/etcd-main -n shop --to-revision 4711 --export --show-secrets > shop.yaml")]
pub struct Args {
    #[command(flatten)]
    source: KeyReaderArgs,
    /// Resource types, separated by commas, or TYPE/NAME. Default: every type, and the Namespace itself.
    #[arg(value_name = "TYPE")]
    types: Option<String>,
    /// The names of the objects. Default: all.
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    /// The namespace of the objects.
    #[arg(long, short, default_value = "default")]
    namespace: String,
    /// Select all namespaces. Without a TYPE, also select the cluster-scoped objects.
    #[arg(long, short = 'A')]
    all_namespaces: bool,
    /// Label selector, such as app=web,tier!=cache.
    #[arg(long, short = 'l')]
    selector: Option<LabelSelector>,
    /// The API server's --etcd-prefix.
    #[arg(long, value_name = "PREFIX", default_value = "/registry")]
    etcd_prefix: String,
    /// Print manifests for `kubectl create`, in dependency order. Secrets require --show-secrets.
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
    #[error("the backup has no Kubernetes objects below {0}; pass the API server's --etcd-prefix")]
    NoObjects(String),
    #[error(transparent)]
    Query(#[from] QueryError),
    #[error(transparent)]
    Config(#[from] ProviderConfigError),
    #[error(transparent)]
    Read(#[from] KeyReadError),
}

pub async fn run(mut args: Args) -> ExitCode {
    let result = async {
        let words = [args.source.store.take_other_argument(), args.types.take()];
        let words: Vec<_> = words
            .iter()
            .flatten()
            .chain(&args.names)
            .map(String::as_str)
            .collect();
        let query = Query::parse(&words, (!args.all_namespaces).then_some(&args.namespace))?;
        let (source, decoding) = (args.source.clone(), args.decoding.load(COMMAND)?);
        let export = args
            .export
            .then(|| Export::new(decoding.secrets, !query.names().is_empty()));
        let mut request = Request {
            args,
            query,
            decoding,
            export,
        };
        source
            .open(COMMAND, move |reader| {
                let (point, keyspace) = request.read(&reader)?;
                let printed = request.print(&keyspace)?;
                Ok(request.conclude(point, &keyspace, printed))
            })
            .await?
    };
    result
        .await
        .unwrap_or_else(|error: Error| output::fail(COMMAND, &error))
}

struct Request {
    args: Args,
    query: Query,
    decoding: Decoding,
    export: Option<Export>,
}

impl Request {
    /// Reads the keys that the query needs, and resolves its types.
    fn read(&mut self, reader: &KeyReader) -> Result<(Point, Keyspace), Error> {
        let (prefix, has_objects) = (&self.args.etcd_prefix, Cell::new(false));
        let (point, keyspace) = reader.read(self.args.source.target.target(), &|key| {
            ObjectKey::parse(prefix, key).is_some_and(|key| {
                has_objects.set(true);
                self.query.needs(&key)
            })
        })?;
        if !has_objects.get() {
            return Err(Error::NoObjects(prefix.clone()));
        }
        let mut read = Ok(());
        // The objects of an undecodable CRD still match by their plural name.
        let crds = keyspace.keys().filter_map(|key| {
            ObjectKey::parse(prefix, key).filter(ObjectKey::is_crd)?;
            let mut buffer = Vec::new();
            let record = keyspace.get(key, &mut buffer).map_err(|it| read = Err(it));
            Some(
                decode(
                    key,
                    record.ok()??.value,
                    &self.decoding.keys,
                    self.decoding.limit,
                )
                .ok()?
                .object,
            )
        });
        let resolved = self.query.resolve(
            keyspace
                .index
                .keys()
                .filter_map(|it| ObjectKey::parse(prefix, it)),
            crds,
        );
        read.map_err(KeyReadError::from)?;
        resolved?;
        Ok((point, keyspace))
    }

    fn selected<'a>(&self, key: &'a [u8]) -> Option<ObjectKey<'a>> {
        ObjectKey::parse(&self.args.etcd_prefix, key).filter(|it| self.query.selects(it))
    }

    /// Returns the number of printed objects.
    fn print(&mut self, keyspace: &Keyspace) -> Result<u64, KeyReadError> {
        let mut selected: Vec<_> = keyspace
            .keys()
            .filter_map(|it| Some((self.selected(it)?, it)))
            .collect();
        selected.sort_unstable();
        if let Some(export) = &self.export {
            selected.retain(|(it, _)| !export.ignores(it));
            selected.sort_by_cached_key(|(it, _)| Export::position(it));
        }
        let is_single = self.query.names().len() == 1 && selected.len() <= 1;
        let mut printer = Printer::new(match (self.args.output, self.args.export) {
            (None, false) => {
                Layout::table(selected.iter().map(|it| it.0), self.args.all_namespaces)
            }
            (None | Some(ObjectFormat::Yaml), true) => Layout::Documents(ObjectFormat::Yaml),
            (Some(format), _) if is_single => Layout::Documents(format),
            (Some(format), _) => Layout::List(format),
        });
        let mut buffer = Vec::new();
        for (name, key) in selected {
            if let Some(record) = keyspace.get(key, &mut buffer)?
                && let Some(object) = self.object(&name, &record)
                && printer.print(&name, record.mod_revision, object).is_err()
            {
                // `exit::after_output` reports a failure.
                break;
            }
        }
        Ok(printer.finish())
    }

    /// Returns what to print, and reports what is missing. A table lists an unreadable object too.
    fn object(&mut self, name: &ObjectKey<'_>, record: &KeyValue<'_>) -> Option<Value> {
        let (key, args) = (record.key, &self.args);
        let is_table = args.output.is_none() && !args.export;
        let mut decoded = match decode(key, record.value, &self.decoding.keys, self.decoding.limit)
        {
            Ok(decoded)
                if args.selector.as_ref().is_none_or(|selector| {
                    metadata(key, record.value, &self.decoding.keys)
                        .is_ok_and(|found| selector.matches(&found.labels))
                }) =>
            {
                decoded
            }
            Ok(_) => return None,
            Err(problem) => {
                self.decoding.report(key, &[problem]);
                return (is_table && args.selector.is_none()).then_some(Value::Null);
            }
        };
        let problems = std::mem::take(&mut decoded.problems);
        let object = if let Some(export) = &mut self.export {
            let exported = export.add(name, decoded);
            let exported = exported
                .map_err(|it| self.decoding.report(key, &[it]))
                .ok()?;
            for warning in exported.warnings {
                output::warn(
                    COMMAND,
                    &format!("warning: {}: {warning}", Escaped(key.to_vec())),
                );
            }
            exported.manifest?
        } else {
            decoded.object["metadata"]["resourceVersion"] = record.mod_revision.to_string().into();
            self.decoding.secrets.redact(&mut decoded);
            if !args.show_managed_fields {
                remove_managed_fields(&mut decoded.object);
            }
            decoded.object
        };
        self.decoding.report(key, &problems);
        Some(object)
    }

    /// Summarizes the result on standard error, and returns the exit code.
    fn conclude(&self, point: Point, keyspace: &Keyspace, printed: u64) -> ExitCode {
        let (args, mut is_missing) = (&self.args, self.args.export && printed == 0);
        let at = format!(
            "at revision {} of timeline {}",
            point.revision, point.timeline
        );
        let scope = if args.all_namespaces {
            "-A".to_owned()
        } else {
            format!("-n {}", args.namespace)
        };
        let changes = || {
            keyspace
                .index
                .iter()
                .filter_map(|(key, it)| Some((self.selected(key)?.name, it)))
        };
        for name in self.query.names() {
            let mut own = changes().filter(|it| it.0 == name).map(|it| it.1);
            if own.clone().all(|it| it.is_deletion) {
                is_missing = true;
                let deleted = own.next().map(|it| it.revision);
                output::warn(
                    COMMAND,
                    &not_found(&format!("\"{name}\" ({scope})"), point, deleted),
                );
            }
        }
        if args.export {
            let existing = changes().filter(|it| !it.1.is_deletion).count();
            let existing = counted(existing as u64, "object");
            output::warn(
                COMMAND,
                &format!("exported {printed} of {existing} ({scope}) {at}"),
            );
        } else if printed == 0 && !is_missing {
            output::warn(COMMAND, &format!("no objects to print ({scope}) {at}"));
        }
        self.decoding
            .finish()
            .or(is_missing.then(|| EXIT_NOT_FOUND.into()))
            .unwrap_or(ExitCode::SUCCESS)
    }
}
