//! Converts a custom resource that is stored in a version that its CRD does not serve.

use serde_json::Value;

/// The versions in which the API server accepts the resources of a CRD.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServedVersions {
    api_versions: Vec<String>,
    has_conversion_webhook: bool,
}

impl ServedVersions {
    pub fn from_crd(crd: &Value) -> Self {
        let spec = &crd["spec"];
        let group = spec["group"].as_str().unwrap_or_default();

        let versions = spec["versions"].as_array().into_iter().flatten();
        let mut served: Vec<_> = versions
            .filter(|version| version["served"] == true)
            .collect();
        // The storage version is preferred, because the schema of another version could prune further fields.
        served.sort_by_key(|version| version["storage"] != true);

        let names = served.iter().filter_map(|version| version["name"].as_str());
        Self {
            api_versions: names.map(|name| format!("{group}/{name}")).collect(),
            has_conversion_webhook: spec["conversion"]["strategy"] == "Webhook",
        }
    }

    pub fn count(&self) -> usize {
        self.api_versions.len()
    }

    /// Returns the `apiVersion` with which a stored object can be created. Without a webhook, the API server also
    /// converts an object by changing only that field.
    pub fn equivalent_of(&self, stored: &str) -> Option<&str> {
        let mut served = self.api_versions.iter().map(String::as_str);
        match served.clone().find(|version| *version == stored) {
            None if !self.has_conversion_webhook => served.next(),
            same => same,
        }
    }
}
