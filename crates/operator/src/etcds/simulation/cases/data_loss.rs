//! A single member without a backup store, which may start empty.

use druid_api::names::{ACCEPT_LOSS, START_EMPTY};
use druid_backup_core::restorable::Loss;
use druid_sidecar_core::data_loss::{DataPolicy, LossReport, accepted_loss};
use druid_sidecar_core::lease::annotate;
use serde_json::{Value, json};

use super::{Action, Simulation, case};

fn policy(simulation: &Simulation) -> DataPolicy {
    DataPolicy::from_lease(&simulation.get("leases", "c-0"))
}

async fn create_disposable(simulation: &mut Simulation) {
    // Scaling restarts no member.
    simulation.cluster().older_pods_stay.insert("c".to_owned());
    simulation.create("c", json!({ "replicas": 1, "etcd": {} }));
    simulation.wait(20).await;
    assert_eq!(policy(simulation), DataPolicy::Disposable);
}

async fn edit(simulation: &mut Simulation, change: impl FnOnce(&mut Value)) {
    simulation
        .cluster()
        .server
        .edit("etcds", "c", simulation.now, change);
    simulation.wait(60).await;
}

#[test]
fn data_stays_protected_after_a_store_a_scale_out_or_the_annotation_is_reverted() {
    let store = json!({ "store": { "provider": "Local", "container": "bucket", "prefix": "c" } });
    for (section, field, value, reverted) in [
        ("spec", "backup", store, json!({})),
        ("spec", "replicas", json!(3), json!(1)),
        (
            "metadata",
            "annotations",
            json!({ START_EMPTY: "false" }),
            json!({}),
        ),
    ] {
        case(true, async |simulation| {
            create_disposable(simulation).await;
            for value in [value, reverted] {
                simulation.restart();
                edit(simulation, |etcd| etcd[section][field] = value).await;
                assert_eq!(policy(simulation), DataPolicy::Protected, "{field}");
            }
            assert_eq!(simulation.versions("c").len(), 1);
        });
    }
}

#[test]
fn protected_data_is_disposable_only_while_the_annotation_is_set() {
    case(true, async |simulation| {
        create_disposable(simulation).await;
        for (annotations, expected) in [
            (json!({ START_EMPTY: "false" }), DataPolicy::Protected),
            (json!({ START_EMPTY: "true" }), DataPolicy::Disposable),
            (json!({}), DataPolicy::Protected),
        ] {
            simulation.restart();
            edit(simulation, |etcd| {
                etcd["metadata"]["annotations"] = annotations;
            })
            .await;
            assert_eq!(policy(simulation), expected);
        }
    });
}

#[test]
fn member_accepts_a_loss_only_while_the_etcd_names_it() {
    let snapshot = "Full-00000000-00000041-1700000000.gz";
    case(true, async |simulation| {
        create_disposable(simulation).await;
        for (annotations, expected) in [
            (
                json!({ ACCEPT_LOSS: snapshot }),
                Loss::Only(snapshot.parse().unwrap()),
            ),
            (json!({ ACCEPT_LOSS: "true" }), Loss::Refused),
            (
                json!({ ACCEPT_LOSS: "41" }),
                Loss::Only("41".parse().unwrap()),
            ),
            (json!({}), Loss::Refused),
        ] {
            edit(simulation, |etcd| {
                etcd["metadata"]["annotations"] = annotations;
            })
            .await;
            assert_eq!(accepted_loss(&simulation.get("leases", "c-0")), expected);
        }
    });
}

#[test]
fn a_recreated_etcd_stays_protected_without_its_state() {
    case(true, async |simulation| {
        create_disposable(simulation).await;
        simulation.delete("etcds", "c".to_owned());
        simulation.wait(10).await;
        simulation.create("c", json!({ "replicas": 1, "etcd": {} }));
        simulation.wait(20).await;
        assert_eq!(policy(simulation), DataPolicy::Protected);

        simulation.delete("configmaps", "c-druid-state".to_owned());
        simulation.restart();
        simulation.wait(20).await;
        assert_eq!(policy(simulation), DataPolicy::Protected);
    });
}

#[test]
fn data_is_protected_before_members_are_added() {
    case(true, async |simulation| {
        create_disposable(simulation).await;
        simulation.restart();
        edit(simulation, |etcd| etcd["spec"]["replicas"] = json!(3)).await;

        let writes = simulation.operator.connection.writes();
        let first = |kind| {
            writes
                .iter()
                .position(|write| write.contains(kind))
                .unwrap()
        };
        assert!(first("leases/c-0") < first("statefulsets/c"), "{writes:#?}");
    });
}

#[test]
fn data_stays_disposable_under_gardener_and_a_loss_is_reported_once() {
    case(true, async |simulation| {
        simulation.perform(Action::PruneFields(true));
        simulation.perform(Action::GardenerRole);
        create_disposable(simulation).await;

        let report = LossReport::new(None, simulation.now);
        simulation
            .cluster()
            .server
            .edit("leases", "c-0", simulation.now, |lease| {
                annotate(lease, &report.patch());
            });
        // The simulated watch ignores the annotations of Leases.
        simulation.operator.changed.insert("c".to_owned());
        simulation.reconcile("c").await;
        assert_eq!(simulation.condition("c", "DataLost")["status"], "True");

        for replicas in [0, 1] {
            simulation.restart();
            edit(simulation, |etcd| {
                etcd["spec"]["replicas"] = json!(replicas);
            })
            .await;
        }
        assert_eq!(policy(simulation), DataPolicy::Disposable);
        let events = simulation.cluster().server.events.concat();
        assert_eq!(events.matches("started empty").count(), 1, "{events}");
    });
}
