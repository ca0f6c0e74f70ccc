//! Starts each etcd version with all settings of `spec.etcd.config`, as the operator renders them.

use std::fs::{self, File};
use std::process::{Child, Command};

use druid_operator_core::render::{self, Spec};
use serde_json::{Value, json};
use test_support::etcd::{Release, free_ports, http_get};
use test_support::etcd_gateway::{call, put};
use test_support::wait::until;

struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn rendered(release: render::Release) -> Value {
    let config = json!({
        "heartbeat-interval": 20, "election-timeout": "200ms", "pre-vote": true, "max-request-bytes": "10Mi",
        "max-txn-ops": 300, "max-concurrent-streams": 100, "grpc-keepalive-interval": "1h",
        "grpc-keepalive-min-time": "1s", "grpc-keepalive-timeout": "30s", "watch-progress-notify-interval": "5s",
        "backend-batch-interval": "50ms", "backend-batch-limit": 1000, "compaction-batch-limit": 500,
        "compaction-sleep-interval": "20ms", "snapshot-catchup-entries": 9000, "max-wals": 3,
        "stop-grpc-service-on-defrag": true, "initial-corrupt-check": true, "corrupt-check-time": "7h7m",
        "log-level": "info", "warning-apply-duration": "1s", "tls-min-version": "TLS1.3",
    });
    let etcd = json!({
        "metadata": { "name": "main", "namespace": "ns", "uid": "1" },
        "spec": { "labels": {}, "replicas": 1, "etcd": { "config": config, "enableGRPCGateway": true }, "backup": {} },
    });
    let spec = Spec::parse(&serde_json::from_value(etcd).unwrap()).unwrap();
    serde_saphyr::from_str(&render::config_map(&spec, release).data.unwrap()["etcd.conf.yaml"])
        .unwrap()
}

#[test]
fn settings_are_in_effect_on_every_version() {
    let later = |version: &str| render::Release::Later(version.parse().unwrap());
    for (binary, release) in [
        (Release::V3_4_34, render::Release::Base),
        (Release::V3_5_27, render::Release::Next),
        (Release::V3_6_15, later("3.6.15")),
        (Release::V3_7_2, later("3.7.2")),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let ports = free_ports(2);
        let [client, peer] = [0, 1].map(|it| format!("http://127.0.0.1:{}", ports[it]));
        let mut config = rendered(release);
        let local = json!({
            "name": "m", "data-dir": dir.path().join("data"), "initial-cluster": format!("m={peer}"), "logger": "zap",
            "listen-client-urls": client, "advertise-client-urls": client,
            "listen-peer-urls": peer, "initial-advertise-peer-urls": peer,
        });
        config
            .as_object_mut()
            .unwrap()
            .extend(local.as_object().unwrap().clone());
        let (file, log) = (dir.path().join("etcd.yaml"), dir.path().join("log"));
        fs::write(&file, config.to_string()).unwrap();
        let mut command = Command::new(binary.path());
        command
            .arg("--config-file")
            .arg(file)
            .stderr(File::create(&log).unwrap());
        let mut etcd = Process(command.spawn().unwrap());
        let output = || fs::read_to_string(&log).unwrap();
        until("etcd is healthy", || {
            assert_eq!(etcd.0.try_wait().unwrap(), None, "{}", output());
            http_get(&client, "/health").is_some_and(|it| it.contains("true"))
        });

        // Both requests exceed etcd's defaults.
        put(&client, "large", &vec![0; 2 << 20]);
        let reads = vec![json!({ "requestRange": { "key": "YQ==" } }); 300];
        call(&client, "/v3/kv/txn", &json!({ "success": reads }));
        let gate = match release {
            render::Release::Base | render::Release::Next => r#""initial-corrupt-check":true"#,
            render::Release::Later(_) => "InitialCorruptCheck=true",
        };
        for setting in [r#""election-timeout":"200ms""#, gate, "7h7m0s"] {
            assert!(
                output().contains(setting),
                "{binary:?} lacks {setting}: {}",
                output()
            );
        }
    }
}
