//! Whether the custom resources are defined as the operator needs them.

use serde_json::Value;
use thiserror::Error;

use crate::api::Kind;

/// Our version.
const VERSION: &str = "v1alpha1";
/// What to do about it.
const REMEDY: &str = "druid crds | kubectl apply --server-side -f -";

/// A definition that the operator cannot work with.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum DefinitionProblem {
    #[error("there is no custom resource {name}: {REMEDY}")]
    Missing { name: &'static str },
    /// It does not have our version.
    #[error("custom resource {name} is not served as {VERSION}: {REMEDY}")]
    NotServed { name: &'static str },
    /// The operator may not read the CRD, so it cannot tell a missing CRD from one that is being established.
    #[error(
        "API discovery does not list {name} as {VERSION}; if its CRD is not installed: {REMEDY}"
    )]
    NotDiscovered { name: &'static str },
    /// It was applied a moment ago.
    #[error("custom resource {name} is not served yet")]
    NotYet { name: &'static str },
}

impl DefinitionProblem {
    /// Whether it passes by itself.
    pub fn passes(self) -> bool {
        match self {
            Self::NotYet { .. } | Self::NotDiscovered { .. } => true,
            Self::Missing { .. } | Self::NotServed { .. } => false,
        }
    }
}

/// What the operator needs: a kind, the name of its definition, and which fields of ours etcd-druid's
/// own definition has not.
#[derive(Clone, Copy, Debug)]
pub struct RequiredDefinition {
    /// The name of the `CustomResourceDefinition`.
    pub name: &'static str,
    /// The kind.
    pub kind: Kind,
    fields: &'static [&'static str],
}

/// All that it needs.
pub const NEEDED: [RequiredDefinition; 2] = [
    RequiredDefinition {
        name: "etcds.druid.gardener.cloud",
        kind: Kind::Etcd,
        fields: &["spec.upgrade", "status.upgrade", "status.observedSpec"],
    },
    RequiredDefinition {
        name: "etcdopstasks.druid.gardener.cloud",
        kind: Kind::EtcdOpsTask,
        fields: &["status.result"],
    },
];

/// What it needs where it copies backups.
pub const NEEDED_FOR_COPIES: RequiredDefinition = RequiredDefinition {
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
            Ok(self.fields.iter().copied().filter(is_pruned).collect())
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

    #[test]
    fn our_own_definitions_are_what_is_needed() {
        for needed in NEEDED.into_iter().chain([NEEDED_FOR_COPIES]) {
            let stored = stored(needed.kind);
            assert_eq!(stored["metadata"]["name"], needed.name);
            assert_eq!(needed.check(Some(&stored)), Ok(Vec::new()));
        }
    }

    #[test]
    fn what_is_missing_is_told_with_the_remedy() {
        let [etcds, tasks] = NEEDED;
        let problems_of = |needed: RequiredDefinition, stored: Option<&Value>| {
            let problem = needed.check(stored).unwrap_err();
            (problem.to_string(), problem.passes())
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
        assert!(tasks.check_discovered(&discovered).unwrap_err().passes());

        let mut other = stored(Kind::Etcd);
        other["spec"]["versions"][0]["served"] = json!(false);
        assert!(problems_of(etcds, Some(&other)).0.contains("v1alpha1"));

        let fresh = Kind::Etcd.definition().unwrap();
        assert!(problems_of(etcds, Some(&fresh)).1);
    }
}
