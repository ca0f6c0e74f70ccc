//! Tests of the settings, the conditions, and the rate limits over simulated days.

use druid_api::conditions::{Kind, find};
use druid_api::{Etcd, EtcdStatus, names};
use druid_sidecar_core::maintenance::integrity::ScanReport;
use druid_sidecar_core::maintenance::{
    CopyReport, Database, LeaseAnnotation as _, SpaceReport, VolumeReport,
};
use druid_upgrade::etcd::member::MemberId;
use jiff::Timestamp;
use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;
use crate::etcds::state::State;
use crate::etcds::template_hash;
use crate::ops_task::Task;
use crate::render::Spec;

const MIB: u64 = 1 << 20;
const DAY: i64 = 24 * 60;

fn etcd(replicas: u8, annotation: &str) -> Etcd {
    serde_json::from_value(json!({
        "metadata": { "name": "main", "annotations": { names::MAINTENANCE: annotation } },
        "spec": { "labels": {}, "replicas": replicas, "etcd": {}, "backup": {} },
    }))
    .unwrap()
}

/// A cluster and its operator, which restarts every minute. A task ends within that minute.
struct World {
    settings: Settings,
    history: History,
    database: Database,
    live: u64,
    tasks_fail: bool,
    blocker: Option<Blocker>,
    task: Option<Task>,
    status: EtcdStatus,
    minute: i64,
}

impl World {
    fn new() -> Self {
        Self {
            settings: Settings::of(&etcd(3, "{}")).unwrap(),
            history: History::default(),
            database: Database {
                size: 0,
                in_use: 0,
                quota: 1000 * MIB,
                revision: 1,
                has_nospace_alarm: false,
            },
            live: 0,
            tasks_fail: false,
            blocker: None,
            task: None,
            status: EtcdStatus::default(),
            minute: 0,
        }
    }

    /// Writes until the alarm is raised, and leaves this much live data.
    fn fill(&mut self, live_mib: u64) {
        let database = &mut self.database;
        (database.size, database.in_use) = (database.quota, database.quota);
        database.has_nospace_alarm = true;
        database.revision += 1;
        self.live = live_mib * MIB;
    }

    /// Returns the minutes at which tasks were created.
    fn run(&mut self, minutes: i64) -> Vec<i64> {
        (0..minutes).filter(|_| self.reconcile()).collect()
    }

    fn reconcile(&mut self) -> bool {
        self.minute += 1;
        let now = Timestamp::from_second(self.minute * 60).unwrap();
        self.history = serde_json::from_value(json!(self.history)).unwrap();
        if self.history.is_running() {
            self.history.follow(self.task.take().as_ref(), now);
        }
        let space = SpaceReport::of(&self.database, &self.settings.monitor)
            .into_iter()
            .collect();
        let reports = Reports {
            space,
            ..Reports::default()
        };
        self.history.observe(&reports);
        let plan = self
            .history
            .plan(&self.settings, &reports, self.blocker, now);
        Assessment::new("main", &self.history, &reports, plan, now).apply(&mut self.status, now);
        let Plan::CreateTask { compacts } = plan else {
            return false;
        };
        self.history.created(&reports);
        self.task = (!self.tasks_fail).then(|| self.maintain(compacts));
        true
    }

    fn maintain(&mut self, compacts: bool) -> Task {
        let database = &mut self.database;
        if compacts {
            database.in_use = self.live;
        }
        database.size = database.in_use;
        database.has_nospace_alarm &= database.size * 5 > database.quota * 4;
        let task = json!({ "metadata": {}, "spec": { "config": {} }, "status": { "state": "Succeeded", "result": {
            "compactedRevision": compacts.then_some(database.revision),
            "members": [{ "name": "main-0", "bytesBefore": 0, "bytesAfter": database.size }],
        } } });
        Task::of(&serde_json::from_value(task).unwrap())
    }

    fn reason(&self) -> &str {
        &find(&self.status, Kind::DatabaseSpaceAvailable)
            .unwrap()
            .reason
    }
}

#[test]
fn a_healthy_etcd_gets_no_task_condition_state_or_annotation() {
    let mut world = World::new();
    assert!(world.run(DAY).is_empty() && world.history.is_empty());
    assert_eq!(world.status, EtcdStatus::default());
    assert_eq!(world.history.monitor_settings(&world.settings), None);
}

#[test]
fn live_data_gets_one_task_until_keys_are_deleted_or_the_quota_grows() {
    let remedies: [fn(&mut World); 2] = [
        |it| (it.live, it.database.revision) = (MIB, 9),
        |it| it.database.quota *= 2,
    ];
    for remedy in remedies {
        let mut world = World::new();
        world.fill(850);
        assert_eq!(world.run(DAY), [0]);
        assert_eq!(world.reason(), "LiveDataFillsQuota");
        // A held member keeps its quota.
        let condition = find(&world.status, Kind::DatabaseSpaceAvailable).unwrap();
        assert!(condition.message.contains("holdLast"), "{condition:?}");
        remedy(&mut world);
        assert_eq!(world.run(DAY), [0]);
        assert_eq!(world.reason(), "SpaceAvailable");
    }
}

#[test]
fn history_that_the_backups_do_not_cover_is_not_reported_as_live_data() {
    let mut world = World::new();
    world.fill(990);
    world.run(1);
    world.database.revision -= 1;
    world.task = Some(world.maintain(true));
    assert_eq!((world.run(2), world.reason()), (vec![1], "NoSpaceAlarm"));
}

#[test]
fn failed_tasks_back_off() {
    let mut world = World::new();
    world.tasks_fail = true;
    world.fill(1);
    assert_eq!(world.run(110), [0, 2, 5, 10, 19, 36, 69, 102]);
    assert_eq!(world.reason(), "NoSpaceAlarm");
}

#[test]
fn free_space_causes_one_defragmentation_a_day_and_no_compaction() {
    let mut world = World::new();
    for expected in [0, DAY - 9] {
        (world.database.size, world.database.in_use) = (200 * MIB, 50 * MIB);
        assert_eq!(world.run(expected + 10), [expected]);
        assert_eq!(world.database.size, 50 * MIB);
    }
    for etcd in [etcd(1, "{}"), etcd(3, r#"{"defragmentInterval":"0s"}"#)] {
        (world.settings, world.database.size) = (Settings::of(&etcd).unwrap(), 200 * MIB);
        assert!(world.run(2 * DAY).is_empty());
    }
}

proptest! {
    #[test]
    fn after_any_faults_the_cluster_heals_or_is_reported_and_tasks_stop(
        faults in prop::collection::vec((600..1000_u64, any::<bool>(), any::<bool>(), 1..9_i64), 1..8),
    ) {
        let mut world = World::new();
        for (live, tasks_fail, is_blocked, minutes) in faults {
            world.fill(live);
            (world.tasks_fail, world.blocker) = (tasks_fail, is_blocked.then_some(Blocker::Updating));
            prop_assert!(world.run(minutes).is_empty() || !is_blocked);
        }
        (world.tasks_fail, world.blocker) = (false, None);
        prop_assert!(world.run(70).len() <= 1);
        prop_assert_eq!(world.reason(), if world.live > 800 * MIB { "LiveDataFillsQuota" } else { "SpaceAvailable" });
    }
}

#[test]
fn disabling_survives_the_loss_of_the_annotation() {
    let mut etcd = etcd(3, r#"{"enabled":false}"#);
    let state = State::default().updated(&etcd, None);
    etcd.metadata.annotations = None;
    state.fill(&mut etcd);
    let mut world = World::new();
    world.settings = Settings::of(&etcd).unwrap();
    world.fill(1);
    assert!(world.run(DAY).is_empty());
    assert_eq!(world.reason(), "NoSpaceAlarm");

    let template = template_hash(&etcd.spec).unwrap();
    etcd.spec.maintenance = Some(<_>::default());
    assert!(Settings::of(&etcd).unwrap().is_enabled);
    assert_eq!(template_hash(&etcd.spec).unwrap(), template);
}

#[test]
fn invalid_settings_name_their_field() {
    for (field, value) in [
        ("enable", json!(false)),
        ("reclaimAtQuotaPercent", json!(80)),
        ("defragmentAtFreePercent", json!(300)),
        ("defragmentMinSize", json!("-1Mi")),
        ("defragmentInterval", json!("1d")),
        ("hashCheckInterval", json!("5ms")),
    ] {
        let why = Settings::of(&etcd(3, &json!({ field: value }).to_string())).unwrap_err();
        assert!(why.to_string().contains(field), "{why}");
    }
}

#[test]
fn the_newest_comparison_names_the_minority_until_it_is_replaced() {
    let mut status = EtcdStatus::default();
    let mut assess = |groups: Value, ids: [u64; 3]| {
        let comparisons = json!([
            { "at": "2026-01-02T00:00:00Z", "groups": groups },
            { "at": "2026-01-01T00:00:00Z", "groups": [[1], [2, 3]] },
        ]);
        let reports = Reports {
            comparisons: serde_json::from_value(comparisons).unwrap(),
            pods: (0..3)
                .map(|it| (MemberId(ids[it]), format!("main-{it}")))
                .collect(),
            ..Reports::default()
        };
        let now = Timestamp::UNIX_EPOCH;
        Assessment::new("main", &History::default(), &reports, Plan::Nothing, now)
            .apply(&mut status, now);
        let reason = &find(&status, Kind::MemberDataConsistent)?.reason;
        let pods = diverged_pods(&reports, &EtcdStatus::default()).concat();
        assert_eq!(diverged_pods(&Reports::default(), &status).concat(), pods);
        Some(format!("{reason} {pods}"))
    };
    for (groups, ids, expected) in [
        (json!([[1, 2, 3]]), [1, 2, 3], None),
        (json!([[1, 2], [3]]), [1, 2, 3], Some("HashMismatch main-2")),
        (json!([[1, 2], [3]]), [9, 2, 3], Some("HashMismatch main-2")),
        (json!([[1, 2], [3]]), [1, 2, 9], Some("NoMismatch ")),
        (json!([[1], [2], [3]]), [1, 2, 3], Some("NoMajority ")),
    ] {
        assert_eq!(assess(groups, ids).as_deref(), expected);
    }
}

/// Applies the Lease patches of members 0, 1 and so on, whose heartbeats are in that order.
fn assess_leases(status: &mut EtcdStatus, patches: &[Value], has_secondary_store: bool) {
    let mut etcd = etcd(3, "{}");
    (etcd.metadata.namespace, etcd.metadata.uid) = (Some("ns".to_owned()), Some("u".to_owned()));
    let leases = patches.iter().cloned().enumerate().map(|(at, mut lease)| {
        lease["metadata"]["name"] = json!(format!("main-{at}"));
        lease["spec"]["renewTime"] = json!(format!("2026-01-01T00:00:0{at}.000000Z"));
        serde_json::from_value(lease).unwrap()
    });
    let mut reports = Reports::of(&Spec::parse(&etcd).unwrap(), &leases.collect::<Vec<_>>());
    reports.lacks_secondary_store &= !has_secondary_store;
    let now = Timestamp::UNIX_EPOCH;
    Assessment::new("main", &History::default(), &reports, Plan::Nothing, now).apply(status, now);
}

#[test]
fn corrupt_member_is_named_until_its_lease_has_another_member() {
    let mut corrupt = ScanReport::patch(Some(&ScanReport {
        member: MemberId(0xa1),
        findings: "revision 7 is missing".to_owned(),
        missing_revision: druid_etcd_format::Revision::new(5),
        failing_versions: Vec::new(),
    }));
    let mut status = EtcdStatus::default();
    assess_leases(&mut status, &[json!({})], false);
    assert_eq!(find(&status, Kind::MemberDataIntact), None);

    corrupt["spec"]["holderIdentity"] = json!("a1:c:Member");
    assess_leases(&mut status, &[json!({}), corrupt.clone()], false);
    let events = crate::status::backup_events(None, &status, None);
    let [(_, event)] = events.as_slice() else {
        panic!("{events:?}");
    };
    assert!(event.warning && event.reason == "DatabaseCorrupt");
    assert!(
        event
            .message
            .contains("main-1 is corrupt (revision 7 is missing)"),
        "{event:?}"
    );

    corrupt["spec"]["holderIdentity"] = json!("b2:c:Member");
    assess_leases(&mut status, &[json!({}), corrupt], false);
    assert_eq!(
        find(&status, Kind::MemberDataIntact).unwrap().status,
        "True"
    );
}

#[test]
fn small_volumes_are_reported_with_the_largest_size_needed() {
    let mut status = EtcdStatus::default();
    let reports = [28, 19].map(|needed_gib| {
        VolumeReport::patch(Some(&VolumeReport {
            needed_gib,
            old_data: MIB,
        }))
    });
    assess_leases(&mut status, &reports, false);
    let message = &find(&status, Kind::RestoreSpaceAvailable).unwrap().message;
    assert!(
        message.contains("at least 28Gi") && message.contains("kubectl exec main-0 -n ns"),
        "{message}"
    );
    assess_leases(&mut status, &[], false);
    assert_eq!(
        find(&status, Kind::RestoreSpaceAvailable).unwrap().status,
        "True"
    );
}

#[test]
fn secondary_store_condition_follows_the_latest_report_until_the_store_is_removed() {
    let mut status = EtcdStatus::default();
    let refused = || CopyReport::patch(Some(&CopyReport::Refused("in use".to_owned())));
    let copied = CopyReport::patch(Some(&CopyReport::Copied));
    let uncollected = CopyReport::patch(Some(&CopyReport::CollectionFailed("denied".to_owned())));
    for (patches, has_store, expected) in [
        (vec![uncollected], true, Some("GarbageCollectionFailed")),
        (vec![refused()], true, Some("CopyRefused")),
        (vec![], true, Some("CopyRefused")),
        (vec![refused(), copied], true, Some("Copied")),
        (vec![refused()], false, None),
    ] {
        assess_leases(&mut status, &patches, has_store);
        let found = find(&status, Kind::SecondaryBackupReady);
        assert_eq!(found.map(|it| it.reason.as_str()), expected);
    }
}
