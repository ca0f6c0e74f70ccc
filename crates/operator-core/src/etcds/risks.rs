//! Finds the settings with which an Etcd works today, but is unsafe. The operator reports each once in a Warning Event,
//! and `kubectl druid doctor` lists them.

use std::collections::BTreeMap;

use druid_upgrade::etcd::version::Minor;
use druid_upgrade::problem::Diagnostic;
use k8s_openapi::api::core::v1::Pod;
use thiserror::Error;

use crate::render::{Provider, Spec, required_pods};

/// The latest minor version for which the etcd project publishes no more fixes.
const END_OF_LIFE: Minor = Minor::new(3, 4);

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Risk {
    #[error("etcd {0} has reached its end of life, and gets no security fixes")]
    EndOfLife(Minor),
    #[error(
        "{members} of {replicas} members run on node {node}, so the loss of that node stops the cluster"
    )]
    QuorumOnOneNode {
        node: String,
        members: u16,
        replicas: u16,
    },
    #[error("spec.backup.store.provider is not set, so no backups are taken")]
    StoreWithoutProvider,
    #[error(
        "the Local backup store is a separate directory on each node, and the Kubernetes cluster has several nodes: a \
         restore can find outdated backups or none"
    )]
    LocalStoreOnSeveralNodes,
}

impl Diagnostic for Risk {
    fn code(&self) -> &'static str {
        match self {
            Self::EndOfLife(_) => "VersionEndOfLife",
            Self::QuorumOnOneNode { .. } => "QuorumOnOneNode",
            Self::StoreWithoutProvider => "StoreWithoutProvider",
            Self::LocalStoreOnSeveralNodes => "LocalStoreOnSeveralNodes",
        }
    }

    fn remedy(&self) -> String {
        let remedy = match self {
            Self::EndOfLife(_) => {
                "run `kubectl druid upgrade start NAME --to 3.5`, which sets spec.upgrade.version, or enable the operator's \
                 feature gate UpgradeEtcdVersion"
            }
            Self::QuorumOnOneNode { .. } => {
                "spread the members with spec.schedulingConstraints, and delete one pod on that node at a time so that \
                 it is scheduled again; replace the member instead if its volume is bound to that node"
            }
            Self::StoreWithoutProvider => {
                "set the provider, such as S3, or remove spec.backup.store"
            }
            Self::LocalStoreOnSeveralNodes => {
                "use an object store, unless the directory is a file system that all nodes share"
            }
        };
        remedy.to_owned()
    }
}

#[derive(Clone, Copy, Debug)]
pub struct RiskInputs<'a> {
    pub spec: &'a Spec,
    /// The version that the members run, or are being upgraded to.
    pub version: Option<Minor>,
    pub pods: &'a [&'a Pod],
    /// Whether the Kubernetes cluster has several nodes. With one node, no placement is safer than another.
    pub has_several_nodes: bool,
}

impl RiskInputs<'_> {
    pub fn risks(&self) -> Vec<Risk> {
        let mut risks = Vec::new();
        if let Some(version) = self.version.filter(|version| *version <= END_OF_LIFE) {
            risks.push(Risk::EndOfLife(version));
        }
        if provider(self.spec) == Some(&Provider::Unset) {
            risks.push(Risk::StoreWithoutProvider);
        }

        if self.has_several_nodes {
            risks.extend(self.quorum_on_one_node());
            if let Some(Provider::Local { .. }) = provider(self.spec) {
                risks.push(Risk::LocalStoreOnSeveralNodes);
            }
        }
        risks
    }

    fn quorum_on_one_node(&self) -> Option<Risk> {
        let replicas = self.spec.replicas;
        if replicas <= 1 {
            return None;
        }

        let mut members_by_node = BTreeMap::new();
        for node in self.pods.iter().filter_map(|pod| node_of(pod)) {
            *members_by_node.entry(node).or_insert(0) += 1;
        }
        let quorum = required_pods(replicas);
        let (node, members) = members_by_node
            .into_iter()
            .find(|(_, members)| *members >= quorum)?;
        Some(Risk::QuorumOnOneNode {
            node: node.clone(),
            members,
            replicas,
        })
    }
}

/// The nodes on which pods were seen. The operator may not read Nodes, so the members of all Etcds are its evidence.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum SeenNodes {
    #[default]
    None,
    One(String),
    Several,
}

impl SeenNodes {
    pub fn note<'a>(&mut self, pods: impl IntoIterator<Item = &'a Pod>) {
        for node in pods.into_iter().filter_map(node_of) {
            match self {
                Self::None => *self = Self::One(node.clone()),
                Self::One(known) if known != node => *self = Self::Several,
                Self::One(_) | Self::Several => {}
            }
        }
    }
}

fn provider(spec: &Spec) -> Option<&Provider> {
    Some(&spec.pods.as_ref().ok()?.store.as_ref()?.provider)
}

fn node_of(pod: &Pod) -> Option<&String> {
    pod.spec.as_ref()?.node_name.as_ref()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    /// Returns the codes for an Etcd with one member on each of `nodes`.
    fn codes(
        minor: u16,
        backup: &Value,
        nodes: &[&str],
        has_several_nodes: bool,
    ) -> Vec<&'static str> {
        let etcd = json!({
            "metadata": { "name": "m", "namespace": "n", "uid": "u" },
            "spec": { "replicas": nodes.len(), "labels": {}, "etcd": {}, "backup": backup },
        });
        let pods: Vec<Pod> = nodes
            .iter()
            .map(|node| from_value(json!({ "spec": { "nodeName": node } })).unwrap())
            .collect();

        let inputs = RiskInputs {
            spec: &Spec::parse(&from_value(etcd).unwrap()).unwrap(),
            version: Some(Minor::new(3, minor)),
            pods: &pods.iter().collect::<Vec<_>>(),
            has_several_nodes,
        };
        inputs.risks().iter().map(Risk::code).collect()
    }

    #[test]
    fn an_old_version_and_a_store_without_a_provider_are_risks() {
        let store = json!({ "store": { "container": "bucket", "prefix": "m" } });
        assert_eq!(codes(4, &json!({}), &["a"], true), ["VersionEndOfLife"]);
        assert_eq!(codes(5, &store, &["a"], true), ["StoreWithoutProvider"]);
    }

    #[test]
    fn a_quorum_on_one_node_is_a_risk_only_if_there_is_another_node() {
        for (nodes, has_several_nodes, is_risk) in [
            (&["a", "a", "b"][..], true, true),
            (&["a", "b", "c"], true, false),
            (&["a", "a", "b", "b", "c"], true, false),
            (&["a", "a", "a"], true, true),
            (&["a", "a", "a"], false, false),
            (&["a"], true, false),
        ] {
            let codes = codes(5, &json!({}), nodes, has_several_nodes);
            assert_eq!(
                codes == ["QuorumOnOneNode"],
                is_risk,
                "{nodes:?}: {codes:?}"
            );
        }
    }
}
