//! `kubectl druid etcdctl`, with a script in place of etcdctl. The tutorial's test runs a real one through a kubelet.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Command, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::json;
use tempfile::TempDir;
use test_support::cluster::Cluster;
use test_support::kube_api::{client, define};
use test_support::operator::eventually;

use super::{create, druid, etcd, fails, output_text, pods_of};

/// A user with a `PATH` and a `TMPDIR` of their own, and an Etcd with managed TLS.
struct User<'a> {
    cluster: &'a Cluster,
    namespace: &'a str,
    bin: TempDir,
    tmp: TempDir,
}

impl<'a> User<'a> {
    async fn new(cluster: &'a Cluster, namespace: &'a str) -> Self {
        let client = client(cluster).await;
        define(&client).await;
        cluster.kubectl(&["create", "namespace", namespace]);

        let mut etcd = etcd("main");
        etcd["spec"]["tls"] = json!({ "managed": true });
        create(&client, namespace, &etcd).await;
        pods_of(cluster, namespace, 1);
        cluster.apply(&[json!({
            "apiVersion": "v1", "kind": "Secret",
            "metadata": { "name": "main-client-tls", "namespace": namespace },
            "stringData": { "ca.crt": "the CA\n", "tls.crt": "the certificate\n", "tls.key": "the key\n" },
        })]);

        Self {
            cluster,
            namespace,
            bin: tempfile::tempdir().unwrap(),
            tmp: tempfile::tempdir().unwrap(),
        }
    }

    /// A shell writes the file, because a descriptor that another test's child inherits would make it unexecutable.
    fn install_etcdctl(&self, script: &str) {
        let path = self.bin.path().join("etcdctl");
        let content = format!("#!/bin/sh\nPATH=/usr/bin:/bin\n{script}\n");
        let mut shell = Command::new("sh");
        shell
            .args(["-c", r#"printf %s "$1" > "$2""#, "sh", &content])
            .arg(&path);
        assert!(shell.status().unwrap().success());
        fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
    }

    fn etcdctl(&self) -> Command {
        let args = ["etcdctl", "main", "--", "get", "-n", "a key"];
        let mut command = druid(self.cluster, self.namespace, &args);
        command.env("PATH", self.bin.path());
        command.env("TMPDIR", self.tmp.path());
        command
    }

    fn assert_no_file_remains(&self) {
        assert_eq!(fs::read_dir(&self.tmp).unwrap().count(), 0);
    }
}

#[tokio::test]
async fn etcdctl_gets_private_files_the_arguments_and_the_streams() {
    let cluster = Cluster::shared();
    let user = User::new(&cluster, "etcdctl-runs").await;
    user.install_etcdctl(
        r#"cat "${1#--cacert=}" "${2#--cert=}" "${3#--key=}" -
        stat -c %a "$TMPDIR"/* "${3#--key=}"
        shift 3
        printf '%s\n' "$@" "${ETCDCTL_ENDPOINTS%:*}" "${ETCDCTL_KEY-unset}"
        exit 7"#,
    );
    let input = user.bin.path().join("input");
    fs::write(&input, "the input\n").unwrap();

    let mut command = user.etcdctl();
    command.env("ETCDCTL_KEY", "another.key");
    let output = command
        .stdin(fs::File::open(input).unwrap())
        .output()
        .unwrap();

    let (printed, error) = output_text(&output);
    assert_eq!(output.status.code(), Some(7), "{error}");
    let expected = "the CA\nthe certificate\nthe key\nthe input\n700\n600\nget\n-n\na key\nhttps://127.0.0.1\nunset\n";
    assert_eq!(printed, expected);
    user.assert_no_file_remains();
}

#[tokio::test]
async fn signal_ends_etcdctl_and_removes_the_files() {
    let cluster = Cluster::shared();
    let user = User::new(&cluster, "etcdctl-signals").await;
    let started = user.bin.path().join("started");
    user.install_etcdctl(&format!(": > {}; exec sleep 30", started.display()));

    for (signal, code) in [(Signal::SIGINT, 130), (Signal::SIGTERM, 143)] {
        let mut plugin = user.etcdctl().stdout(Stdio::null()).spawn().unwrap();
        eventually("etcdctl has started", || fs::remove_file(&started).ok());

        kill(Pid::from_raw(plugin.id().cast_signed()), signal).unwrap();
        assert_eq!(plugin.wait().unwrap().code(), Some(code));
        user.assert_no_file_remains();
    }
}

#[tokio::test]
async fn missing_etcdctl_permission_or_secret_is_refused() {
    let cluster = Cluster::shared();
    let namespace = "etcdctl-refused";
    let user = User::new(&cluster, namespace).await;
    let kubectl = |line: &str| {
        let args: Vec<_> = ["-n", namespace]
            .into_iter()
            .chain(line.split(' '))
            .collect();
        cluster.kubectl(&args);
    };

    let error = fails(user.etcdctl());
    assert!(error.contains("EtcdctlUnavailable"), "{error}");
    user.assert_no_file_remains();

    let config = fs::read_to_string(cluster.kubeconfig()).unwrap();
    let mut config: serde_json::Value = serde_saphyr::from_str(&config).unwrap();
    config["users"][0]["user"] = json!({ "token": cluster.token(namespace, "limited") });
    let server = config["clusters"][0]["cluster"]["server"].clone();
    config["clusters"][0]["cluster"] =
        json!({ "server": server, "certificate-authority": cluster.ca() });
    let kubeconfig = user.bin.path().join("kubeconfig");
    fs::write(&kubeconfig, config.to_string()).unwrap();

    for (role, resources, missing) in [
        ("reader", "etcds,pods", "create pods/portforward"),
        (
            "forwarder",
            "pods/portforward",
            "get secrets/main-client-tls",
        ),
    ] {
        kubectl(&format!(
            "create role {role} --verb=get,list,create --resource={resources}"
        ));
        kubectl(&format!(
            "create rolebinding {role} --role={role} --serviceaccount={namespace}:limited"
        ));

        // The authorizer learns of a new binding through a watch.
        eventually("the missing permission is named", || {
            let mut command = super::bare();
            command
                .args(["kubectl", "-n", namespace, "--kubeconfig"])
                .arg(&kubeconfig);
            command.args(["etcdctl", "main", "--", "get", "key"]);
            let error = fails(command);
            (error.contains("EtcdctlForbidden") && error.contains(missing)).then_some(())
        });
    }

    kubectl("delete secret main-client-tls");
    let error = fails(user.etcdctl());
    assert!(error.contains("CredentialMissing"), "{error}");
}
