//! Reports the objects that a request misses, because their keys have another prefix or an unknown layout.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fmt;

use druid_etcd_format::mvcc::KeyValue;
use druid_objects::{Query, Shortfall, Stray};

use super::{Candidates, Request};
use crate::commands::decoding::Problems;
use crate::commands::key_reader::{KeyReadError, KeyReader};
use crate::restore::keyspace::Keep;

/// The number of prefixes that an error message names.
const MAX_PREFIXES: usize = 20;

pub(super) fn is_needed(request: &Request, record: &KeyValue<'_>) -> bool {
    let selection = &request.selection;
    if request.args.ignore_other_prefixes && selection.prefixes.parse(record.key).is_none() {
        return false;
    }

    Stray::detect(&selection.prefixes, record.key, record.value)
        .is_some_and(|stray| stray.is_needed(&selection.query))
}

pub(super) fn report(
    request: &Request,
    candidates: &Candidates,
    problems: &mut Problems,
) -> Result<(), KeyReadError> {
    let selection = &request.selection;
    let mut buffer = Vec::new();

    for entry in candidates.entries() {
        let (key, state) = entry?;
        if selection.select(&key).is_none()
            && let Some(record) = candidates.keyspace.kept_version(&state, &mut buffer)?
            && let Some(shortfall) = shortfall(request, &selection.query, &record)
            && !request.is_excluded_by_labels(&record)
        {
            if request.args.export {
                problems.report_grouped(&key, &shortfall);
            } else {
                problems.warn_grouped(&key, &shortfall);
            }
        }
    }
    Ok(())
}

fn shortfall(request: &Request, query: &Query, record: &KeyValue<'_>) -> Option<Shortfall> {
    let stray = Stray::detect(&request.selection.prefixes, record.key, record.value)?;
    stray.shortfall(query, &request.decoding.keys)
}

/// The end of an error message: the prefixes that have objects, but that the request does not name.
#[derive(Debug)]
pub(super) struct OtherPrefixes(Vec<String>);

impl OtherPrefixes {
    /// Reads the backup again, because the request has kept only the keys that could match.
    pub(super) fn find(request: &Request, reader: &KeyReader) -> Result<Self, KeyReadError> {
        let found = RefCell::new(BTreeSet::<String>::new());
        let everything = Query::default();

        reader.read(request.args.source.target.target(), &|record| {
            let mut found = found.borrow_mut();
            if found.len() < MAX_PREFIXES
                && !found.iter().any(|prefix| is_below(record.key, prefix))
                && let Some(Shortfall::OtherPrefix { prefix }) =
                    shortfall(request, &everything, record)
            {
                found.insert(prefix);
            }
            Keep::Nothing
        })?;
        Ok(Self(found.into_inner().into_iter().collect()))
    }
}

fn is_below(key: &[u8], prefix: &str) -> bool {
    key.strip_prefix(prefix.as_bytes())
        .is_some_and(|rest| rest.starts_with(b"/"))
}

impl fmt::Display for OtherPrefixes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return Ok(());
        }
        write!(
            f,
            "; other values of --etcd-prefix with objects include {}",
            self.0.join(", ")
        )
    }
}
