//! The empty password of etcd 3.4, and the procedures that avoid it, on real etcd.

use druid_etcd::{Client, Login};
use test_support::etcd::Release::{V3_4_34, V3_5_27};
use test_support::etcd::{Cluster, Node};
use test_support::wait::until;

use super::*;

fn client(node: &Node, password: &str) -> Client {
    let login = Login::new(ROOT.to_owned(), password.to_owned());
    Client::new(node.client_url.parse().unwrap(), None)
        .unwrap()
        .with_login(Some(&login))
}

async fn change(node: &Node, step: AuthStep) {
    client(node, "secret")
        .change_auth(step, DEADLINE)
        .await
        .unwrap();
}

/// Asserts whether root's empty password works on a member, and that the sidecar finds the same in the database.
async fn assert_empty_password(node: &Node, is_empty: bool) {
    for (password, works) in [("", is_empty), ("secret", !is_empty)] {
        assert_eq!(
            client(node, password)
                .revision(DEADLINE)
                .await
                .map(drop)
                .map_err(|it| it.is_access_denied()),
            works.then_some(()).ok_or(true)
        );
    }
    until("the database has the same password", || {
        Inspection::read(&node.data.join("member/snap/db"), None, &Verified::new()).is_ok_and(
            |it| it.stored.is_enabled && it.empty_passwords.as_deref() == is_empty.then_some(ROOT),
        )
    });
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: waits for real etcd"]
async fn a_member_that_joins_after_a_rollback_has_an_empty_password_unless_the_users_were_deleted()
{
    for deletes_users in [false, true] {
        let mut cluster = Cluster::start(&[V3_5_27]);
        let first = &mut cluster.nodes[0];
        client(first, "")
            .auth_enable("secret", DEADLINE)
            .await
            .unwrap();
        change(first, AuthStep::Disable).await;
        if deletes_users {
            change(first, AuthStep::DeleteUser(ROOT.to_owned())).await;
        }
        first.stop();
        first.extra = vec!["--next-cluster-version-compatible".to_owned()];
        cluster.restart(0, V3_4_34);
        cluster.await_cluster_version("3.4");
        let (first, mut spare) = (&cluster.nodes[0], cluster.spare(V3_4_34));
        let root = client(first, "secret");
        if deletes_users {
            root.auth_enable("secret", DEADLINE).await.unwrap();
        } else {
            change(first, AuthStep::Enable).await;
        }

        let id = root
            .member_add_learner(std::slice::from_ref(&spare.peer_url), DEADLINE)
            .await
            .unwrap();
        spare.extra.clone_from(&first.extra);
        cluster.join(spare);
        let promoted = async {
            while root.member_promote(id, DEADLINE).await.is_err() {
                sleep(INTERVAL_AFTER_STEP).await;
            }
        };
        tokio::time::timeout(3 * DEADLINE, promoted).await.unwrap();
        cluster.await_health();
        assert_empty_password(&cluster.nodes[0], false).await;
        assert_empty_password(&cluster.nodes[1], !deletes_users).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: waits for real etcd"]
async fn a_password_from_the_middle_of_an_upgrade_is_empty_until_it_is_set_again() {
    let mut cluster = Cluster::start(&[V3_5_27, V3_4_34]);
    client(&cluster.nodes[0], "")
        .auth_enable("secret", DEADLINE)
        .await
        .unwrap();
    assert_empty_password(&cluster.nodes[1], true).await;
    cluster.nodes[1].stop();
    cluster.restart(1, V3_5_27);
    assert_empty_password(&cluster.nodes[1], true).await;
    change(
        &cluster.nodes[0],
        AuthStep::SetPassword(ROOT.to_owned(), Password("secret".to_owned())),
    )
    .await;
    assert_empty_password(&cluster.nodes[1], false).await;
}
