//! Finds the version in the pod template, or else that of existing data.

use druid_upgrade::Record;
use druid_upgrade::etcd::version::Version;
use k8s_openapi::api::apps::v1::StatefulSet;

use super::inputs::VersionInputs;
use super::target::requested_version;
use crate::etcds::catalog::Catalog;
use crate::etcds::pinned_images::only;
use crate::etcds::releases::template_image;
use crate::etcds::selected_version::{
    agreed_version, selected_image, selected_version, version_in_selected_image,
};
use crate::render::{Images, SpecError};

/// What shows the version in the pod template.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VersionSource {
    /// All members report it for the template's image.
    Members,
    /// The StatefulSet's annotation.
    Annotation,
    /// The image that is pinned for it.
    PinnedImage,
    /// The entry of the image vector, or the custom image, that the template has.
    OfferedImage,
    /// The stored revisions of the StatefulSet.
    Revisions,
    /// The latest version that a member reports.
    LatestMember,
    /// The name of the etcd image.
    ImageName,
    /// The entry of the image vector whose sidecar image the template has.
    SidecarImage,
    /// The PVCs or the state of an earlier Etcd of the same name.
    Predecessor,
    /// Nothing: the template gets the target version.
    Target,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct KnownVersion {
    pub(super) version: Version,
    pub(super) source: VersionSource,
}

/// Returns the version that one kind of evidence shows, or `None` if there is no such evidence.
type Rule = fn(&VersionInputs<'_>) -> Option<Version>;

/// The rules, in order. Those after the annotation are for a template that etcd-druid or an earlier druid has written.
const RULES: [(VersionSource, Rule); 11] = [
    (VersionSource::Members, confirmed_report),
    (VersionSource::Members, members_of_untagged_image),
    (VersionSource::Annotation, annotation),
    (VersionSource::PinnedImage, pinned_image),
    (VersionSource::OfferedImage, offered_image),
    (VersionSource::Revisions, update_revision),
    (VersionSource::LatestMember, latest_member),
    (VersionSource::ImageName, image_name),
    (VersionSource::SidecarImage, sidecar_image),
    (VersionSource::Revisions, revisions_without_stateful_set),
    (VersionSource::Predecessor, predecessor),
];

/// Returns `None` if the Etcd is new, or if nothing shows its version.
pub(super) fn known_version(inputs: &VersionInputs<'_>) -> Option<KnownVersion> {
    RULES.into_iter().find_map(|(source, rule)| {
        // The template of an Etcd that never ran does not bind it to a version, but existing data does.
        let is_discarded =
            inputs.evidence.is_bootstrapping_again && source != VersionSource::Predecessor;
        if is_discarded {
            return None;
        }
        let version = rule(inputs)?;
        Some(KnownVersion { version, source })
    })
}

/// Returns the version that the members report for the template's image.
pub(super) fn reported_version(inputs: &VersionInputs<'_>) -> Option<Version> {
    // The engine verifies the members of a version change itself, and reverts one that reports another version. A
    // takeover keeps the version that it has found, so that it restarts no member.
    let is_switching = inputs.record.is_some_and(Record::is_switching_version);
    if is_switching || inputs.taken_over.is_some() {
        return None;
    }

    version_in_selected_image(inputs.set?, inputs.pods, inputs.running)
}

/// Returns the version on which a recreated Etcd starts, or `None` if any version will do.
pub(super) fn predecessor_version(
    inputs: &VersionInputs<'_>,
) -> Result<Option<Version>, SpecError> {
    let Some(predecessor) = inputs.predecessor else {
        return Ok(None);
    };
    let requested = requested_version(inputs, None).unwrap_or_default();
    predecessor.version(inputs.spec, inputs.catalog, requested)
}

/// The members override the version that the image declares, because the image of a new Etcd gets no image check. If the
/// two differ, a request for the declared version leads to an ordinary version change, whose image check refuses the image.
///
/// The report must be from the start of the reconcile, where the revisions and the record are corrected with it.
fn confirmed_report(inputs: &VersionInputs<'_>) -> Option<Version> {
    let at_start = inputs.evidence.reported_version?;
    (reported_version(inputs) == Some(at_start)).then_some(at_start)
}

/// Only the members know the version of a custom image that declares none.
fn members_of_untagged_image(inputs: &VersionInputs<'_>) -> Option<Version> {
    let image = selected_image(inputs.set?)?;
    if inputs.catalog.custom != Some(image) || !inputs.catalog.is_untagged() {
        return None;
    }
    agreed_version(inputs.running)
}

/// The annotation changes in the same write as the template, and admission does not rewrite it.
fn annotation(inputs: &VersionInputs<'_>) -> Option<Version> {
    selected_version(inputs.set?)
}

fn pinned_image(inputs: &VersionInputs<'_>) -> Option<Version> {
    inputs.catalog.pinned.version_of(etcd_image(inputs.set)?)
}

/// Once images are pinned, any other image is a manual edit of the StatefulSet, which selects no version.
fn offered_image(inputs: &VersionInputs<'_>) -> Option<Version> {
    let catalog = inputs.catalog;
    let image = etcd_image(inputs.set)?;
    if !catalog.pinned.is_empty() {
        return None;
    }

    if catalog.custom == Some(image)
        && let Some(declared) = catalog.custom_version()
    {
        return Some(declared);
    }
    only_entry(catalog, |images| images.etcd == image)
}

fn update_revision(inputs: &VersionInputs<'_>) -> Option<Version> {
    let name = inputs.set?.status.as_ref()?.update_revision.as_ref()?;
    Some(inputs.revisions.0.get(name)?.version)
}

/// An interrupted upgrade by etcd-druid has the later of the members' versions in its template.
fn latest_member(inputs: &VersionInputs<'_>) -> Option<Version> {
    inputs.set?;
    inputs.running.iter().max().copied()
}

fn image_name(inputs: &VersionInputs<'_>) -> Option<Version> {
    inputs.catalog.releases.version_in(etcd_image(inputs.set)?)
}

/// etcd-druid's feature gate selects the images of both containers together.
fn sidecar_image(inputs: &VersionInputs<'_>) -> Option<Version> {
    let image = template_image(inputs.set?, "backup-restore")?;
    only_entry(inputs.catalog, |images| images.backup_restore == image)
}

fn revisions_without_stateful_set(inputs: &VersionInputs<'_>) -> Option<Version> {
    if inputs.set.is_some() {
        return None;
    }
    inputs.revisions.last_known_version()
}

/// [`super::Versions::check`] reports the error.
fn predecessor(inputs: &VersionInputs<'_>) -> Option<Version> {
    predecessor_version(inputs).ok()?
}

fn etcd_image(set: Option<&StatefulSet>) -> Option<&str> {
    template_image(set?, "etcd")
}

/// Returns the version of the only entry of the image vector that matches.
fn only_entry(catalog: Catalog<'_>, matches: impl Fn(&Images) -> bool) -> Option<Version> {
    let entries = catalog.releases.all().map(|it| catalog.releases.of(it));
    let (version, _) = only(entries.filter(|(_, images)| matches(images)))?;
    Some(*version)
}
