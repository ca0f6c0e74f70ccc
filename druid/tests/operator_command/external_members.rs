//! Externally managed members with the real operator, its Role, and real sidecars. The endpoints files are not refreshed.

use std::fs;
use std::sync::Arc;

use nix::sys::signal::Signal;
use serde_json::{Value, json};
use test_support::cluster::Cluster;
use test_support::etcd::free_ports;
use test_support::sidecar::backed::{ask, await_based, call, everything, put};
use test_support::sidecar::{Pod, Pods};
use test_support::wait::until;

use super::{Operator, define};
use crate::sidecar::endpoints_file::{ADDRESSES, await_voters, file, prepare_on};
use crate::sidecar_leases::kubeconfig;

/// The Etcd `a`, whose first member runs.
struct ExternalEtcd {
    pods: Pods,
    operator: Operator,
    namespace: &'static str,
    client_port: u16,
    cluster: Arc<Cluster>,
}

impl ExternalEtcd {
    fn start(namespace: &'static str) -> Self {
        let cluster = Cluster::shared();
        define(&cluster);
        cluster.kubectl(&["create", "namespace", namespace]);

        let client_port = free_ports(1)[0];
        let mut etcd = Self {
            pods: prepare_on(client_port),
            operator: start_operator(&cluster, namespace),
            namespace,
            client_port,
            cluster,
        };
        etcd.set_addresses(&[0]);
        etcd.await_leases(&[0]);

        let cluster = &etcd.cluster;
        let user = json!({ "token": cluster.token(namespace, "a") });
        for member in &mut etcd.pods.members {
            namespace.clone_into(&mut member.namespace);
            member.kubeconfig = Some(kubeconfig(cluster, &member.home, cluster.server(), &user));
            member.server_args.extend([
                "--enable-member-lease-renewal=true".to_owned(),
                "--k8s-heartbeat-duration=1s".to_owned(),
            ]);
        }

        etcd.start_member(0, "");
        await_based(&etcd.pods.members[0]);
        put(&etcd.pods.members[0], "first", "alone");
        etcd
    }

    fn set_addresses(&self, members: &[usize]) {
        let addresses: Vec<_> = members.iter().map(|member| ADDRESSES[*member]).collect();
        self.cluster.apply(&[json!({
            "apiVersion": "druid.gardener.cloud/v1alpha1",
            "kind": "Etcd",
            "metadata": { "name": "a", "namespace": self.namespace },
            "spec": {
                "replicas": members.len(),
                "labels": {},
                "backup": {},
                "etcd": {
                    "clientPort": self.client_port,
                    "externallyManagedMembers": {
                        "addresses": addresses,
                        "endpointsDiscovery": { "endpointsFilePath": "/var/lib/etcd/endpoints" },
                    },
                },
            },
        })]);
    }

    /// Waits until exactly these members have Leases, and each Lease states their number.
    fn await_leases(&self, members: &[usize]) {
        let count = json!(members.len().to_string());
        let wanted = members
            .iter()
            .map(|member| (json!(format!("a-{}", ADDRESSES[*member])), count.clone()));
        let wanted: Vec<_> = wanted.collect();

        until("the Leases match the members", || {
            let leases = self.cluster.list(self.namespace, "leases");
            let found = leases.iter().map(|lease| {
                let metadata = &lease["metadata"];
                let count = &metadata["annotations"]["druid.gardener.cloud/member-count"];
                (metadata["name"].clone(), count.clone())
            });
            found.collect::<Vec<(Value, Value)>>() == wanted
        });
    }

    fn start_member(&mut self, index: usize, endpoints: &str) {
        let member = &mut self.pods.members[index];
        fs::write(file(member), endpoints).unwrap();
        member.start();
    }

    fn join(&mut self, index: usize, voters: usize) {
        self.start_member(index, ADDRESSES[0]);
        self.pods.members[index].await_ready();
        await_voters(&self.pods.members[0], voters);
    }
}

fn start_operator(cluster: &Cluster, namespace: &str) -> Operator {
    let election = "{ enabled: false }";
    Operator::elected(&cluster.kubeconfig(), namespace, "operator", election)
}

fn lose_data(member: &mut Pod) {
    member.kill();
    fs::remove_dir_all(member.data_dir()).unwrap();
}

fn make_leader(member: &Pod, other: &Pod) {
    let status = call(member, "/v3/maintenance/status", &json!({}));
    let id = &status["header"]["member_id"];
    if status["leader"] != *id {
        let request = json!({ "targetID": id });
        call(other, "/v3/maintenance/transfer-leadership", &request);
    }
}

fn member_names(member: &Pod) -> Vec<String> {
    let list = call(member, "/v3/cluster/member/list", &json!({}));
    let members = list["members"].as_array().unwrap().iter();
    let mut names: Vec<_> = members.map(|it| it["name"].to_string()).collect();
    names.sort();
    names
}

#[test]
fn only_a_single_member_restores_its_backup() {
    let mut etcd = ExternalEtcd::start("external-restore");
    ask(&etcd.pods.members[0], "/snapshot/full");
    lose_data(&mut etcd.pods.members[0]);
    etcd.start_member(0, "");
    etcd.pods.members[0].await_ready();
    assert_eq!(everything(&etcd.pods.members[0]).len(), 1);

    etcd.set_addresses(&[0, 1, 2]);
    etcd.await_leases(&[0, 1, 2]);
    etcd.join(1, 2);
    etcd.join(2, 3);

    // The file of the first member is still empty.
    lose_data(&mut etcd.pods.members[0]);
    etcd.start_member(0, "");
    let first = &etcd.pods.members[0];
    until("it refuses to start", || {
        assert!(!first.is_ready(), "it has started a second cluster");
        let log = first.log("server");
        log.contains("list a running member in its endpoints file")
    });

    fs::write(file(first), ADDRESSES[1]).unwrap();
    first.await_ready();
    await_voters(first, 3);
    put(first, "second", "after the rejoin");
    assert_eq!(everything(&etcd.pods.members[2]).len(), 2);
}

#[test]
fn member_is_removed_when_its_address_leaves_the_spec() {
    let mut etcd = ExternalEtcd::start("external-removal");
    etcd.set_addresses(&[0, 1]);
    etcd.await_leases(&[0, 1]);
    etcd.join(1, 2);

    // One change replaces a member. The removal waits for a majority of the new members.
    etcd.set_addresses(&[0, 2]);
    until("the removal waits", || {
        let output = "jsonpath={.status.conditions[?(@.type=='ScaleOperationComplete')]}";
        let get = ["-n", etcd.namespace, "get", "etcd", "a", "-o", output];
        let condition = etcd.cluster.kubectl(&get);
        condition.contains("MemberUnwell") && condition.contains(ADDRESSES[2])
    });
    assert_eq!(member_names(&etcd.pods.members[0]).len(), 2);

    etcd.operator.signal(Signal::SIGKILL);
    etcd.join(2, 3);
    etcd.pods.members[1].kill();
    etcd.operator = start_operator(&etcd.cluster, etcd.namespace);
    etcd.await_leases(&[0, 2]);

    // The leader leaves while it runs.
    make_leader(&etcd.pods.members[0], &etcd.pods.members[2]);
    etcd.set_addresses(&[2]);
    etcd.await_leases(&[2]);

    for removed in [0, 1] {
        etcd.pods.members[removed].kill();
        etcd.start_member(removed, ADDRESSES[2]);
        until("the removed member waits", || {
            let log = etcd.pods.members[removed].log("server");
            log.contains("is not in the member list")
        });
    }
    let last = &etcd.pods.members[2];
    assert_eq!(member_names(last), [r#""a-127.0.0.13""#]);
    assert_eq!(everything(last).len(), 1);
}
