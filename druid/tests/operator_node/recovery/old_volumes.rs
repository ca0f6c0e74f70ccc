//! Recovery after all volumes were set back to a state that is older than the backup store.

use super::*;

pub(super) fn recover_from_the_backup(ns: &Namespace, shell: &Shell) {
    let writer = Writer::start(Address::plain(ns.client("main")));
    let all = others("");
    let on_frozen_volumes = |commands: &str, then| {
        for pod in &all {
            ns.signal_etcd(pod, Signal::SIGSTOP);
        }
        for pod in &all {
            shell.run(
                &format!("cd '{}'; {commands}", volume(ns, pod).display()),
                0,
            );
        }
        for pod in &all {
            ns.signal_etcd(pod, then);
        }
    };

    on_frozen_volumes("cp -a new.etcd earlier", Signal::SIGCONT);
    writer.await_more();
    writer.finish();
    shell.run("kubectl druid snapshot main --delta --wait", 0);
    let latest = etcd::revision(&Address::plain(ns.client("main"))).unwrap();

    on_frozen_volumes("mv new.etcd later; mv earlier new.etcd", Signal::SIGKILL);
    await_loss(ns);

    recover(ns, "from-backup", &json!({}));
    let result = &await_success(ns, "from-backup")["result"];
    assert_eq!(result["recoveredWith"], "Backup", "{result:#}");
    assert!(result["backupVersion"].is_null(), "{result:#}");
    assert_eq!(result["sourceRevision"], latest, "{result:#}");
    await_recovered(ns);
}
