//! Data directories and backups: names and keys are untrusted, and values are secret.

use std::fs;
use std::path::Path;

use crate::untrusted::damage::{Damage, ESCAPES, SECRET, damage, for_any};
use crate::untrusted::output::{assert_clean, druid, judge_all};
use test_support::etcd::{Cluster, Release};
use test_support::sidecar::backed::{ask, await_based, kill_all, put, with_store};
use test_support::workdir::{Workdir, files};

/// Writes a file, with the damage around the first secret in it.
fn write_damaged(path: &Path, content: &[u8], damage: &Damage) {
    let is_secret = |it: &[u8]| it == &SECRET.as_bytes()[..8] || it == b"WnE3UmtY";
    let at = content.windows(8).position(is_secret).unwrap_or_default();
    let around = at.saturating_sub(80)..content.len().min(at + 60);
    let mut damaged = damage.apply(&content[around.clone()]);
    damaged.resize(around.len(), b' ');
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(
        path,
        [&content[..around.start], &damaged, &content[around.end..]].concat(),
    )
    .unwrap();
}

#[test]
fn corrupt_backups_and_data_directories_leak_no_value() {
    let mut pods = with_store(Release::V3_5_27, &["--compress-snapshots=false"]);
    let member = &mut pods.members[0];
    member.start();
    member.await_ready();
    await_based(member);
    for kind in ["full", "delta"] {
        put(member, ESCAPES, SECRET);
        ask(member, &format!("/snapshot/{kind}"));
    }
    kill_all(member);
    assert_clean("the sidecar", &member.log("server"));
    let (store, data) = (files(&member.store), files(&member.data_dir()));
    let mut named = Cluster::prepare(&[Release::V3_5_27], "http", &[]);
    named.nodes[0].name = ESCAPES.to_owned();
    named.spawn_all();
    named.await_health();
    let endpoints = format!("--endpoints={}", named.endpoints());
    for_any(8, &damage(), |damage| {
        let workdir = Workdir::new();
        for (name, content) in &store {
            write_damaged(&workdir.path("store/v2").join(name), content, &damage);
            let name = [&damage.apply(name.to_str().unwrap()), ESCAPES.as_bytes()].concat();
            workdir.put(
                &String::from_utf8_lossy(&name).replace(['/', '\0'], ""),
                SECRET.as_bytes(),
            );
        }
        for (name, content) in &data {
            // The rest of a WAL segment is zeros.
            let content = &content[..content.len().min(1 << 16)];
            write_damaged(&workdir.path("volume/data").join(name), content, &damage);
        }
        for marker in [
            "safe_guard",
            "recovered",
            "held",
            "lease_uid",
            "data/member/left_in_store",
        ] {
            fs::write(workdir.path("volume").join(marker), damage.apply(ESCAPES)).unwrap();
        }
        let lines = [
            &format!("preflight --to=3.6.15 {endpoints} --data-dir=volume/data"),
            "inspect store",
            "verify store",
            "verify volume/data/member/snap/db",
            "restore store --data-dir=restored --accept-loss",
            "compact store",
            "copy --source-storage-provider=Local --source-store-container=store --storage-provider=Local --store-container=copy",
        ];
        for output in ["", "--output=json"] {
            let printed = judge_all(lines.map(|it| druid(&workdir, &format!("{it} {output}"))));
            assert!(
                printed[..2].iter().all(|it| it.contains("FORGED")),
                "{printed:#?}"
            );
        }
        for _ in 0..2 {
            judge_all([druid(
                &workdir,
                &format!("POD_NAMESPACE=n initialize {endpoints} --data-dir=volume/data"),
            )]);
            fs::write(workdir.path("volume/safe_guard"), "n").unwrap();
        }
    });
}
