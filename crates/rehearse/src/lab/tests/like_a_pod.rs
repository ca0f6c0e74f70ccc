//! Tests that the lab configures and stops a member as an Etcd's pod does.

use druid_operator_core::render::{self, Release};
use druid_sidecar_core::yaml;
use serde_json::json;

use super::*;
use crate::load::{Load, LoadSpec};
use crate::logic::oracle::gaps::Window;
use crate::logic::oracle::linearizability::BOUND;

const ADDRESSES_AND_PATHS: [&str; 7] = [
    "name",
    "data-dir",
    "listen-client-urls",
    "advertise-client-urls",
    "listen-peer-urls",
    "initial-advertise-peer-urls",
    "initial-cluster",
];

fn rehearsal_spec(members: Size) -> Spec {
    Spec {
        stop_mode: StopMode::Graceful,
        ..spec(members, V34)
    }
}

fn operator_file(release: Release) -> String {
    let etcd = json!({
        "metadata": { "name": "main", "namespace": "ns", "uid": "1" },
        "spec": { "labels": {}, "replicas": 1, "etcd": {}, "backup": {} },
    });
    let spec = render::Spec::parse(&serde_json::from_value(etcd).unwrap()).unwrap();
    render::config_map(&spec, release).data.unwrap()["etcd.conf.yaml"].clone()
}

/// Returns the top-level keys of a YAML file with their values, except for addresses and paths.
fn settings(file: &str) -> BTreeMap<&str, &str> {
    file.lines()
        .filter_map(|line| line.split_once(':'))
        .filter(|(key, _)| !key.starts_with(' ') && !ADDRESSES_AND_PATHS.contains(key))
        .map(|(key, value)| (key, value.trim_matches([' ', '"'])))
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_starts_with_the_operators_configuration_for_its_version() {
    let lab = Lab::start(rehearsal_spec(Size::One)).await.unwrap();
    let assert_configured_for = |release| {
        let json = fs::read(lab.dir().join("etcd-0/etcd.yaml")).unwrap();
        let file = yaml::write(&serde_json::from_slice(&json).unwrap());
        assert_eq!(settings(&file), settings(&operator_file(release)));
    };

    lab.set_template(V35).await.unwrap();
    assert_configured_for(Release::Base);

    lab.restart(&name(0), 1).await.unwrap();
    process(&lab, 0, |seen| *seen == running(2, V35)).await;
    assert_configured_for(Release::Next);
}

mod timing {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "long: must run alone"]
    async fn a_busy_follower_leaves_the_service_and_restarts_without_a_failed_request() {
        let lab = Lab::start(rehearsal_spec(Size::Three)).await.unwrap();
        let clients = crate::clients(&lab).unwrap();
        let (leader, _) = crate::host::leader(&clients).await.unwrap();
        let follower = usize::from(*leader == name(0));

        // At this rate the writers never pause, so the follower always has requests in flight.
        let busy = LoadSpec {
            writes_per_second: 10_000,
            ..LoadSpec::with_seed(1)
        };
        let load = Load::start(clients, lab.service(), busy, Instant::now().into_std())
            .await
            .unwrap();
        until(|| async { (load.progress().acknowledged > 200).then_some(()) }).await;

        lab.restart(&name(follower), 1).await.unwrap();
        assert!(!lab.service().contains(&name(follower)));
        process(&lab, follower, |seen| *seen == running(2, V34)).await;
        assert!(lab.service().contains(&name(follower)));

        let window = Window {
            from: 0,
            to: load.now(),
        };
        let evidence = load.stop().await.unwrap();
        let impact = evidence.record.clients.measure(window, &[]).unwrap();
        assert_eq!(impact.errors, BTreeMap::new());
        assert_eq!(impact.ended_watches, 0);
        // A resent write that etcd had already applied would appear as a fault.
        assert_eq!(evidence.judge(BOUND).faults(), [""; 0]);
    }
}
