//! Recovery after the leader is lost, and a follower refuses to start because its database is ahead of its WAL.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use super::*;

/// Waits until etcd has committed a database transaction that started after this call.
fn await_database_commit(database: &Path) {
    // Each commit rewrites one of the two meta pages. The first commit may have been in progress already.
    let meta_pages = || {
        let mut pages = [0; 2 * 4096];
        let mut file = File::open(database).unwrap();
        file.read_exact(&mut pages).unwrap();
        pages
    };
    for _ in 0..2 {
        let before = meta_pages();
        eventually("the database commits", || {
            (meta_pages() != before).then_some(())
        });
    }
}

pub(super) fn recover_with_every_write(ns: &Namespace, shell: &Shell, writer: Writer) {
    // A tie between the followers would go to the first name.
    let leader = leader(ns);
    let [refused, survivor] = others(&leader).try_into().unwrap();
    let directory = volume(ns, refused);
    let on_volume = |commands| shell.run(&format!("cd '{}'; {commands}", directory.display()), 0);

    // Putting back an earlier WAL leaves the same state as a power loss during a WAL sync, on any etcd version.
    ns.signal_etcd(refused, Signal::SIGSTOP);
    on_volume("cp -a new.etcd/member/wal synced-wal");
    writer.await_more();
    ns.signal_etcd(refused, Signal::SIGCONT);
    let follower = Address::plain(ns.operator.cluster.pod(ns.name, refused));
    eventually("the follower serves a linearizable read", || {
        etcd::mod_revisions(&follower, "absent").ok()
    });
    await_database_commit(&directory.join("new.etcd/member/snap/db"));
    ns.signal_etcd(refused, Signal::SIGSTOP);
    on_volume("rm -r new.etcd/member/wal; mv synced-wal new.etcd/member/wal");

    // After a real power loss, the other members have committed the missing entries without this follower.
    writer.await_more();
    destroy(ns, &[&leader]);
    ns.signal_etcd(refused, Signal::SIGKILL);
    ns.until("main", "names the power loss", |etcd| {
        let conditions = etcd["status"]["conditions"].to_string();
        conditions.contains("a power loss").then_some(())
    });
    await_loss(ns);

    recover(ns, "from-member", &json!({}));
    let result = &await_success(ns, "from-member")["result"];
    assert_eq!(result["recoveredFrom"], survivor, "{result:#}");
    assert_eq!(result["recoveredWith"], "Member", "{result:#}");
    await_recovered(ns);
    writer.finish();
}
