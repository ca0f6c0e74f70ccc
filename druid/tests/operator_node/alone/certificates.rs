//! Managed certificates are enabled on a running cluster, rotated by a crashing operator, and disabled.

use serde_json::json;

use crate::operator_node::tls::managed::{address, await_peer_tls, credentials, rotate};
use test_support::operator::Operator;
use test_support::operator::etcd::Address;
use test_support::operator::namespace::Namespace;
use test_support::operator::writer::Writer;

/// Starts writing in plaintext, and continues with the generated Secret.
fn enable(ns: &Namespace) -> Writer {
    let writer = Writer::start(Address::plain(ns.client("main")));
    ns.patch("main", &json!({ "spec": { "tls": { "managed": true } } }));
    writer.move_to(address(ns, credentials(ns, "main-client-tls")))
}

#[test]
#[ignore = "slow: real members keep their quorum while their peer URLs and CAs change"]
fn three_members_keep_quorum_although_the_operator_is_killed_in_each_phase() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _alone = Operator::alone();
    let ns = Namespace::new(operator, "tls-switch");
    ns.ready("main", &ns.spec("main"));
    let writer = enable(&ns);
    ns.operator.replace();
    await_peer_tls(&ns, true);
    writer.check_gap("enabling");

    let mut killed_in = String::new();
    let writer = rotate(&ns, writer, "5s", |step| {
        killed_in += step;
        ns.operator.replace();
    });
    assert!(
        ["TrustBoth", "Reissue", "DropOld"]
            .iter()
            .all(|it| killed_in.contains(it)),
        "{killed_in}"
    );

    ns.patch("main", &json!({ "spec": { "tls": { "managed": false } } }));
    let writer = writer.move_to(Address::plain(ns.client("main")));
    await_peer_tls(&ns, false);
    writer.check_gap("disabling");
    writer.finish();
}
