//! Reserves a host path for the first namespace that uses it (`localStores.isolateNamespaces`).
//!
//! A Lease in the operator's namespace records the owner. Only one creation of a name succeeds, so two namespaces cannot
//! both win, and a tenant cannot change the record. The Lease outlives the Etcd, as the backups in the directory do.
//! A namespace that only reads a path reserves it too, because it could otherwise read what a later owner writes.

use std::path::{Path, PathBuf};

use druid_api::{annotation, names};
use druid_etcd_format::snapshot_file::hex;
use druid_util::sha256::Sha256;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::render::SpecError;

const COMPONENT: &str = "host-path-owner";
/// The entry of [`names::ALLOWED_NAMESPACES`] that matches every namespace.
const ALL_NAMESPACES: &str = "*";

/// The request of a namespace to mount a host path.
#[derive(Clone, Copy, Debug)]
pub struct HostPathUse<'a> {
    pub path: &'a str,
    pub namespace: &'a str,
    pub operator_namespace: &'a str,
}

impl HostPathUse<'_> {
    pub fn lease_name(&self) -> String {
        let digest = Sha256::digest(self.normalized_path());
        format!("host-path-{}", hex(&digest[..8]))
    }

    /// Returns the Lease to create if the path has no owner.
    pub fn reservation(&self) -> Lease {
        Lease {
            metadata: ObjectMeta {
                name: Some(self.lease_name()),
                namespace: Some(self.operator_namespace.to_owned()),
                labels: Some([(names::COMPONENT.to_owned(), COMPONENT.to_owned())].into()),
                annotations: Some([(names::HOST_PATH.to_owned(), self.normalized_path())].into()),
                ..ObjectMeta::default()
            },
            spec: Some(LeaseSpec {
                holder_identity: Some(self.namespace.to_owned()),
                ..LeaseSpec::default()
            }),
        }
    }

    /// Admits the owner, and the namespaces that an administrator has listed in the Lease.
    pub fn check(&self, lease: &Lease) -> Result<(), SpecError> {
        let spec = lease.spec.as_ref();
        let owner = spec.and_then(|spec| spec.holder_identity.as_deref());
        let listed = annotation(&lease.metadata, names::ALLOWED_NAMESPACES);
        let mut allowed = listed
            .iter()
            .flat_map(|list| list.split(','))
            .map(str::trim);

        if owner == Some(self.namespace)
            || allowed.any(|name| name == self.namespace || name == ALL_NAMESPACES)
        {
            return Ok(());
        }
        // The error does not name the owner, because the tenant reads it.
        Err(SpecError::HostPathReserved {
            path: self.normalized_path(),
            namespace: self.namespace.to_owned(),
            lease: self.lease_name(),
            operator_namespace: self.operator_namespace.to_owned(),
        })
    }

    /// All spellings of a directory must lead to one Lease. `localStores.hostPaths` has already ruled out `..`.
    fn normalized_path(&self) -> String {
        let normalized: PathBuf = Path::new(self.path).components().collect();
        normalized.to_string_lossy().into_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request<'a>(namespace: &'a str, path: &'a str) -> HostPathUse<'a> {
        HostPathUse {
            path,
            namespace,
            operator_namespace: "druid-system",
        }
    }

    #[test]
    fn all_spellings_of_a_directory_have_one_owner() {
        let name = request("a", "/buckets/main").lease_name();
        for path in ["/buckets/main/", "/buckets//main", "//buckets/./main/."] {
            assert_eq!(request("b", path).lease_name(), name, "{path}");
        }
        assert_ne!(request("a", "/buckets/other").lease_name(), name);
    }

    #[test]
    fn another_namespace_is_admitted_only_if_the_lease_lists_it() {
        let mut lease = request("owner", "/buckets/main").reservation();
        assert_eq!(request("owner", "/buckets/main").check(&lease), Ok(()));

        for (listed, is_admitted) in [
            ("", false),
            ("shops", false),
            ("test, shop", true),
            ("*", true),
        ] {
            let annotations = lease.metadata.annotations.get_or_insert_default();
            annotations.insert(names::ALLOWED_NAMESPACES.to_owned(), listed.to_owned());
            let checked = request("shop", "/buckets/main").check(&lease);
            assert_eq!(checked.is_ok(), is_admitted, "{listed}");
        }
    }
}
