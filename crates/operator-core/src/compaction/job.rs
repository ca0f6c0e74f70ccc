//! The Job that compacts the snapshots of an Etcd.

use druid_sidecar_core::relay;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::coordination::v1::Lease;

use crate::leases::renew_time;
use crate::ops_task::TaskFailure;
use crate::render::{
    Compactor, HostPaths, Images, Release, RenderInputs, Settings, Spec, compaction_job_beside,
};

/// Renders the Job with the sidecar image and the pod settings of the StatefulSet.
///
/// # Errors
/// Fails if the backup store is missing or misconfigured.
pub fn job(
    spec: &Spec,
    set: &StatefulSet,
    leases: &[Lease],
    settings: &Settings,
    host_paths: &HostPaths,
) -> Result<Job, TaskFailure> {
    let images = Images {
        etcd: String::new(),
        backup_restore: sidecar_image(set).unwrap_or_default(),
        init: String::new(),
    };
    let members = set.spec.clone().unwrap_or_default().template;
    let inputs = RenderInputs {
        release: Release::Base,
        images: &images,
        live_images: &images,
        settings,
        host_paths: &host_paths.with_mounts_of(members.spec.as_ref()),
    };
    let rendered = compaction_job_beside(&members, compactor(spec, leases), spec, &inputs);
    let rendered = rendered.map_err(|problems| TaskFailure::JobNotCreated(problems.to_string()))?;
    rendered.ok_or_else(|| TaskFailure::NoStore(spec.identity.name.clone()))
}

/// An image can have any name, but only druid's sidecar marks its member's Lease.
fn compactor(spec: &Spec, leases: &[Lease]) -> Compactor {
    let is_marked = |lease: &Lease| {
        let annotations = lease.metadata.annotations.as_ref();
        annotations.is_some_and(|annotations| relay::is_supported(annotations, renew_time(lease)))
    };

    let marked = leases.iter().filter(|lease| is_marked(lease)).count();
    if marked >= usize::from(spec.replicas.max(1)) {
        Compactor::Druid
    } else {
        Compactor::Unknown
    }
}

fn sidecar_image(set: &StatefulSet) -> Option<String> {
    let pod = set.spec.as_ref()?.template.spec.as_ref()?;
    let mut containers = pod.containers.iter();
    let sidecar = containers.find(|it| it.name == "backup-restore")?;
    sidecar.image.clone()
}

#[cfg(test)]
mod tests {
    use druid_api::Etcd;
    use druid_util::duration::GoDuration;
    use serde_json::{Value, json};

    use super::*;

    fn spec(backup: &Value) -> Spec {
        let object = json!({
            "apiVersion": "druid.gardener.cloud/v1alpha1", "kind": "Etcd",
            "metadata": { "name": "main", "namespace": "n", "uid": "e" },
            "spec": { "labels": { "a": "b" }, "etcd": {}, "replicas": 3, "backup": backup,
                "selector": { "matchLabels": { "a": "b" } } },
        });
        Spec::parse(&serde_json::from_value::<Etcd>(object).unwrap()).unwrap()
    }

    fn set() -> StatefulSet {
        let containers = json!([
            { "name": "etcd", "image": "etcd:1" }, { "name": "backup-restore", "image": "br:1" },
        ]);
        serde_json::from_value(json!({
            "metadata": { "name": "main" },
            "spec": {
                "serviceName": "s", "selector": {},
                "template": { "spec": { "containers": containers, "imagePullSecrets": [{ "name": "login" }] } },
            },
        }))
        .unwrap()
    }

    fn store() -> Value {
        json!({ "store": { "provider": "Local", "container": "c", "prefix": "p" } })
    }

    fn rendered_job(backup: &Value) -> Result<Value, TaskFailure> {
        let settings = Settings {
            compaction_deadline: GoDuration::seconds(60),
            metrics_scrape_wait: GoDuration::seconds(5),
            ..Settings::default()
        };
        let job = job(&spec(backup), &set(), &[], &settings, &HostPaths::default());
        job.map(|it| serde_json::to_value(it).unwrap())
    }

    #[test]
    fn job_has_the_owner_image_and_deadline() {
        let job = rendered_job(&store()).unwrap();
        assert_eq!(job["metadata"]["name"], "main-compactor");
        let owners = &job["metadata"]["ownerReferences"];
        assert_eq!(owners.as_array().unwrap().len(), 1);
        assert_eq!(owners[0]["kind"], "Etcd");
        assert_eq!(owners[0]["uid"], "e");
        assert_eq!(job["spec"]["activeDeadlineSeconds"], 60);
        assert_eq!(
            job["spec"]["template"]["spec"]["imagePullSecrets"],
            json!([{ "name": "login" }])
        );
        let container = &job["spec"]["template"]["spec"]["containers"][0];
        assert_eq!(container["image"], "br:1");
        let args = container["args"].as_array().unwrap();
        assert_eq!(args[0], "compact");
        assert!(args.contains(&json!("--metrics-scrape-wait-duration=5s")));
    }

    #[test]
    fn memory_request_is_small_only_if_every_sidecar_is_druid() {
        let renewed = "2026-01-01T00:00:00.000000Z";
        let marked: Lease = serde_json::from_value(json!({
            "metadata": { "annotations": { relay::PREFIX: renewed } },
            "spec": { "renewTime": renewed },
        }))
        .unwrap();

        for (third, expected) in [(marked.clone(), "256Mi"), (Lease::default(), "3Gi")] {
            let leases = [marked.clone(), marked.clone(), third];
            let job = job(
                &spec(&store()),
                &set(),
                &leases,
                &Settings::default(),
                &HostPaths::default(),
            );

            let container = &json!(job.unwrap())["spec"]["template"]["spec"]["containers"][0];
            assert_eq!(container["resources"]["requests"]["memory"], expected);
        }
    }

    #[test]
    fn job_requires_a_usable_store() {
        assert_eq!(
            rendered_job(&json!({})),
            Err(TaskFailure::NoStore("main".to_owned()))
        );
        let secret = json!({ "store": {
            "provider": "Local", "container": "c", "prefix": "p", "secretRef": { "name": "gone" },
        } });
        let problem = rendered_job(&secret).unwrap_err();
        assert!(
            matches!(&problem, TaskFailure::JobNotCreated(why) if why.contains("gone")),
            "{problem}"
        );
    }
}
