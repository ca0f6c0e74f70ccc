//! Tests `kubectl druid status` and `backups` on the cluster states of the `doctor` tests.

use std::time::Duration;

use druid_backup_core::catalog::{Catalog, Detail};
use druid_backup_core::listing::Listing;
use druid_backup_core::names::Prefix;
use druid_backup_core::restorable::ReadSoFar;
use druid_kubectl::logic::backups::{BackupsReport, NoCatalog, spec_for_listing};
use druid_kubectl::logic::status::StatusReport;
use druid_sidecar_core::backup_report::failure_patch;

use super::*;

/// Returns the keys of a full snapshot at `base` and its deltas, which have 10 revisions each and are 20 seconds apart.
fn chain(base: i64, deltas: i64, end: Timestamp) -> Vec<String> {
    let start = end.as_second() - 20 * deltas;
    let mut keys = vec![format!("p/v2/Full-00000000-{base:08}-{start}.gz")];
    for number in 1..=deltas {
        let last = base + 10 * number;
        keys.push(format!(
            "p/v2/Incr-{:08}-{last:08}-{}.gz",
            last - 9,
            start + 20 * number
        ));
    }
    keys
}

pub(super) fn catalog(keys: &[String], detail: Detail) -> Catalog {
    let objects = keys.iter().map(|key| (key.as_str(), Some(MIB)));
    let listing = Listing::read(&Prefix::parse("p").unwrap(), objects);
    Catalog::new(
        &listing,
        &ReadSoFar::default(),
        listing.timelines().default_for(None),
        detail,
    )
}

pub(super) fn intact() -> Catalog {
    catalog(&chain(103_988, 100, ago(41)), Detail::Summary)
}

/// Returns a healthy cluster whose members respond. The last member lags.
fn responding() -> DoctorInputs {
    let mut live = live();
    let lagging = Status {
        raft_applied_index: 199_988,
        active_peers: None,
        ..status(3)
    };
    live.members.insert(name(2), Answer::Status(lagging));

    let pods = [0, 1, 2].map(|ordinal| {
        let mut pod = pod(ordinal);
        pod["spec"]["nodeName"] = json!(format!(
            "ip-10-250-{ordinal}-17.eu-central-1.compute.internal"
        ));
        pod
    });
    DoctorInputs {
        live: Some(live),
        pods: found(json!(pods)),
        ..healthy()
    }
}

fn edited(inputs: DoctorInputs, edit: impl FnOnce(&mut Value)) -> DoctorInputs {
    let mut object = etcd();
    edit(&mut object);
    DoctorInputs {
        etcd: EtcdObject::from(object),
        ..inputs
    }
}

/// The problems come last, and may exceed the screen, because their causes must be complete.
fn assert_fits_one_screen(page: &str) {
    let before_problems = page.lines().take_while(|line| !line.starts_with("Problem"));
    assert!(before_problems.count() < 24, "{page}");
    assert!(
        page.lines().all(|line| line.chars().count() <= 80),
        "{page}"
    );
}

#[test]
fn status_fits_one_screen_in_each_state() {
    let hibernated = edited(healthy(), |etcd| {
        etcd["spec"]["replicas"] = json!(0);
        etcd["status"]["version"] = json!("3.5.27");
    });
    let no_store = edited(responding(), |etcd| etcd["spec"]["backup"] = json!({}));
    let failed_test = edited(responding(), |etcd| {
        etcd["status"]["conditions"][2] = condition(
            "BackupVerified",
            "False",
            "NotRestorable",
            "a delta is corrupt",
        );
    });
    let forbidden = DoctorInputs {
        tasks: Lookup::Unknown("forbidden".to_owned()),
        pods: Lookup::Unknown("forbidden".to_owned()),
        ..healthy()
    };
    let mut with_gap = chain(103_988, 100, ago(41));
    with_gap.remove(50);

    let mut pages = Vec::new();
    for (mut inputs, response) in [
        (responding(), Ok(intact())),
        (halted(), Ok(intact())),
        (quorumless(), Ok(intact())),
        (hibernated, Ok(intact())),
        (no_store, Ok(intact())),
        (failed_test, Ok(intact())),
        (responding(), Ok(catalog(&with_gap, Detail::Summary))),
        (
            forbidden,
            Err(NoCatalog::QueryFailed("main-2: forbidden".to_owned())),
        ),
    ] {
        inputs.catalog = spec_for_listing(&inputs.etcd).and(response);
        let page = StatusReport::new(&inputs, now()).text(now(), Colours::Off);
        assert_fits_one_screen(&page);
        pages.push(page.to_string());
    }
    golden("status.txt", &pages.join("-----\n"));
}

#[test]
fn status_prints_the_error_of_a_halt_once() {
    const CAUSE: &str = "cannot write: EACCES";
    let mut inputs = halted();
    let mut object = json!(inputs.etcd.etcd.as_ref().unwrap());
    let upgrade = &mut object["status"]["upgrade"];
    upgrade["phase"] = json!("Blocked");
    upgrade["reason"] = json!("SnapshotFailed");
    upgrade["message"] = json!(format!("{CAUSE}; 3 snapshots failed"));
    inputs.etcd = EtcdObject::from(object);
    let failed = task(
        "main-upgrade-3-try-3",
        60,
        &snapshot(),
        &state("Failed", CAUSE),
    );
    inputs.tasks = found(json!([failed]));

    for failure in [None, Some((CAUSE, Duration::from_hours(1)))] {
        let mut leases = leases([1; 3], 41);
        json_patch::merge(&mut leases[0], &failure_patch(failure));
        inputs.leases = found(leases);

        let page = StatusReport::new(&inputs, now()).text(now(), Colours::Off);
        assert_eq!(page.matches("EACCES").count(), 1, "{page}");
        assert_eq!(page.contains("BackupOld"), failure.is_some(), "{page}");
        assert!(page.contains("kubectl druid upgrade acknowledge main -n shoot"));
    }
}

#[test]
fn json_fields_are_stable() {
    let inputs = responding();
    let catalog = Ok(catalog(&chain(104_978, 1, ago(41)), Detail::EachSnapshot));

    let status = StatusReport::new(
        &DoctorInputs {
            catalog: catalog.clone(),
            ..responding()
        },
        now(),
    );
    golden("status.json", &format!("{:#}\n", json!(status)));

    let backups = BackupsReport::new(&inputs.etcd, &inputs.leases, catalog, now());
    golden("backups.json", &format!("{:#}\n", json!(backups)));
}

#[test]
fn work_without_a_task_is_an_operation() {
    let mut inputs = edited(healthy(), |etcd| {
        etcd["status"]["conditions"][2] = condition("ClusterShared", "True", "MoveSource", "");
        etcd["status"]["lastOperation"] = json!({
            "type": "Reconcile", "state": "Processing", "description": "Scaling in", "runID": "r",
            "lastUpdateTime": ago(5),
        });
    });
    inputs.pods = found(json!([{
        "metadata": { "labels": { "app.kubernetes.io/component": "etcd-snapshot-compaction-job" } },
        "status": { "phase": "Running" },
    }]));

    let report = StatusReport::new(&inputs, now());
    let kinds: Vec<_> = report
        .operations
        .iter()
        .map(|operation| operation.kind)
        .collect();
    assert_eq!(kinds, ["reconcile", "move", "snapshotCompaction"]);
}

#[test]
fn thousands_of_deltas_on_two_timelines_fit_one_screen() {
    let mut keys = chain(1000, 4000, ago(90_000));
    keys.remove(3000);
    keys.push("p/timelines/2-9f3c01ab.from-1000041000.json".to_owned());
    keys.extend(chain(1_000_041_000, 4000, ago(41)));

    let inputs = healthy();
    let catalog = Ok(catalog(&keys, Detail::Summary));
    let report = BackupsReport::new(&inputs.etcd, &inputs.leases, catalog, now());
    let page = report.text(Detail::Summary, now(), Colours::Off);
    assert_fits_one_screen(&page);
    golden("backups.txt", &page);
}
