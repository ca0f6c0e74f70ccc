//! The operator's state `ConfigMaps`. They hold the fields of an Etcd that etcd-druid's CRD prunes.

use std::collections::BTreeMap;

use druid_api::names;
use druid_operator_core::etcds::state;
use k8s_openapi::api::core::v1::ConfigMap;
use kube_core::ResourceExt as _;

use super::etcd_object::EtcdObject;
use super::target::Key;

/// State `ConfigMaps`, by the Etcd that each belongs to.
#[derive(Clone, Debug, Default)]
pub struct StoredStates(BTreeMap<Key, ConfigMap>);

impl StoredStates {
    /// The label selector of all state `ConfigMaps`.
    pub fn selector() -> String {
        format!("{}={}", names::COMPONENT, state::COMPONENT)
    }

    /// Adds or replaces a ConfigMap, and returns the key of its Etcd. Other `ConfigMaps` are ignored.
    pub fn insert(&mut self, config_map: ConfigMap) -> Option<Key> {
        let key = etcd_of(&config_map)?;
        self.0.insert(key.clone(), config_map);
        Some(key)
    }

    pub fn contains(&self, etcd: &Key) -> bool {
        self.0.contains_key(etcd)
    }

    /// Removes a ConfigMap, and returns the key of its Etcd.
    pub fn remove(&mut self, config_map: &ConfigMap) -> Option<Key> {
        let removed = self.0.remove_entry(&etcd_of(config_map)?);
        removed.map(|(key, _)| key)
    }

    /// An Etcd as the API server returned it, with the fields that its CRD may have pruned.
    pub fn restore(&self, mut object: EtcdObject) -> EtcdObject {
        let config_map = self.0.get(&object.key());
        if let Ok(etcd) = &mut object.etcd {
            state::restore(etcd, config_map);
        }
        object
    }
}

impl EtcdObject {
    /// Whether the Etcd has a status without the fields that mirror its state ConfigMap.
    pub fn needs_stored_state(&self) -> bool {
        let status = self.status();
        status.is_some_and(|it| it.observed_spec.is_none() && it.upgrade.is_none())
    }
}

fn etcd_of(config_map: &ConfigMap) -> Option<Key> {
    let etcd = config_map.labels().get(names::PART_OF)?;
    let key = (config_map.namespace()?, etcd.clone());
    (config_map.name_any() == state::config_map_name(etcd)).then_some(key)
}
