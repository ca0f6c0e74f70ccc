//! Renders the Etcd's objects.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use druid_operator_core::etcds::departed::remaining_addresses;
use druid_operator_core::etcds::{NoImage, store_selected_version};
use druid_operator_core::render::{self, Objects, RenderInputs};
use druid_upgrade::etcd::version::Version;

use crate::etcds::observe::view::EtcdView;

pub(crate) fn render_inputs<'a>(view: &'a EtcdView<'_>, version: Version) -> RenderInputs<'a> {
    let releases = &view.settings.releases;
    let release = releases.release_for(version);
    RenderInputs {
        release,
        images: &releases.of(release).1,
        live_images: &releases.of(release).1,
        settings: &view.settings.render,
        host_paths: &view.desired.host_paths,
    }
}

/// Renders the Etcd's objects with the pinned image of a version.
pub(crate) fn rendered(view: &EtcdView<'_>, version: Version) -> Result<Objects, NoImage> {
    let image = view.catalog().image(version)?;
    let departed = remaining_addresses(view.spec(), &view.observed.objects.leases);
    let spec = view.spec().with_etcd_image(image).with_addresses(departed);
    let mut objects = render::objects(&spec, &render_inputs(view, version));
    if let Ok(set) = &mut objects.stateful_set {
        store_selected_version(set, version, image);
    }
    if view.role().is_shared() {
        objects.detach();
    }
    Ok(objects)
}

/// Returns a fingerprint of all render inputs and of the observed StatefulSet.
pub(crate) fn render_fingerprint(view: &EtcdView<'_>, version: Version, budget: i32) -> u64 {
    let mut hasher = DefaultHasher::new();
    let set = view.observed.objects.set.iter().map(|it| &it.metadata);
    for it in set.chain([&view.etcd.metadata]) {
        (&it.uid, it.generation, &it.labels, &it.annotations).hash(&mut hasher);
        it.owner_references.as_ref().map(Vec::len).hash(&mut hasher);
    }
    // The generation is not enough: the effective spec can be the previous one, include members that are
    // leaving, or postpone a lower quota.
    (
        view.desired.newest,
        view.spec().replicas,
        view.spec().config.quota,
        view.spec().source.dropped.len(),
        view.spec().bootstrap.is_some(),
        remaining_addresses(view.spec(), &view.observed.objects.leases),
    )
        .hash(&mut hasher);
    let image = view.catalog().image(version).ok();
    (version, image, &view.desired.host_paths.by_secret).hash(&mut hasher);
    (budget, view.role()).hash(&mut hasher);
    view.state.tls.annotations().hash(&mut hasher);
    hasher.finish()
}
