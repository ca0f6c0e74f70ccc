//! Checks a sidecar's report on excess access to the backup store.

use druid_api::Etcd;
use druid_backup_core::access::Access;
use druid_operator_core::render::{Cloud, Provider, Spec};
use druid_operator_core::status::Lookup;

use super::finding::{EvidenceSource, Finding};
use super::{CheckResult, Gap};

const NO_RESULT: &str =
    "the backup store did not respond to the sidecar's probe, or has no full snapshot yet";

/// Runs the checks that the store's provider supports. `store` describes the store for a message.
pub(super) fn checks(etcd: &Etcd, store: &str, report: &Lookup<Access>) -> Vec<CheckResult> {
    let (access, why_unknown) = match report {
        Lookup::Found(access) => (*access, NO_RESULT),
        Lookup::Unknown(why) => (Access::default(), why.as_str()),
        Lookup::Missing => return Vec::new(),
    };
    let check = |what, result, finding| match result {
        Some(true) => Ok(Some((finding, EvidenceSource::Store))),
        Some(false) => Ok(None),
        None => Err(Gap::new(what, why_unknown)),
    };
    let public = check(
        "public access to the backups",
        access.anybody_reads,
        Finding::StorePublic(store.to_owned()),
    );
    let wide = check(
        "scope of the backup store credentials",
        access.sees_other_buckets,
        Finding::StoreCredentialsWide,
    );

    match provider(etcd) {
        None | Some(Provider::Unset | Provider::Local { .. }) => Vec::new(),
        Some(Provider::Ecs { .. }) => vec![public, wide],
        Some(Provider::Cloud { cloud, .. }) => match cloud {
            Cloud::S3 | Cloud::Abs | Cloud::Ocs => vec![public, wide],
            Cloud::Gcs | Cloud::Oss => vec![public],
            Cloud::Swift => Vec::new(),
        },
    }
}

fn provider(etcd: &Etcd) -> Option<Provider> {
    Some(Spec::parse(etcd).ok()?.pods.ok()?.store?.provider)
}
