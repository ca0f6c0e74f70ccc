//! The `NetworkPolicy` that restricts ingress to the members of an Etcd.
//!
//! The namespace is the tenant. Labels cannot separate the pods within it, because whoever creates a pod chooses them.

use std::collections::BTreeSet;

use druid_api::names;
use k8s_openapi::api::networking::v1::{
    NetworkPolicy, NetworkPolicyIngressRule, NetworkPolicyPeer, NetworkPolicyPort,
    NetworkPolicySpec,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::meta::{self, Labels};
use super::spec::{Identity, Spec};
use super::stateful_set;

/// The label in which Kubernetes repeats the name of a namespace.
const NAMESPACE_NAME: &str = "kubernetes.io/metadata.name";

/// The section `networkPolicy` of the operator's configuration.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum NetworkPolicies {
    /// The section is absent, as under Gardener, so the operator needs no permission for this kind.
    #[default]
    Unmanaged,
    /// The operator deletes the policies that it has created.
    Disabled,
    Enabled(AllowedPeers),
}

/// The peers that may reach a member, besides other members and Jobs.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AllowedPeers {
    pub operator: Vec<NetworkPolicyPeer>,
    pub clients: Vec<NetworkPolicyPeer>,
    pub monitoring: Vec<NetworkPolicyPeer>,
}

pub fn network_policy_name(etcd: &Identity) -> String {
    format!("{}-members", etcd.name)
}

/// Renders the policy. `move_target` is the Etcd whose members are joining this Etcd's cluster.
pub fn network_policy(
    spec: &Spec,
    allowed: &AllowedPeers,
    move_target: Option<&Identity>,
) -> NetworkPolicy {
    let identity = &spec.identity;
    let mut members = meta::owner_labels(&identity.name);
    members.insert(
        names::COMPONENT.to_owned(),
        stateful_set::COMPONENT.to_owned(),
    );

    let mut other_namespaces = source_namespaces(spec);
    other_namespaces.extend(move_target.map(|target| target.namespace.as_str()));
    other_namespaces.remove(identity.namespace.as_str());
    let mut trusted = vec![managed_pods(None)];
    trusted.extend(other_namespaces.into_iter().map(Some).map(managed_pods));
    trusted.extend_from_slice(&allowed.operator);

    // Members reach all ports, because their pods listen on different ones while a port is being changed.
    let rules = [
        rule(&trusted, None),
        rule(&allowed.clients, Some(vec![client_port()])),
        rule(&allowed.monitoring, Some(monitoring_ports(spec))),
    ];
    NetworkPolicy {
        metadata: meta::of_etcd(
            identity,
            network_policy_name(identity),
            "etcd-network-policy",
        ),
        spec: Some(NetworkPolicySpec {
            pod_selector: Some(selector(members)),
            policy_types: Some(vec!["Ingress".to_owned()]),
            ingress: Some(rules.into_iter().flatten().collect()),
            egress: None,
        }),
    }
}

/// Returns `None` without peers, because a rule with an empty `from` admits all sources.
fn rule(
    peers: &[NetworkPolicyPeer],
    ports: Option<Vec<NetworkPolicyPort>>,
) -> Option<NetworkPolicyIngressRule> {
    if peers.is_empty() {
        return None;
    }
    Some(NetworkPolicyIngressRule {
        from: Some(peers.to_vec()),
        ports,
    })
}

/// With TLS, the chart's `PodMonitor` scrapes etcd through the sidecar. Without TLS, it scrapes etcd's client port.
fn monitoring_ports(spec: &Spec) -> Vec<NetworkPolicyPort> {
    // Both containers have a port named `server`, so only the number identifies the sidecar's.
    let mut ports = vec![tcp_port(IntOrString::Int(spec.ports.backup.into()))];
    if spec.config.client_ca.is_none() {
        ports.push(client_port());
    }
    ports
}

/// The name stays valid for every pod while the number is being changed.
fn client_port() -> NetworkPolicyPort {
    tcp_port(IntOrString::String("client".to_owned()))
}

fn tcp_port(port: IntOrString) -> NetworkPolicyPort {
    NetworkPolicyPort {
        port: Some(port),
        protocol: Some("TCP".to_owned()),
        end_port: None,
    }
}

/// Selects the members and Jobs in a namespace. Default: the policy's namespace.
fn managed_pods(namespace: Option<&str>) -> NetworkPolicyPeer {
    let label = |name: &str, value: &str| selector([(name.to_owned(), value.to_owned())].into());
    NetworkPolicyPeer {
        namespace_selector: namespace.map(|name| label(NAMESPACE_NAME, name)),
        pod_selector: Some(label(names::MANAGED_BY, names::MANAGER)),
        ip_block: None,
    }
}

fn selector(labels: Labels) -> LabelSelector {
    LabelSelector {
        match_labels: Some(labels),
        match_expressions: None,
    }
}

/// Returns the namespaces of the members whose cluster the Etcd joins, as far as they run in this Kubernetes cluster.
fn source_namespaces(spec: &Spec) -> BTreeSet<&str> {
    let urls = spec.source.members().flat_map(|member| &member.peer_urls);
    urls.filter_map(|url| namespace_of_url(url)).collect()
}

/// Parses `SCHEME://POD.SERVICE.NAMESPACE.svc`, which a cluster domain and a port may follow.
fn namespace_of_url(url: &str) -> Option<&str> {
    let (_, authority) = url.split_once("://")?;
    let labels: Vec<_> = authority.split(['.', ':']).collect();
    match labels.as_slice() {
        [_pod, _service, namespace, "svc", ..] => Some(namespace),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn spec(change: impl FnOnce(&mut Value)) -> Spec {
        let mut etcd = json!({
            "metadata": { "name": "main", "namespace": "shop", "uid": "u" },
            "spec": { "replicas": 3 },
        });
        change(&mut etcd["spec"]);
        Spec::parse(&serde_json::from_value(etcd).unwrap()).unwrap()
    }

    fn peer(name: &str) -> Value {
        json!({ "podSelector": { "matchLabels": { "app": name } } })
    }

    fn allowed() -> AllowedPeers {
        let peers = |name| serde_json::from_value(json!([peer(name)])).unwrap();
        AllowedPeers {
            operator: peers("druid"),
            clients: peers("api"),
            monitoring: peers("prometheus"),
        }
    }

    fn ingress(spec: &Spec, allowed: &AllowedPeers, target: Option<&Identity>) -> Value {
        json!(network_policy(spec, allowed, target))["spec"]["ingress"].take()
    }

    fn managed() -> Value {
        json!({ "podSelector": { "matchLabels": { "app.kubernetes.io/managed-by": "etcd-druid" } } })
    }

    fn managed_in(namespace: &str) -> Value {
        let mut peer = managed();
        peer["namespaceSelector"] = json!({ "matchLabels": { NAMESPACE_NAME: namespace } });
        peer
    }

    #[test]
    fn clients_and_monitoring_reach_only_their_ports() {
        let client = json!({ "port": "client", "protocol": "TCP" });
        let sidecar = json!({ "port": 9090, "protocol": "TCP" });
        let plain = spec(|spec| spec["backup"] = json!({ "port": 9090 }));
        assert_eq!(
            ingress(&plain, &allowed(), None),
            json!([
                { "from": [managed(), peer("druid")] },
                { "from": [peer("api")], "ports": [client] },
                { "from": [peer("prometheus")], "ports": [sidecar, client] },
            ])
        );

        let with_tls = spec(|spec| spec["tls"] = json!({ "managed": true }));
        assert_eq!(
            ingress(&with_tls, &allowed(), None)[2]["ports"],
            json!([{ "port": 8080, "protocol": "TCP" }])
        );
    }

    #[test]
    fn an_empty_list_of_peers_admits_nobody() {
        assert_eq!(
            ingress(&spec(|_| {}), &AllowedPeers::default(), None),
            json!([{ "from": [managed()] }])
        );
    }

    #[test]
    fn both_sides_of_a_move_admit_each_other() {
        let nobody = AllowedPeers::default();
        let target = Identity {
            name: "next".to_owned(),
            namespace: "new".to_owned(),
            uid: "t".to_owned(),
        };
        assert_eq!(
            ingress(&spec(|_| {}), &nobody, Some(&target))[0]["from"],
            json!([managed(), managed_in("new")])
        );

        let joining = spec(|spec| {
            spec["etcd"] = json!({ "bootstrapWithExistingCluster": {
                "clientEndpoints": ["http://old-client.old.svc:2379"],
                "members": [
                    { "name": "old-0", "peerUrls": ["http://old-0.old-peer.old.svc:2380"] },
                    { "name": "far-0", "peerUrls": ["http://far-0.example.com:2380"] },
                ],
            } });
        });
        assert_eq!(
            ingress(&joining, &nobody, None)[0]["from"],
            json!([managed(), managed_in("old")])
        );
    }
}
