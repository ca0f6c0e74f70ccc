//! A user who passes no chart value and no optional flag gets a safe Etcd.

use std::time::Duration;

use test_support::docs::example;
use test_support::operator::etcd::{self, Address, Tls};
use test_support::operator::eventually;
use test_support::stores::{BUCKET, S3_KEY, S3_SECRET, S3Server};
use testbed::cluster::Node;
use testbed::relay::{Mode, Relay};

use crate::user::User;

/// Longer than the sidecar's period. A garbage collection that deletes nothing leaves no trace to wait for.
const GARBAGE_COLLECTION: Duration = Duration::from_secs(75);

#[test]
#[ignore = "slow: the released chart, plugin and images back up to S3 and restore with their defaults"]
fn a_created_etcd_has_no_warning_and_can_undo_a_deletion() {
    let Some(user) = User::with(Node::start) else {
        return;
    };
    let s3 = S3Server::start();
    let relay = Relay::start((user.node.machine(), 0), s3.address().into(), Mode::Up).unwrap();
    let credentials = [
        ("eu-west-1", "us-east-1"),
        ("YOUR_ACCESS_KEY_ID", S3_KEY),
        ("YOUR_SECRET_ACCESS_KEY", S3_SECRET),
    ];
    let secret = example("guides/production.md", "create secret", &credentials);
    let create = example(
        "guides/production.md",
        "druid create",
        &[("my-bucket", BUCKET)],
    );
    user.run(&format!(
        "helm install druid $CHART -n druid-system --create-namespace --wait
        {secret} --from-literal=endpoint=http://{}
        {create}",
        relay.address()
    ));
    let diagnosis = user.run("kubectl druid doctor main");
    assert!(!diagnosis.to_lowercase().contains("warning"), "{diagnosis}");

    let client = client(&user);
    eventually("the key is written", || {
        etcd::block(async { etcd::put(&client.channel(), "app/key", "1").await.ok() })
    });
    let before_deletion = user.run("sleep 2; date -u +%FT%TZ; sleep 2");
    etcd::block(async { etcd::delete(&client.channel(), "app/key").await }).unwrap();
    for round in ["1", "2"] {
        etcd::block(async { etcd::put(&client.channel(), "other", round).await }).unwrap();
        user.run("kubectl druid snapshot main --full --wait");
    }
    std::thread::sleep(GARBAGE_COLLECTION);

    user.run(&format!(
        "kubectl druid restore main --to-time {} --confirm --wait",
        before_deletion.trim()
    ));
    let restored = eventually("the keys are read", || {
        etcd::block(async { etcd::beginning(&client.channel(), "app/").await.ok() })
    });
    assert_eq!(restored, [("app/key".to_owned(), "1".to_owned())]);
}

fn client(user: &User) -> Address {
    let read = |file: &str| {
        let path = format!("{{.data.{}}}", file.replace('.', r"\."));
        user.run(&format!(
            "kubectl get secret main-client-tls -o jsonpath='{path}' | base64 -d"
        ))
    };
    Address {
        tls: Some(Tls {
            ca: read("ca.crt"),
            certificate: read("tls.crt"),
            key: read("tls.key"),
            name: "main-client.default.svc".to_owned(),
        }),
        ..user.client("main")
    }
}
