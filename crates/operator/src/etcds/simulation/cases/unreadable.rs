//! An Etcd that the operator cannot parse, as with the CRD of another version.

use serde_json::{Value, json};

use super::case;

#[test]
fn an_unreadable_etcd_is_not_reported_as_ready() {
    case(true, async |it| {
        let members = it.members("a");
        it.edit(0, |etcd| etcd["spec"]["runAsRoot"] = json!("never"));
        it.wait(2).await;
        assert_eq!(it.condition("a", "Ready")["status"], "Unknown");
        assert!(it.errors("a").contains("never"), "{}", it.errors("a"));
        assert!(
            it.cluster()
                .server
                .events
                .concat()
                .contains("cannot parse the Etcd")
        );

        let reported = it.get("etcds", "a");
        it.restart();
        it.wait(2).await;
        assert_eq!(it.get("etcds", "a"), reported);

        it.edit(0, |etcd| etcd["spec"]["runAsRoot"] = Value::Null);
        it.wait(10).await;
        assert_eq!(it.condition("a", "Ready")["status"], "True");
        assert_eq!(it.operation("a")["state"], "Succeeded");
        assert_eq!(it.members("a"), members);
    });
}
