//! GitOps recreates a destructive task that has already run.

use druid_operator_core::arbiter::Activity;
use http::Method;
use serde_json::{Value, json};

use super::{Simulation, case};

const TASKS: &str = "etcdopstasks";

impl Simulation {
    /// Runs and deletes a recovery. Returns its name and its manifest.
    async fn finish_recovery(&mut self) -> (String, Value) {
        let name = self.cluster().create_task("a", Activity::Recovery);
        let manifest = self.get(TASKS, &name);
        self.wait(15).await;
        assert_eq!(self.get(TASKS, &name)["status"]["state"], "Succeeded");

        self.delete(TASKS, name.clone());
        self.wait(1).await;
        (name, manifest)
    }

    #[track_caller]
    fn assert_rejected_as_repeated(&self, name: &str) {
        let status = &self.get(TASKS, name)["status"];
        assert_eq!(
            json!([status["state"], status["lastErrors"][0]["code"]]),
            json!(["Rejected", "ERR_TASK_REPEATED"])
        );
    }
}

#[test]
fn a_recreated_task_interrupts_no_other_work() {
    case(true, async |it| {
        let (name, manifest) = it.finish_recovery().await;
        let maintenance = it.cluster().create_task("a", Activity::Maintenance);
        it.wait(3).await;

        it.put_object(TASKS, &name, manifest);
        it.wait(10).await;
        assert_eq!(it.get(TASKS, &maintenance)["status"]["state"], "Succeeded");
        it.assert_rejected_as_repeated(&name);
    });
}

#[test]
fn a_recovery_runs_once_although_its_config_map_is_denied() {
    case(true, async |it| {
        it.cluster()
            .server
            .denied
            .push((Method::POST, "configmaps"));
        let (name, manifest) = it.finish_recovery().await;
        assert!(it.get("configmaps", "a-druid-tasks").is_null());

        it.put_object(TASKS, &name, manifest);
        it.wait(5).await;
        it.assert_rejected_as_repeated(&name);
    });
}
