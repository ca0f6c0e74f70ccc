//! What the data of an Etcd was created with: its TLS setting, and the source of a clone.
//!
//! The record is in a ConfigMap without an owner, because it must outlive the Etcd as the PVCs do. It counts only for an Etcd
//! that inherits the data. Data without a record predates the record, and keeps the behaviour of that time.
//!
//! The default for TLS is written into the spec, so every controller and the plugin see the same setting. It is no default of
//! the CRD, which the API server would also apply to existing Etcds. etcd-druid's CRD prunes the field, which exempts its Etcds.

use druid_api::names::DISABLE_RUNTIME_COMPONENTS;
use druid_api::{BootstrapRestore, Etcd, Store, annotation};
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::render::SpecError;

/// The ConfigMap's only key.
const KEY: &str = "origin.json";

pub fn config_map_name(etcd_name: &str) -> String {
    format!("{etcd_name}-druid-origin")
}

/// The field names are a stored format.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Origin {
    has_managed_tls: bool,
    /// Set once a clone has restored its source. A failed attempt leaves an empty PVC, which must not block the next.
    #[serde(skip_serializing_if = "Option::is_none")]
    clone: Option<CompletedClone>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct CompletedClone {
    restore: BootstrapRestore,
    /// The clone's own backups have its data too.
    own_store: Option<Store>,
}

impl CompletedClone {
    fn from_spec(etcd: &Etcd) -> Option<Self> {
        let restore = &etcd.spec.bootstrap.as_ref()?.restore;
        Some(Self {
            restore: BootstrapRestore {
                store: restore.store.as_ref().map(location),
                encryption: None,
                ..restore.clone()
            },
            own_store: etcd.spec.backup.store.as_ref().map(location),
        })
    }
}

/// Other credentials select no other data.
fn location(store: &Store) -> Store {
    Store {
        secret_ref: None,
        ..store.clone()
    }
}

impl Origin {
    /// A missing or unreadable record counts as empty.
    pub fn from_config_map(config_map: Option<&ConfigMap>) -> Self {
        let text = config_map.and_then(|config_map| config_map.data.as_ref()?.get(KEY));
        text.and_then(|text| serde_json::from_str(text).ok())
            .unwrap_or_default()
    }

    pub fn to_config_map(&self, etcd_name: &str) -> ConfigMap {
        ConfigMap {
            metadata: ObjectMeta {
                name: Some(config_map_name(etcd_name)),
                ..ObjectMeta::default()
            },
            data: Some([(KEY.to_owned(), json!(self).to_string())].into()),
            ..ConfigMap::default()
        }
    }

    /// Returns whether a new Etcd that [lacks a TLS setting](lacks_tls_setting) gets managed TLS.
    pub fn defaults_to_managed_tls(&self, inherits_volumes: bool) -> bool {
        !inherits_volumes || self.has_managed_tls
    }

    /// Returns the record for a new Etcd, whose spec has its defaults.
    ///
    /// # Errors
    /// Fails if the Etcd requests a clone, but would start with the data of another.
    pub fn for_new_etcd(&self, etcd: &Etcd, inherits_volumes: bool) -> Result<Self, SpecError> {
        let own_store = etcd.spec.backup.store.as_ref().map(location);
        let is_inherited = |clone: &&CompletedClone| {
            inherits_volumes || (own_store.is_some() && own_store == clone.own_store)
        };
        let inherited = self.clone.as_ref().filter(is_inherited);

        if let (Some(inherited), Some(requested)) = (inherited, CompletedClone::from_spec(etcd))
            && inherited.restore != requested.restore
        {
            let name = etcd.metadata.name.as_deref().unwrap_or_default();
            return Err(SpecError::CloneTargetChanged {
                config_map: config_map_name(name),
            });
        }
        Ok(Self {
            has_managed_tls: etcd.spec.has_managed_tls(),
            clone: inherited.cloned(),
        })
    }

    /// Returns the record after the first member of a clone has started.
    #[must_use]
    pub fn with_clone(&self, etcd: &Etcd) -> Self {
        Self {
            has_managed_tls: self.has_managed_tls,
            clone: CompletedClone::from_spec(etcd).or_else(|| self.clone.clone()),
        }
    }
}

/// Returns the spec that the operator has applied last. A new Etcd has none.
pub fn applied_spec(etcd: &Etcd) -> Option<&Value> {
    etcd.status.as_ref()?.observed_spec.as_ref()
}

/// Returns whether the spec leaves TLS to the default, and managed TLS can work with it.
pub fn lacks_tls_setting(etcd: &Etcd) -> bool {
    let spec = &etcd.spec;
    let has_setting = spec.tls.as_ref().is_some_and(|tls| tls.managed.is_some())
        || spec.etcd.client_url_tls.is_some()
        || spec.etcd.peer_url_tls.is_some()
        || spec.backup.tls.is_some();

    // The managed certificates have only the DNS names of this Etcd's pods, and only those pods trust their CA.
    let has_outside_members = spec.etcd.bootstrap_with_existing_cluster.is_some()
        || spec.external_addresses().is_some()
        || annotation(&etcd.metadata, DISABLE_RUNTIME_COMPONENTS).is_some();
    let has_outside_urls = spec.etcd.additional_advertised_urls.is_some()
        || spec.etcd.additional_advertise_peer_urls.is_some();

    !has_setting && !has_outside_members && !has_outside_urls
}

/// Returns the merge patch that enables managed TLS in this version of the Etcd.
pub fn managed_tls_patch(etcd: &Etcd) -> Value {
    json!({
        "metadata": { "resourceVersion": etcd.metadata.resource_version },
        "spec": { "tls": { "managed": true } },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn etcd(edit: impl FnOnce(&mut Value)) -> Etcd {
        let mut spec = json!({ "replicas": 1, "labels": {}, "etcd": {}, "backup": {} });
        edit(&mut spec);
        serde_json::from_value(json!({ "metadata": { "name": "main" }, "spec": spec })).unwrap()
    }

    fn clone(revision: i64, own_prefix: &str, secret: &str) -> Etcd {
        etcd(|spec| {
            let source = json!({ "prefix": "source", "secretRef": { "name": secret } });
            spec["bootstrap"]["restore"] = json!({ "store": source, "revision": revision });
            spec["backup"]["store"]["prefix"] = json!(own_prefix);
        })
    }

    #[test]
    fn any_tls_setting_or_outside_member_rules_out_the_default() {
        assert!(lacks_tls_setting(&etcd(|_| {})));
        assert!(lacks_tls_setting(&etcd(|spec| {
            spec["tls"]["dnsNames"] = json!(["etcd.example.org"]);
        })));

        let secrets = json!({ "tlsCASecretRef": {}, "serverTLSSecretRef": {} });
        let source = json!({ "members": [], "clientEndpoints": [] });
        for (section, field, value) in [
            ("tls", "managed", json!(false)),
            ("etcd", "clientUrlTls", secrets.clone()),
            ("etcd", "peerUrlTls", secrets.clone()),
            ("backup", "tls", secrets),
            ("etcd", "bootstrapWithExistingCluster", source),
        ] {
            let etcd = etcd(|spec| spec[section][field] = value);
            assert!(!lacks_tls_setting(&etcd), "{field}");
        }
        assert!(!lacks_tls_setting(&etcd(|spec| {
            spec["externallyManagedMemberAddresses"] = json!(["192.0.2.1"]);
        })));
    }

    #[test]
    fn clone_with_another_target_is_refused_only_if_it_inherits_data() {
        let stored = Origin::default().with_clone(&clone(5, "own", "a"));
        let origin = Origin::from_config_map(Some(&stored.to_config_map("main")));

        for (what, etcd, inherits_volumes, is_refused) in [
            ("on the PVCs", &clone(6, "unused", "a"), true, true),
            ("on the backups", &clone(6, "own", "a"), false, true),
            ("on neither", &clone(6, "unused", "a"), false, false),
            ("other credentials", &clone(5, "own", "b"), true, false),
            ("without spec.bootstrap", &etcd(|_| {}), true, false),
        ] {
            let result = origin.for_new_etcd(etcd, inherits_volumes);
            assert_eq!(result.is_err(), is_refused, "{what}");
        }

        let older_clone = Origin::default().for_new_etcd(&clone(6, "own", "a"), true);
        assert_eq!(older_clone, Ok(Origin::default()));
    }
}
