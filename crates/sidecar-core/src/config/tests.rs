//! Tests for `config`.

use druid_upgrade::etcd::member::MemberId;
use serde_json::json;

use super::*;

/// Returns the configuration that etcd-druid mounts for members `a-0`, `a-1` and so on.
fn file(members: usize) -> Value {
    let url = |i: usize, port: u16| format!("http://a-{i}.a-peer.ns.svc:{port}");
    let by_member = |port: u16| -> Map<String, Value> {
        (0..members)
            .map(|i| (format!("a-{i}"), json!([url(i, port)])))
            .collect()
    };
    let founders: Vec<_> = (0..members)
        .map(|i| format!("a-{i}={}", url(i, 2380)))
        .collect();
    json!({
        "advertise-client-urls": by_member(2379),
        "auto-compaction-retention": "30m",
        "data-dir": "/var/etcd/data/new.etcd",
        "enable-grpc-gateway": false,
        "initial-advertise-peer-urls": by_member(2380),
        "initial-cluster": founders.join(","),
        "initial-cluster-state": "new",
        "initial-cluster-token": "etcd-cluster",
        "name": "etcd-config",
        "next-cluster-version-compatible": true,
        "peer-transport-security": {"auto-tls": false, "cert-file": "/tls.crt"},
        "quota-backend-bytes": 8_589_934_592_u64,
    })
}

fn listed(i: usize, learner: bool) -> Listed {
    Listed {
        id: MemberId(1),
        name: MemberName(format!("a-{i}")),
        peer_urls: vec![format!("http://a-{i}.a-peer.ns.svc:2380")],
        learner,
        client_urls: vec![format!("http://a-{i}.a-peer.ns.svc:2379")],
    }
}

fn line(members: usize, me: &str, seen: &PeerState, key: &str) -> String {
    let text = MountedConfig::new(file(members))
        .unwrap()
        .render(&me.into(), seen)
        .unwrap();
    let wanted = format!("{key}: ");
    let line = text.lines().find_map(|line| line.strip_prefix(&wanted));
    line.unwrap().trim_matches('"').to_owned()
}

#[test]
fn member_configuration_is_rendered_from_the_shared_file() {
    let text = MountedConfig::new(file(2))
        .unwrap()
        .render(&"a-1".into(), &PeerState::Silent)
        .unwrap();
    let expected = "\
advertise-client-urls: \"http://a-1.a-peer.ns.svc:2379\"
auto-compaction-retention: \"30m\"
data-dir: \"/var/etcd/data/new.etcd\"
enable-grpc-gateway: false
initial-advertise-peer-urls: \"http://a-1.a-peer.ns.svc:2380\"
initial-cluster: \"a-0=http://a-0.a-peer.ns.svc:2380,a-1=http://a-1.a-peer.ns.svc:2380\"
initial-cluster-state: \"new\"
initial-cluster-token: \"etcd-cluster\"
name: \"a-1\"
next-cluster-version-compatible: true
peer-transport-security:
  auto-tls: false
  cert-file: \"/tls.crt\"
quota-backend-bytes: 8589934592
";
    assert_eq!(text, expected);
}

#[test]
fn several_addresses_of_a_member_are_joined() {
    let mut file = file(2);
    file["initial-advertise-peer-urls"]["a-1"] = json!(["http://x:1", "http://y:2"]);
    let text = MountedConfig::new(file)
        .unwrap()
        .render(&"a-1".into(), &PeerState::Silent)
        .unwrap();
    assert!(text.contains("initial-advertise-peer-urls: \"http://x:1,http://y:2\"\n"));
}

#[test]
fn a_joining_member_uses_the_listed_scheme_of_each_peer() {
    let mut with_tls = listed(0, false);
    with_tls.peer_urls = vec!["https://a-0.a-peer.ns.svc:2380".to_owned()];
    let schemes = |joins| -> Vec<String> {
        let seen = PeerState::List(vec![with_tls.clone(), listed(1, false), listed(2, joins)]);
        let cluster = line(3, "a-2", &seen, "initial-cluster");
        let entries = cluster.split(',').map(|it| it.split_once(':').unwrap().0);
        entries.map(str::to_owned).collect()
    };
    assert_eq!(schemes(true), ["a-0=https", "a-1=http", "a-2=http"]);
    // The URLs of a new cluster determine its ID, so they are never changed.
    assert_eq!(schemes(false), ["a-0=http", "a-1=http", "a-2=http"]);
}

#[test]
fn initial_cluster_has_the_listed_members_and_this_member() {
    let two = PeerState::List(vec![listed(0, false), listed(1, false)]);
    let names = |text: String| -> Vec<String> {
        text.split(',')
            .map(|entry| entry.split_once('=').unwrap().0.to_owned())
            .collect()
    };
    assert_eq!(
        names(line(5, "a-3", &two, "initial-cluster")),
        ["a-0", "a-1", "a-3"]
    );
    // A list with one member is inconclusive: the cluster may still be bootstrapping.
    let one = PeerState::List(vec![listed(0, false)]);
    assert_eq!(
        names(line(3, "a-0", &one, "initial-cluster")),
        ["a-0", "a-1", "a-2"]
    );
    // An added member without a name is matched by URL.
    let mut nameless = listed(2, true);
    nameless.name = MemberName(String::new());
    let three = PeerState::List(vec![listed(0, false), listed(1, false), nameless]);
    assert_eq!(
        names(line(5, "a-1", &three, "initial-cluster")),
        ["a-0", "a-1", "a-2"]
    );
}

#[test]
fn peer_service_overrides_advertised_urls() {
    let elsewhere = json!({
        "initial-cluster": "p-a-0=https://x:1,p-a-0=https://y:1,p-a-1=https://z:1",
    });
    let mounted = MountedConfig::new(elsewhere).unwrap();
    let asked = |pods: Option<&PodNames>| mounted.others(&"p-a-1".into(), pods);
    let at = |url: &str| [("p-a-0".into(), url.to_owned())].into();
    assert_eq!(asked(None), at("https://x:1"));
    let pods = PodNames {
        own: "a-1".to_owned(),
        service: "a-peer.ns.svc".to_owned(),
    };
    assert_eq!(asked(Some(&pods)), at("http://a-0.a-peer.ns.svc:2380"));
}

#[test]
fn cluster_state_is_existing_only_for_an_added_member() {
    let state = |members, seen: &PeerState| line(members, "a-1", seen, "initial-cluster-state");
    assert_eq!(state(3, &PeerState::Silent), "new");
    assert_eq!(
        state(
            3,
            &PeerState::List(vec![listed(0, false), listed(1, false)])
        ),
        "new"
    );
    assert_eq!(
        state(3, &PeerState::List(vec![listed(0, false), listed(1, true)])),
        "existing"
    );
    let mut added = listed(1, false);
    added.name = MemberName(String::new());
    added.client_urls.clear();
    assert_eq!(
        state(3, &PeerState::List(vec![listed(0, false), added])),
        "existing"
    );
    // An initial member that starts late already has a name in the member list.
    let mut late = listed(1, false);
    late.client_urls.clear();
    assert_eq!(
        state(3, &PeerState::List(vec![listed(0, false), late])),
        "new"
    );
    let alone = MountedConfig::new(file(1)).unwrap();
    let text = alone
        .render(&"a-0".into(), &PeerState::List(vec![listed(0, true)]))
        .unwrap();
    assert!(text.contains("initial-cluster-state: \"new\""));
}

#[test]
fn member_name_is_pod_name_with_optional_prefix() {
    let mut file = file(3);
    let plain = MountedConfig::new(file.clone()).unwrap();
    assert_eq!(plain.member("a-0"), Ok("a-0".into()));
    assert!(plain.several());
    file["member-name-prefix"] = json!("src");
    let prefixed = MountedConfig::new(file.clone()).unwrap();
    assert_eq!(prefixed.member("a-0"), Ok("src-a-0".into()));
    file["member-name-prefix"] = json!(3);
    assert!(MountedConfig::new(file).unwrap().member("a-0").is_err());
}

#[test]
fn errors_name_the_invalid_key() {
    let with = |key: &str, value: Value| {
        let mut file = file(1);
        file[key] = value;
        MountedConfig::new(file)
            .and_then(|mounted| mounted.render(&"a-0".into(), &PeerState::Silent))
            .unwrap_err()
            .to_string()
    };
    for (key, value, says) in [
        ("initial-cluster", json!(""), "use NAME=PEER_URL"),
        ("initial-cluster", json!("a"), "use NAME=PEER_URL"),
        (
            "initial-cluster",
            json!(["a=b"]),
            "initial-cluster in the etcd configuration is not a string",
        ),
        (
            "advertise-client-urls",
            json!({}),
            "has no entry for member a-0",
        ),
        (
            "advertise-client-urls",
            json!({"a-0": []}),
            "advertise-client-urls.a-0",
        ),
        (
            "advertise-client-urls",
            json!({"a-0": [1]}),
            "advertise-client-urls.a-0",
        ),
        (
            "initial-advertise-peer-urls",
            json!(7),
            "not a list of URLs by member",
        ),
    ] {
        let error = with(key, value);
        assert!(error.contains(says), "{error}");
    }
    let mut gone = file(1);
    gone.as_object_mut().unwrap().remove("initial-cluster");
    let missing = ConfigError::Missing {
        key: "initial-cluster",
    };
    assert_eq!(MountedConfig::new(gone), Err(missing));
    assert_eq!(MountedConfig::new(json!([])), Err(ConfigError::NotAMapping));
}

#[test]
fn native_url_format_is_accepted() {
    let mut file = file(1);
    file["initial-advertise-peer-urls"] = json!("http://x:1,http://y:2");
    let mounted = MountedConfig::new(file).unwrap();
    let urls = mounted.peer_urls(&"whoever".into()).unwrap();
    assert_eq!(urls, ["http://x:1", "http://y:2"]);
}

#[test]
fn client_urls_are_deduplicated() {
    let urls = MountedConfig::new(file(2)).unwrap().all_client_urls();
    let expected = [
        "http://a-0.a-peer.ns.svc:2379",
        "http://a-1.a-peer.ns.svc:2379",
    ];
    assert_eq!(urls, expected);
}
