//! etcdctl's environment variables and unix sockets, in `druid snapshot` and `druid preflight`.

use test_support::ca::Authority;

use super::*;

#[test]
fn variables_supply_the_endpoint_and_the_user() {
    let live = empty(1);
    failures::enable_auth(live.url());
    let store = live.workdir.text("store");
    for (user, password, flags) in [
        ("root:secret", "", &[][..]),
        ("root", "secret", &[]),
        ("other", "wrong", &["--user=root", "--password=secret"]),
    ] {
        let variables = [
            ("ETCDCTL_ENDPOINTS", live.url()),
            ("ETCDCTL_USER", user),
            ("ETCDCTL_PASSWORD", password),
            ("ETCDCTL_CACERT", ""),
        ];
        succeed(
            druid(&["snapshot", &store, "--once=full"])
                .args(flags)
                .envs(variables),
        );
    }
    let preflight = |user: &str| {
        let mut command = druid(&[
            "preflight",
            "--to=3.5.27",
            "--output=json",
            "--probe-writes",
            user,
        ]);
        json(
            &command
                .env("ETCDCTL_ENDPOINTS", live.url())
                .output()
                .unwrap(),
        )
    };
    let report = preflight("--user=root:secret");
    assert_eq!(report["unknowns"], json!([]), "{report}");
    assert_eq!(report["refusals"].as_array().unwrap().len(), 1, "{report}");
    assert_eq!(report["refusals"][0]["code"], "AuthEnabled");
    let report = preflight("--user=root:wrong").to_string();
    assert!(report.contains("invalid user ID or password"), "{report}");
}

#[test]
fn unix_sockets_work_with_and_without_tls() {
    let (workdir, ca) = (Workdir::new(), Authority::new());
    let (cert, key) = ca.issue(&["localhost".to_owned()]);
    let variables = [
        ("ETCDCTL_CACERT", &ca.pem),
        ("ETCDCTL_CERT", &cert),
        ("ETCDCTL_KEY", &key),
    ]
    .map(|(name, pem)| {
        fs::write(workdir.path(name), pem).unwrap();
        (name, workdir.text(name))
    });
    let sockets = ["unix", "unixs"].map(|it| format!("{it}://{}", workdir.text(it)));
    let mut etcd = Cluster::prepare(&[Release::V3_5_27], "http", &[]);
    etcd.nodes[0].extra = vec![
        format!(
            "--listen-client-urls={},{}",
            etcd.endpoints(),
            sockets.join(",")
        ),
        format!("--trusted-ca-file={}", variables[0].1),
        format!("--cert-file={}", variables[1].1),
        format!("--key-file={}", variables[2].1),
    ];
    etcd.spawn_all();
    etcd.await_health();
    etcd.await_cluster_version("3.5");
    let store = workdir.text("store");
    for socket in &sockets {
        for words in [
            &["snapshot", store.as_str(), "--once=full"][..],
            &["preflight", "--to=3.5.34"],
        ] {
            succeed(
                druid(words)
                    .args(["--endpoints", socket])
                    .envs(variables.clone()),
            );
        }
    }
    let absent = format!("unix://{}", workdir.text("absent"));
    refused(
        &mut druid(&["snapshot", &store, "--once=full", "-e", &absent]),
        &format!("{absent}: cannot connect"),
    );
}

#[test]
fn the_static_pod_and_the_systemd_unit_run_the_same_command() {
    let read = |extension| {
        fs::read_to_string(
            test_support::docs::repository()
                .join("docs/examples/druid-snapshot")
                .with_extension(extension),
        )
        .unwrap()
    };
    let (pod, unit): (k8s_openapi::api::core::v1::Pod, _) = (
        serde_saphyr::from_str(&read("yaml")).unwrap(),
        read("service"),
    );
    let container = pod.spec.unwrap().containers.remove(0);
    assert!(unit.contains(&format!("/druid {}\n", container.args.unwrap().join(" "))));
    let help = stdout(&succeed(&mut druid(&["snapshot", "--help"])));
    for variable in container.env.unwrap() {
        assert!(help.contains(&variable.name), "{}", variable.name);
        assert!(unit.contains(&format!(
            "Environment={}={}\n",
            variable.name,
            variable.value.unwrap()
        )));
    }
}
