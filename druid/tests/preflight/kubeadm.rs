//! A manual upgrade of members with kubeadm's flags, by an administrator who does only what the preflight prints.

use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::etcd::Cluster;
use test_support::etcd::Release::{self, V3_4_34, V3_5_34, V3_6_15, V3_7_2};
use test_support::wait::until;

use super::to_3_6::call;
use super::{CommandOutput, ask, base64, gateway, put, write};

/// The flags of kubeadm's manifest that name no address or file.
const KUBEADM_FLAGS: [&str; 3] = [
    "--experimental-initial-corrupt-check=true",
    "--experimental-watch-progress-notify-interval=5s",
    "--snapshot-count=10000",
];

struct Administrator {
    cluster: Cluster,
    manifests: TempDir,
}

impl Administrator {
    fn new() -> Self {
        let cluster = Cluster::start_with(&[V3_4_34; 3], "http", &KUBEADM_FLAGS.map(str::to_owned));
        cluster.await_cluster_version("3.4");
        put(&cluster.nodes[0].client_url, "key", "value");

        Self {
            cluster,
            manifests: tempfile::tempdir().unwrap(),
        }
    }

    fn preflight(&self, index: usize, to: &str, more: &[&str]) -> CommandOutput {
        let node = &self.cluster.nodes[index];
        let data_dir = node.data.to_str().unwrap();
        let mut command = vec!["etcd".to_owned(), format!("--data-dir={data_dir}")];
        command.extend_from_slice(&node.extra);

        let container = json!({ "name": "etcd", "command": command });
        let pod =
            json!({ "apiVersion": "v1", "kind": "Pod", "spec": { "containers": [container] } });
        let manifest = write(&self.manifests, "etcd.yaml", &pod.to_string());

        let flags = ["--config", &manifest, "--data-dir", data_dir];
        ask(&self.cluster.endpoints(), to, &[&flags, more].concat())
    }

    fn follow(&mut self, index: usize, to: &str, refusal: &Value) {
        let remedy = refusal["remedy"].as_str().unwrap();
        match refusal["code"].as_str().unwrap() {
            "ConfigKeyUnsupported" | "ForceNewCluster" => {
                let flag = quoted(refusal["message"].as_str().unwrap())[0];
                edit(&mut self.cluster.nodes[index].extra, flag, remedy);
            }
            "DowngradeNotEnabled" => {
                let minor = quoted(remedy)[0]
                    .strip_prefix("etcdctl downgrade enable ")
                    .unwrap();
                let job = json!({ "action": "ENABLE", "version": minor });
                call(&self.cluster, "/v3/maintenance/downgrade", &job);
            }
            _ if remedy.contains("--repair") => _ = self.preflight(index, to, &["--repair"]),
            _ => assert!(remedy.starts_with("wait"), "{refusal}"),
        }
    }

    /// Restarts one member at a time, each once the preflight allows it.
    fn change_version(&mut self, release: Release, to: &str) {
        for index in 0..self.cluster.nodes.len() {
            until("the preflight allows the restart", || {
                let output = self.preflight(index, to, &[]);
                for refusal in output.json["refusals"].as_array().unwrap() {
                    self.follow(index, to, refusal);
                }
                output.exit == 0
            });
            self.cluster.nodes[index].stop();
            self.cluster.restart(index, release);
            self.cluster.await_health();
        }
    }

    fn assert_key_exists(&mut self) {
        for node in &mut self.cluster.nodes {
            assert!(!node.has_exited());
            let found = gateway(
                &node.client_url,
                "/v3/kv/range",
                &json!({ "key": base64("key") }),
            );
            assert_eq!(found["kvs"][0]["value"], base64("value"));
        }
    }
}

fn quoted(text: &str) -> Vec<&str> {
    text.split('`').skip(1).step_by(2).collect()
}

/// Applies the remedy for `flag` literally.
fn edit(flags: &mut Vec<String>, flag: &str, remedy: &str) {
    let old = flags
        .extract_if(.., |it| it.split('=').next() == Some(flag))
        .next();
    let verb = remedy.split(' ').next().unwrap();

    match (verb, quoted(remedy).as_slice()) {
        ("use", [new]) => flags.push(old.unwrap().replace(flag, new)),
        ("set", [new]) | ("remove", [_, new]) => flags.push((*new).to_owned()),
        ("remove", [_, item, list]) => flags.push(format!("{list}={item}")),
        ("remove", [_]) => {}
        _ => panic!("{remedy}"),
    }
}

#[test]
fn members_go_to_3_5_and_back_without_a_leftover_force_new_cluster() {
    let mut administrator = Administrator::new();
    administrator.cluster.nodes[1]
        .extra
        .push("--force-new-cluster".to_owned());

    administrator.change_version(V3_5_34, "3.5.34");
    administrator.cluster.await_cluster_version("3.5");
    administrator.change_version(V3_4_34, "3.4.34");
    administrator.assert_key_exists();
}

#[test]
#[ignore = "slow: 18 restarts follow the preflight through every version, in both directions"]
fn members_go_to_3_7_and_back() {
    let mut administrator = Administrator::new();
    for (release, to) in [
        (V3_5_34, "3.5.34"),
        (V3_6_15, "3.6.15"),
        (V3_7_2, "3.7.2"),
        (V3_6_15, "3.6.15"),
        (V3_5_34, "3.5.34"),
        (V3_4_34, "3.4.34"),
    ] {
        administrator.change_version(release, to);
        administrator.assert_key_exists();
    }

    for node in &mut administrator.cluster.nodes {
        node.extra.sort();
        assert_eq!(node.extra[..2], KUBEADM_FLAGS[..2]);
    }
}
