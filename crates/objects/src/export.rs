//! Decides which objects an export contains, and in which order.

mod crd;
mod manifest;
mod markers;
mod omission;
mod ownership;
#[cfg(test)]
mod tests;
mod versions;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

pub use self::manifest::ExportWarning;
pub use self::markers::{EXPORT_END, EXPORT_START, ExportNotes, NOTES_FIELD, is_truncated};
use self::omission::{Omission, omission};
pub use self::omission::{is_derived, is_plain_default_account};
pub use self::ownership::Ownership;
pub use self::versions::ServedVersions;
use crate::decode::Decoded;
use crate::key::{API_SERVICES, CRDS, ObjectKey};
use crate::problem::ObjectProblem;
use crate::secret::Secrets;

/// The resources that the API server, kubelets and controllers maintain.
const TRANSIENT: [&str; 7] = [
    "certificatesigningrequests",
    "csinodes",
    "events",
    "ipaddresses",
    "leases",
    "nodes",
    "volumeattachments",
];

/// druid's own tasks. A recreated task would run again, and a repeated restore discards the writes since the first one.
const DRUID_TASKS: [&str; 2] = [
    "druid.gardener.cloud/etcdcopybackupstasks",
    "druid.gardener.cloud/etcdopstasks",
];

/// The resources that others refer to, or that must apply to a pod from its start.
const FIRST: [&str; 17] = [
    CRDS,
    "namespaces",
    "priorityclasses",
    "runtimeclasses",
    "storageclasses",
    "persistentvolumes",
    "serviceaccounts",
    "clusterroles",
    "clusterrolebindings",
    "roles",
    "rolebindings",
    "secrets",
    "configmaps",
    "persistentvolumeclaims",
    "limitranges",
    "networkpolicies",
    "services",
];

/// The resources that could reject others: a quota until its usage is calculated, and a webhook until its pods run.
const LAST: [&str; 6] = [
    "resourcequotas",
    API_SERVICES,
    "mutatingadmissionpolicybindings",
    "validatingadmissionpolicybindings",
    "mutatingwebhookconfigurations",
    "validatingwebhookconfigurations",
];

#[derive(Debug)]
pub struct Export {
    secrets: Secrets,
    /// An object that the user has named is exported even if a controller would recreate it, or if it has finished.
    is_named: bool,
    /// The namespaces and names of the Services whose Endpoints a controller recreates.
    services_with_selector: BTreeSet<(Option<String>, String)>,
    /// The versions of the exported CRDs, by CRD name.
    served_versions: BTreeMap<String, ServedVersions>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exported {
    /// `None` if a controller recreates the object, or if the object must not run again.
    pub manifest: Option<Value>,
    pub warnings: Vec<ExportWarning>,
}

impl Export {
    pub fn new(secrets: Secrets, is_named: bool) -> Self {
        Self {
            secrets,
            is_named,
            services_with_selector: BTreeSet::new(),
            served_versions: BTreeMap::new(),
        }
    }

    /// Returns whether an object is omitted whatever its value is.
    pub fn ignores(&self, key: &ObjectKey<'_>) -> bool {
        !self.is_named
            && (TRANSIENT.contains(&key.resource)
                || DRUID_TASKS.contains(&key.resource)
                || (key.resource, key.name) == ("configmaps", "kube-root-ca.crt"))
    }

    /// Returns a sort key. Custom resources follow the built-in ones, which include their controllers.
    pub fn position(key: &ObjectKey<'_>) -> [u8; 3] {
        let rank = |list: &[&str]| {
            (1..)
                .zip(list)
                .find_map(|(rank, it)| (*it == key.resource).then_some(rank))
        };
        [
            rank(&LAST).unwrap_or(u8::MIN),
            rank(&FIRST).unwrap_or(u8::MAX),
            key.resource.contains('/').into(),
        ]
    }

    /// Prepares the next object, in the order of [`Self::position`].
    pub fn add(
        &mut self,
        key: &ObjectKey<'_>,
        decoded: Decoded,
    ) -> Result<Exported, ObjectProblem> {
        self.remember(key, &decoded.object);

        if let Some(omission) = self.omission(key, &decoded.object) {
            let warnings = match omission {
                Omission::Silent => Vec::new(),
                Omission::Reported(warning) => vec![warning],
            };
            return Ok(Exported {
                manifest: None,
                warnings,
            });
        }
        if self.secrets.hides(&decoded) {
            return Err(ObjectProblem::SecretOmitted);
        }

        let mut object = decoded.object;
        let mut warnings = manifest::prepare(key.resource, &mut object);
        warnings.extend(self.convert_to_served_version(key, &mut object));
        Ok(Exported {
            manifest: Some(object),
            warnings,
        })
    }

    /// Records what later objects depend on.
    fn remember(&mut self, key: &ObjectKey<'_>, object: &Value) {
        if key.is_crd() {
            self.served_versions
                .insert(key.name.to_owned(), ServedVersions::from_crd(object));
        } else if key.resource == "services" && object["spec"]["selector"].is_object() {
            self.services_with_selector.insert(namespaced_name(key));
        }
    }

    fn omission(&self, key: &ObjectKey<'_>, object: &Value) -> Option<Omission> {
        if self.is_named {
            return None;
        }
        if key.resource == "endpoints"
            && self.services_with_selector.contains(&namespaced_name(key))
        {
            return Some(Omission::Silent);
        }
        omission(key, object)
    }

    fn convert_to_served_version(
        &self,
        key: &ObjectKey<'_>,
        object: &mut Value,
    ) -> Option<ExportWarning> {
        let versions = self.served_versions.get(&key.type_name())?;
        let stored = object["apiVersion"].as_str()?;
        let Some(served) = versions.equivalent_of(stored) else {
            return Some(ExportWarning::UnservedVersion(stored.to_owned()));
        };

        object["apiVersion"] = served.into();
        None
    }
}

fn namespaced_name(key: &ObjectKey<'_>) -> (Option<String>, String) {
    (key.namespace.map(str::to_owned), key.name.to_owned())
}
