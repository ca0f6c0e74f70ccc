//! Upgrades installations of earlier charts to the released chart.
//!
//! The old chart runs the binary under test, so these tests cover the chart and the CRDs, not the operator's version skew.

use std::time::Duration;

use druid_operator_core::images::ImageVector;
use druid_operator_core::render::Release;
use serde_json::{Value, json};
use testbed::cluster::Node;
use testbed::deploy::{self, Build};
use testbed::etcd::LATEST_PATCHES;
use testbed::image;

use crate::user::User;

const CHART_WITHOUT_MEMBER_IMAGES: &str = "9cd7a8a";
const CHART_WITHOUT_ISOLATION: &str = "3b4c33c";

/// The time for a new leader to reconcile the Etcd, and to start any image check or rolling update.
const OBSERVATION: Duration = Duration::from_secs(15);

/// A later patch version in the image vector would upgrade this Etcd.
const ETCD: &str = "
apiVersion: druid.gardener.cloud/v1alpha1
kind: Etcd
metadata: { name: main }
spec: { replicas: 3, labels: { app: main }, upgrade: { version: '3.5' }, etcd: {}, backup: {} }
";

#[test]
#[ignore = "slow: Helm upgrades an earlier chart with each way of reusing values, while members run"]
fn installation_with_its_own_images_restarts_no_member() {
    let Some(user) = with_loaded_images() else {
        return;
    };
    let mut values = deploy::values(true, Some(&Build::loaded("old".to_owned())));
    let members = install_old_chart(&user, CHART_WITHOUT_MEMBER_IMAGES, &values);
    let vector = image_vector(&user);
    values.as_object_mut().unwrap().remove("image");
    user.run(&format!("echo '{values}' >new.json"));
    for (flags, runs_release) in [
        ("--reuse-values", false),
        ("--reset-then-reuse-values", false),
        ("--reset-values --values new.json", true),
    ] {
        let notes = upgrade(&user, flags, &members);
        assert_eq!(notes.contains("@sha256:"), runs_release);
        assert_eq!(notes.contains("overrides the operator"), !runs_release);
        assert_eq!(image_vector(&user), vector);
    }
}

#[test]
#[ignore = "slow: Helm upgrades an earlier chart while a kubelet runs members under etcd-druid's image names"]
fn installation_with_etcd_druids_images_keeps_them_until_it_opts_in() {
    let Some(user) = with_loaded_images() else {
        return;
    };
    // The node has no internet access, so a druid image stands in for those of etcd-druid.
    let built_in = ImageVector::default().images(Release::Next).unwrap();
    let mut tag = user.node.command("ctr");
    tag.arg("--address=/node/containerd.sock");
    tag.args([
        "--namespace=k8s.io",
        "images",
        "tag",
        &image::name("3.5.27"),
    ]);
    tag.args([built_in.etcd, built_in.backup_restore, built_in.init]);
    xtask::command::succeed(&mut tag).unwrap();

    let members = install_old_chart(&user, CHART_WITHOUT_MEMBER_IMAGES, &json!({}));
    let refusal = user.run("! helm upgrade druid $CHART -n druid-system 2>&1");
    assert!(refusal.contains("memberImages.repository: not set"));
    for flags in ["--reuse-values --set memberImages.repository=", ""] {
        assert!(upgrade(&user, flags, &members).contains("set memberImages.repository"));
        assert_eq!(image_vector(&user), "");
    }

    user.run(r#"kubectl patch etcd main --type merge -p '{"spec":{"upgrade":{"version":null,"enabled":true}}}'"#);
    for flags in [
        "--set memberImages.repository=$REPOSITORY",
        // Overriding one image keeps the other images of the release.
        "--reset-then-reuse-values --set imageVectorOverwrite.images[0].name=alpine,imageVectorOverwrite.images[0].tag=edge",
    ] {
        upgrade(&user, flags, &members);
        assert!(image_vector(&user).contains(&format!("etcd-wrapper-{}", LATEST_PATCHES[2])));
    }
}

#[test]
#[ignore = "slow: Helm carries an earlier chart's networkPolicy values into the release, while members run"]
fn network_policies_reach_all_namespaces_and_restart_no_member() {
    let Some(user) = with_loaded_images() else {
        return;
    };
    let mut values = deploy::values(true, Some(&Build::loaded("old".to_owned())));
    values["networkPolicy"] = json!({ "enabled": true });
    let members = install_old_chart(&user, CHART_WITHOUT_ISOLATION, &values);
    let policies = || user.run("kubectl get networkpolicies -o name");

    upgrade(&user, "--reset-then-reuse-values", &members);
    assert!(policies().contains("/main-members"));
    let config = user.run("kubectl -n druid-system get configmap druid-config -o yaml");
    assert!(config.contains("isolateNamespaces"), "{config}");

    let disable = "--reset-then-reuse-values --set networkPolicy.enabled=false";
    upgrade(&user, disable, &members);
    assert_eq!(policies(), "");
}

fn with_loaded_images() -> Option<User> {
    let user = User::with(Node::start)?;
    let archive = user.node.layout().directory().join("druid.tar");
    image::druid(test_support::druid_binary(), &["3.5.27"], &archive).unwrap();
    user.node.load(&archive).unwrap();
    Some(user)
}

/// Installs the old chart with an Etcd, updates the CRDs, and returns the [`member_state`] before that update.
fn install_old_chart(user: &User, commit: &str, values: &Value) -> String {
    user.run(&format!(
        "git -c 'safe.directory=*' -C '{}' archive {commit} charts/druid | tar -x
        helm install druid charts/druid -n druid-system --create-namespace --wait --values - <<<'{values}'
        kubectl apply -f - <<<\"{ETCD}\"
        kubectl wait etcd/main --for=condition=AllMembersReady --timeout=3m",
        testbed::root().display()
    ));
    let members = member_state(user);
    user.run("kubectl apply --server-side --force-conflicts -f crds.yaml");
    members
}

/// Upgrades to the released chart, asserts that no member changes, and returns Helm's notes.
fn upgrade(user: &User, flags: &str, members: &str) -> String {
    let notes = user.run(&format!(
        "helm upgrade druid $CHART -n druid-system --wait {flags}"
    ));
    test_support::operator::eventually("the only operator pod is the leader", || {
        let pods =
            user.run("kubectl -n druid-system get pods -o jsonpath={.items[*].metadata.name}");
        let leader = user.run("kubectl -n druid-system get leases -o jsonpath={..holderIdentity}");
        (!pods.is_empty() && leader.contains(&pods)).then_some(())
    });
    std::thread::sleep(OBSERVATION);
    assert_eq!(member_state(user), members, "{flags}");
    notes
}

fn member_state(user: &User) -> String {
    user.run(
        "kubectl get pods main-{0,1,2} \
         -o custom-columns=UID:.metadata.uid,DELETED:.metadata.deletionTimestamp,RESTARTS:..restartCount",
    )
}

fn image_vector(user: &User) -> String {
    user.run(
        "kubectl -n druid-system get configmap druid-images --ignore-not-found -o jsonpath={.data}",
    )
}
