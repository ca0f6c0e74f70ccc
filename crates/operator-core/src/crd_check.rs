//! Checks that the CRDs that the operator requires are installed and served.

use druid_api::Kind;
use druid_api::own_fields::{INSTALL_CRDS, OWN_FIELDS};
use serde_json::Value;
use thiserror::Error;

const VERSION: &str = "v1alpha1";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum DefinitionProblem {
    #[error("CRD {name} does not exist; install it: {INSTALL_CRDS}")]
    Missing { name: &'static str },
    #[error("CRD {name} does not serve {VERSION}; update it: {INSTALL_CRDS}")]
    NotServed { name: &'static str },
    /// The operator may not read the CRD, so it cannot tell a missing CRD from one that is being established.
    #[error(
        "API discovery does not list {name} as {VERSION}; if its CRD is not installed: {INSTALL_CRDS}"
    )]
    NotDiscovered { name: &'static str },
    #[error("CRD {name} is not established yet")]
    NotYet { name: &'static str },
}

impl DefinitionProblem {
    /// Returns whether the problem may be transient.
    pub fn is_transient(self) -> bool {
        match self {
            Self::NotYet { .. } | Self::NotDiscovered { .. } => true,
            Self::Missing { .. } | Self::NotServed { .. } => false,
        }
    }
}

/// A required CRD. `fields` lists the status fields that etcd-druid's version of the CRD lacks.
#[derive(Clone, Copy, Debug)]
pub struct RequiredDefinition {
    pub name: &'static str,
    pub kind: Kind,
    fields: &'static [&'static str],
}

pub const NEEDED: [RequiredDefinition; 2] = [
    RequiredDefinition {
        name: "etcds.druid.gardener.cloud",
        kind: Kind::Etcd,
        fields: &["status.upgrade", "status.observedSpec"],
    },
    RequiredDefinition {
        name: "etcdopstasks.druid.gardener.cloud",
        kind: Kind::EtcdOpsTask,
        fields: &["status.result"],
    },
];

/// Required only if the `EtcdCopyBackupsTask` controller is enabled.
pub const COPY_TASK_CRD: RequiredDefinition = RequiredDefinition {
    name: "etcdcopybackupstasks.druid.gardener.cloud",
    kind: Kind::EtcdCopyBackupsTask,
    fields: &[],
};

impl RequiredDefinition {
    /// Checks that API discovery lists the resource, given the plural names of our group and version.
    ///
    /// # Errors
    /// The resource is not listed.
    pub fn check_discovered(&self, plurals: &[String]) -> Result<(), DefinitionProblem> {
        let name = self.name;
        let is_ours = |plural: &String| name.split('.').next() == Some(plural);
        let is_listed = plurals.iter().any(is_ours);
        is_listed
            .then_some(())
            .ok_or(DefinitionProblem::NotDiscovered { name })
    }

    /// Checks the stored CRD (`None`: there is none), and returns those of our fields that it prunes.
    ///
    /// # Errors
    /// The resource is not served.
    pub fn check(&self, stored: Option<&Value>) -> Result<Vec<&'static str>, DefinitionProblem> {
        let name = self.name;
        let stored = stored.ok_or(DefinitionProblem::Missing { name })?;
        let versions = stored["spec"]["versions"].as_array();
        let ours = versions
            .into_iter()
            .flatten()
            .find(|it| it["name"] == VERSION && it["served"] == true)
            .ok_or(DefinitionProblem::NotServed { name })?;
        let schema = &ours["schema"]["openAPIV3Schema"];
        let is_pruned = |field: &&str| {
            let mut steps = field.split('.');
            let found = steps.try_fold(schema, |at, step| at["properties"].get(step));
            found.is_none()
        };
        let conditions = stored["status"]["conditions"].as_array();
        let established = |it: &Value| it["type"] == "Established" && it["status"] == "True";
        if conditions.into_iter().flatten().any(established) {
            let spec = OWN_FIELDS
                .iter()
                .filter(|_| self.kind == Kind::Etcd)
                .map(|it| it.path());
            Ok(spec
                .chain(self.fields.iter().copied())
                .filter(is_pruned)
                .collect())
        } else {
            Err(DefinitionProblem::NotYet { name })
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn stored(kind: Kind) -> Value {
        let mut stored = kind.definition().unwrap();
        stored["status"] = json!({ "conditions": [{ "type": "Established", "status": "True" }] });
        stored
    }

    /// Returns the outermost fields below `path` that etcd-druid's CRD lacks.
    fn added_fields(schema: &Value, path: &str) -> Vec<String> {
        let upstream = include_str!("../tests/etcd-druid-output/schema-v0.40.txt");
        if !upstream.contains(&format!("Etcd.{path} ")) {
            return vec![path.to_owned()];
        }
        let properties = schema["properties"].as_object().into_iter().flatten();
        properties
            .flat_map(|(name, property)| added_fields(property, &format!("{path}.{name}")))
            .collect()
    }

    #[test]
    fn every_field_that_etcd_druid_lacks_is_an_own_field() {
        let crd = stored(Kind::Etcd);
        let root = &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
        let mut added = added_fields(&root["properties"]["spec"], "spec");

        // etcd-druid had this field until v0.38.
        added.retain(|path| path != "spec.etcd.additionalAdvertisePeerURLs");
        // Earlier versions lack this field.
        added.push("spec.schedulingConstraints.tolerations".to_owned());
        added.sort();
        assert_eq!(added, OWN_FIELDS.map(druid_api::own_fields::OwnField::path));
    }

    #[test]
    fn druid_crds_pass_the_check() {
        for needed in NEEDED.into_iter().chain([COPY_TASK_CRD]) {
            let stored = stored(needed.kind);
            assert_eq!(stored["metadata"]["name"], needed.name);
            assert_eq!(needed.check(Some(&stored)), Ok(Vec::new()));
        }
    }

    #[test]
    fn crd_problems_include_a_remedy() {
        let [etcds, tasks] = NEEDED;
        let problems_of = |needed: RequiredDefinition, stored: Option<&Value>| {
            let problem = needed.check(stored).unwrap_err();
            (problem.to_string(), problem.is_transient())
        };
        let remedy = "druid crds | kubectl apply";
        let (missing, passes) = problems_of(tasks, None);
        assert!(missing.contains("etcdopstasks") && missing.contains(remedy) && !passes);

        let mut foreign = stored(Kind::Etcd);
        let status = "/spec/versions/0/schema/openAPIV3Schema/properties/status/properties";
        let fields = foreign.pointer_mut(status).and_then(Value::as_object_mut);
        fields.unwrap().remove("upgrade");
        assert_eq!(etcds.check(Some(&foreign)), Ok(vec!["status.upgrade"]));

        let discovered = ["etcds".to_owned(), "etcdopstasks/status".to_owned()];
        assert_eq!(etcds.check_discovered(&discovered), Ok(()));
        assert!(
            tasks
                .check_discovered(&discovered)
                .unwrap_err()
                .is_transient()
        );

        let mut other = stored(Kind::Etcd);
        other["spec"]["versions"][0]["served"] = json!(false);
        assert!(problems_of(etcds, Some(&other)).0.contains("v1alpha1"));

        let fresh = Kind::Etcd.definition().unwrap();
        assert!(problems_of(etcds, Some(&fresh)).1);
    }
}
