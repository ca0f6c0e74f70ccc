//! Decides which objects an export contains, and in which order.

mod crd;
mod manifest;

use std::collections::BTreeSet;

use serde_json::Value;

pub use self::manifest::ExportWarning;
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
    /// An object that the user has named is exported even if a controller would recreate it.
    is_named: bool,
    /// The namespaces and names of the Services whose Endpoints a controller recreates.
    services_with_selector: BTreeSet<(Option<String>, String)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exported {
    /// `None` if a controller recreates the object.
    pub manifest: Option<Value>,
    pub warnings: Vec<ExportWarning>,
}

impl Export {
    pub fn new(secrets: Secrets, is_named: bool) -> Self {
        Self {
            secrets,
            is_named,
            services_with_selector: BTreeSet::new(),
        }
    }

    /// Returns whether an object is omitted whatever its value is.
    pub fn ignores(&self, key: &ObjectKey<'_>) -> bool {
        !self.is_named
            && (TRANSIENT.contains(&key.resource)
                || (key.resource, key.name) == ("configmaps", "kube-root-ca.crt"))
    }

    /// Returns a sort key. Custom resources follow the built-in ones, which include their controllers.
    pub fn position(key: &ObjectKey<'_>) -> impl Ord + use<> {
        let index = |list: &[&str]| list.iter().position(|it| *it == key.resource);
        (
            index(&LAST),
            index(&FIRST).unwrap_or(FIRST.len()),
            key.resource.contains('/'),
        )
    }

    /// Prepares the next object, in the order of [`Self::position`].
    pub fn add(
        &mut self,
        key: &ObjectKey<'_>,
        mut object: Value,
    ) -> Result<Exported, ObjectProblem> {
        if !self.is_named && self.is_recreated(key, &object) {
            let warnings = has_own_content(key, &object).then_some(ExportWarning::Omitted);
            return Ok(Exported {
                manifest: None,
                warnings: Vec::from_iter(warnings),
            });
        }
        if self.secrets.hides(&object) {
            return Err(ObjectProblem::SecretOmitted);
        }
        let warnings = manifest::prepare(key.resource, &mut object);
        Ok(Exported {
            manifest: Some(object),
            warnings,
        })
    }

    fn is_recreated(&mut self, key: &ObjectKey<'_>, object: &Value) -> bool {
        let name = (key.namespace.map(str::to_owned), key.name.to_owned());
        match key.resource {
            // A recreated PVC would get an empty volume, and the content of a namespace cannot wait for a controller.
            "persistentvolumeclaims" | "persistentvolumes" | "namespaces" => return false,
            "serviceaccounts" if key.name == "default" => return true,
            "endpoints" if self.services_with_selector.contains(&name) => return true,
            "services" if object["spec"]["selector"].is_object() => {
                self.services_with_selector.insert(name);
            }
            _ => {}
        }
        controller(object).is_some()
    }
}

fn controller(object: &Value) -> Option<&Value> {
    object["metadata"]["ownerReferences"]
        .as_array()?
        .iter()
        .find(|it| it["controller"] == true)
}

/// Returns whether the recreated object may differ, for example by a generated password.
fn has_own_content(key: &ObjectKey<'_>, object: &Value) -> bool {
    let settings = [
        "/imagePullSecrets",
        "/automountServiceAccountToken",
        "/metadata/annotations",
    ];
    match (key.resource, key.name) {
        ("serviceaccounts", "default") => settings.iter().any(|it| object.pointer(it).is_some()),
        ("secrets", _) => true,
        ("pods", _) => false,
        // Only the built-in controllers are known to derive an object entirely from its owner.
        _ => controller(object)
            .is_some_and(|it| it["apiVersion"].as_str().is_some_and(|it| it.contains('.'))),
    }
}
