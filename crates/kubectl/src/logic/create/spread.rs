//! The topology spread constraints of a new Etcd.
//!
//! A required anti-affinity would keep two of three members pending on a single node. The skew of a spread constraint
//! counts only the nodes that exist, so members share a node only if every node has one.
//!
//! The skew does not count a cordoned node either. During a drain, the evicted member would therefore join another
//! member, and stay there. With `minDomains`, it waits for a free node instead. A Kubernetes cluster with fewer nodes
//! could then never start all members, so the default sets that field only if enough nodes exist.

use std::collections::{BTreeMap, BTreeSet};

use druid_api::{Etcd, SchedulingConstraints};
use k8s_openapi::api::core::v1::{Node, TopologySpreadConstraint};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube_core::ResourceExt as _;

use super::{CreateOptions, CreateWarning};

const NODE_LABEL: &str = "kubernetes.io/hostname";
const ZONE_LABEL: &str = "topology.kubernetes.io/zone";
const REQUIRED: &str = "DoNotSchedule";
const PREFERRED: &str = "ScheduleAnyway";

/// An even spread over this many nodes or zones leaves a majority in none of them, at any number of members above one.
const MIN_DOMAINS: u16 = 3;

/// How the members are distributed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Spread {
    /// Require an even spread over nodes, and prefer one over zones.
    Nodes,
    /// Require an even spread over nodes, and over at least three zones. Nodes without a zone label get no member.
    Zones,
    /// Prefer an even spread over nodes and zones, but never keep a member pending.
    BestEffort,
}

/// The numbers of nodes and zones that can run a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Topology {
    pub nodes: usize,
    pub zones: usize,
}

impl Topology {
    pub fn from_nodes(nodes: &[Node]) -> Self {
        let usable: Vec<_> = nodes.iter().filter(|node| accepts_members(node)).collect();
        let zones: BTreeSet<_> = usable
            .iter()
            .filter_map(|node| node.labels().get(ZONE_LABEL))
            .collect();

        Self {
            nodes: usable.len(),
            zones: zones.len(),
        }
    }
}

/// The members have no tolerations. A node that is cordoned or not ready has a taint too.
fn accepts_members(node: &Node) -> bool {
    let taints = node.spec.as_ref().and_then(|spec| spec.taints.as_ref());
    let mut taints = taints.into_iter().flatten();
    taints.all(|taint| taint.effect == "PreferNoSchedule")
}

pub(super) fn scheduling_constraints(
    spread: Spread,
    topology: Option<Topology>,
    labels: &BTreeMap<String, String>,
) -> SchedulingConstraints {
    // A required constraint excludes all nodes that lack its label, so the default only prefers zones.
    let (over_nodes, over_zones) = match spread {
        Spread::Nodes => (REQUIRED, PREFERRED),
        Spread::Zones => (REQUIRED, REQUIRED),
        Spread::BestEffort => (PREFERRED, PREFERRED),
    };
    let mut over_nodes = constraint(NODE_LABEL, over_nodes, labels);
    let mut over_zones = constraint(ZONE_LABEL, over_zones, labels);

    let has_enough_nodes = topology.is_some_and(|topology| topology.nodes >= MIN_DOMAINS.into());
    match spread {
        Spread::Nodes if has_enough_nodes => over_nodes.min_domains = Some(MIN_DOMAINS.into()),
        // A pending member also makes an autoscaler add a node in a zone that has none.
        Spread::Zones => over_zones.min_domains = Some(MIN_DOMAINS.into()),
        Spread::Nodes | Spread::BestEffort => {}
    }

    SchedulingConstraints {
        topology_spread_constraints: Some(vec![over_nodes, over_zones]),
        ..SchedulingConstraints::default()
    }
}

fn constraint(
    topology_key: &str,
    when_unsatisfiable: &str,
    labels: &BTreeMap<String, String>,
) -> TopologySpreadConstraint {
    TopologySpreadConstraint {
        topology_key: topology_key.to_owned(),
        max_skew: 1,
        when_unsatisfiable: when_unsatisfiable.to_owned(),
        // By default, a tainted control plane node counts as a free node, and a member would wait for it forever.
        node_taints_policy: Some("Honor".to_owned()),
        label_selector: Some(LabelSelector {
            match_labels: Some(labels.clone()),
            match_expressions: None,
        }),
        ..TopologySpreadConstraint::default()
    }
}

pub(super) fn warning(
    options: &CreateOptions,
    topology: Option<Topology>,
) -> Option<CreateWarning> {
    let needed = options.replicas.min(MIN_DOMAINS);

    match (options.spread, topology) {
        (Spread::Nodes, None) if options.replicas > 1 => Some(CreateWarning::NodesUnknown),
        (Spread::Zones, Some(Topology { zones, .. })) if zones < needed.into() => {
            Some(CreateWarning::TooFewZones { zones, needed })
        }
        (Spread::Nodes | Spread::Zones | Spread::BestEffort, _) => None,
    }
}

/// Takes `minDomains` from an existing Etcd. No flag sets that field, so the same command must still succeed after the
/// nodes have changed, or the user has edited it.
pub fn keep_min_domains(wanted: &mut Etcd, existing: &Etcd) {
    let scheduling = existing.spec.scheduling_constraints.iter();
    let stored = scheduling.flat_map(|it| it.topology_spread_constraints.iter().flatten());

    let scheduling = wanted.spec.scheduling_constraints.iter_mut();
    let constraints = scheduling.flat_map(|it| it.topology_spread_constraints.iter_mut().flatten());

    for (constraint, stored) in constraints.zip(stored) {
        constraint.min_domains = stored.min_domains;
    }
}
