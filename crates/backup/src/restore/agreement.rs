//! Compares overlapping and late snapshots by content, without restoring them.

use std::path::Path;

use druid_backup_core::agreement::Comparison;
use druid_backup_core::listing::Listing;
use druid_backup_core::restorable::{Read, ReadSoFar, pending_comparisons};
use druid_store::location::Location;
use tokio::runtime::Handle;

use super::evidence::Evidence;
use super::progress::Unobserved;
use super::read::ReadError;
use super::survey_error::SurveyError;

/// Adds the comparisons of a restore of the latest revision to `known`, from which `restorable::predict` decides.
/// `spool` needs space for one uncompressed full snapshot.
pub(crate) fn verify(
    runtime: &Handle,
    location: &Location,
    listing: &Listing,
    known: &mut ReadSoFar,
    spool: &Path,
) -> Result<(), Box<SurveyError>> {
    compare(runtime, location, known, spool, |known| {
        pending_comparisons(listing, known)
    })
}

/// Compares all overlapping deltas of the selected timeline, including those that only an earlier target needs.
pub(crate) fn compare_overlaps(
    runtime: &Handle,
    location: &Location,
    listing: &Listing,
    known: &mut ReadSoFar,
    spool: &Path,
) -> Result<(), Box<SurveyError>> {
    let mut all = listing
        .overlaps()
        .into_iter()
        .map(|(one, other)| Comparison::between(one, other));
    compare(runtime, location, known, spool, |known| {
        let missing = all.find(|it| !known.compared.contains_key(it))?;
        Some(vec![missing])
    })
}

fn compare(
    runtime: &Handle,
    location: &Location,
    known: &mut ReadSoFar,
    spool: &Path,
    mut next: impl FnMut(&ReadSoFar) -> Option<Vec<Comparison>>,
) -> Result<(), Box<SurveyError>> {
    let mut evidence = Evidence::new(runtime, location, spool, known);
    while let Some(comparisons) = next(evidence.known) {
        match evidence
            .read(Read::Compare(comparisons), &Unobserved)
            .map_err(|it| *it)
        {
            Ok(()) => {}
            Err((object, ReadError::Damaged(why))) => {
                evidence.known.damaged.insert(object, why);
            }
            Err((_, ReadError::Spool(source))) => {
                let path = spool.to_owned();
                return Err(Box::new(SurveyError::Directory { path, source }));
            }
            Err((object, error @ ReadError::Store(_))) => {
                return Err(Box::new(SurveyError::Object { object, error }));
            }
        }
    }
    Ok(())
}
