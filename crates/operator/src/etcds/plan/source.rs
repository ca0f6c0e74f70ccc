//! Checks the source cluster that an Etcd is to join.

use druid_api::JoinedMember;
use druid_etcd::observe::Survey;
use druid_operator_core::etcds::join::{self, Refusal};
use druid_operator_core::render::peer_urls;
use druid_upgrade::etcd::cluster::Answered;
use druid_upgrade::etcd::version::Version;

use crate::etcds::observe::view::EtcdView;

/// Checks the source cluster without this Etcd's members, which an earlier Etcd of the same name may have left in
/// it.
pub(crate) fn check_members(view: &EtcdView<'_>, mut survey: Survey) -> Result<Version, Refusal> {
    let spec = &view.desired.spec;
    let own: Vec<_> = peer_urls(spec).into_iter().flat_map(|it| it.1).collect();
    survey
        .listed
        .retain(|it| !it.peer_urls.iter().any(|url| own.contains(url)));
    if let Answered::Known(members) = &mut survey.etcd.membership {
        members.retain(|member| survey.listed.iter().any(|it| it.id == member.id));
    }
    let listed = survey.listed.into_iter().map(|it| JoinedMember {
        name: it.name.0,
        peer_urls: it.peer_urls,
    });
    join::check(
        &spec.source.kept,
        &survey.etcd,
        &listed.collect::<Vec<_>>(),
        |it| own_version(view, it).is_some(),
    )
}

/// Returns the patch version of the source's minor version for which this Etcd has an image.
pub(crate) fn own_version(view: &EtcdView<'_>, source: Version) -> Option<Version> {
    let (catalog, releases) = (view.catalog(), &view.settings.releases);
    let own = match catalog.custom {
        Some(_) => Some(catalog.custom_version().unwrap_or(source)),
        None => releases.with(source).map(|it| releases.of(it).0),
    };
    own.filter(|it| it.minor == source.minor)
}
