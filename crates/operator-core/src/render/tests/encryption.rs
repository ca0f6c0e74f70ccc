//! Tests encryption, the secondary store and SSE-KMS.

use super::*;
use crate::etcds::{effective_spec, template_hash};
use crate::spec_approval::record_applied_spec;

const RECIPIENT: &str = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p";
const KEY_FLAG: &str = "--encryption-key=/var/backup-encryption-keys";
const ANNOTATION: &str = "/metadata/annotations/druid.gardener.cloud~1backup-encryption";

fn store(provider: &str, prefix: &str) -> Value {
    json!({ "provider": provider, "container": "bucket", "prefix": prefix, "secretRef": { "name": prefix } })
}

fn backed_up(changes: &[(&str, Value)]) -> api::Etcd {
    with(&[&[("/spec/backup/store", store("S3", "own"))], changes].concat())
}

fn settings() -> Value {
    json!({ "secretRef": { "name": "keys" } })
}

fn pod(etcd: &api::Etcd) -> Value {
    let set = render(
        &Spec::parse(etcd).unwrap(),
        &HostPaths::default(),
        stateful_set,
    );
    json!(set.unwrap())["spec"]["template"]["spec"].take()
}

fn has(list: &Value, entry: &Value) -> bool {
    list.as_array().unwrap().contains(entry)
}

/// Returns the Secret that a pod's last container mounts at a path.
fn secret_at<'a>(pod: &'a Value, path: &str) -> Option<&'a str> {
    let mounts = pod["containers"].as_array()?.last()?["volumeMounts"].as_array()?;
    let mount = mounts.iter().find(|it| it["mountPath"] == path)?;
    let mut volumes = pod["volumes"].as_array()?.iter();
    volumes.find(|it| it["name"] == mount["name"])?["secret"]["secretName"].as_str()
}

#[test]
fn sidecar_and_compaction_job_get_the_keys() {
    let etcd = backed_up(&[
        ("/spec/backup/encryption", settings()),
        ("/spec/backup/encryption/recipients", json!([RECIPIENT])),
        ("/spec/backup/store/sseKMSKeyID", json!("alias/a")),
    ]);
    let job = render(
        &Spec::parse(&etcd).unwrap(),
        &HostPaths::default(),
        compaction_job,
    );
    let job = json!(job.unwrap())["spec"]["template"]["spec"].take();
    for (pod, container) in [(pod(&etcd), 1), (job, 0)] {
        let args = &pod["containers"][container]["args"];
        let recipient = format!("--encryption-recipient={RECIPIENT}");
        for flag in [KEY_FLAG, &recipient, "--store-sse-kms-key-id=alias/a"] {
            assert!(has(args, &json!(flag)), "{flag} in {args}");
        }
        assert!(!has(args, &json!("--allow-unauthenticated")));
        assert_eq!(secret_at(&pod, "/var/backup-encryption-keys"), Some("keys"));
    }
    assert!(secret_references(&etcd).iter().any(|it| it.name == "keys"));
}

#[test]
fn clone_and_copy_task_get_the_key_of_their_source() {
    let etcd = backed_up(&[
        ("/spec/bootstrap/restore/store", store("S3", "source")),
        ("/spec/bootstrap/restore/encryption", settings()),
        (
            "/spec/bootstrap/restore/encryption/allowUnauthenticated",
            json!(true),
        ),
    ]);
    let (pod, path) = (pod(&etcd), "/var/source-backup-encryption-keys");
    let args = &pod["containers"][1]["args"];
    assert!(has(args, &json!(format!("--source-encryption-key={path}"))));
    assert!(has(args, &json!("--source-allow-unauthenticated")) && !has(args, &json!(KEY_FLAG)));
    assert_eq!(secret_at(&pod, path), Some("keys"));
    assert!(secret_references(&etcd).iter().any(|it| it.name == "keys"));

    let task = json!({
        "metadata": { "name": "copy", "namespace": "ns", "uid": "1" },
        "spec": { "sourceStore": store("S3", "a"), "targetStore": store("S3", "b"), "encryption": settings() },
    });
    let spec = CopySpec::parse(&serde_json::from_value(task).unwrap()).unwrap();
    let images = ImageVector::default().images(Release::Base).unwrap();
    let job = json!(copy_job(&spec, &images, &[], &HostPaths::default()).unwrap());
    let pod = &job["spec"]["template"]["spec"];
    assert!(has(&pod["containers"][0]["args"], &json!(KEY_FLAG)));
    assert_eq!(secret_at(pod, "/var/backup-encryption-keys"), Some("keys"));
    assert!(spec.secrets().iter().any(|it| it.name == "keys"));
}

#[test]
fn encryption_outlasts_a_pruned_field_and_a_removed_annotation() {
    let hash = |it: &api::Etcd| template_hash(&it.expanded_spec()).unwrap();
    let encrypts = |it: &api::Etcd| has(&pod(it)["containers"][1]["args"], &json!(KEY_FLAG));
    for enabling in [
        ("/spec/backup/encryption", settings()),
        (ANNOTATION, json!(settings().to_string())),
    ] {
        let applied = effective_spec(&backed_up(&[enabling]), true).unwrap().etcd;
        assert!(encrypts(&applied));
        assert_ne!(hash(&applied), hash(&backed_up(&[])));
        let mut status = api::EtcdStatus::default();
        record_applied_spec(&mut status, &applied.spec, Some(1)).unwrap();
        let later = |changes: &[(&str, Value)]| {
            let mut etcd = backed_up(changes);
            etcd.status = Some(status.clone());
            effective_spec(&etcd, true).unwrap()
        };
        let removed = later(&[]);
        assert!(removed.newest);
        assert_eq!(removed.spec.notices, [Notice::EncryptionKept]);
        assert_eq!(removed.etcd.spec, applied.spec);

        let mistyped = later(&[(ANNOTATION, json!(r#"{"enable":false}"#))]);
        assert!(encrypts(&mistyped.etcd));
        assert_eq!(mistyped.problems[0].code(), "InvalidEncryptionAnnotation");
        let disabled = later(&[("/spec/backup/encryption/enabled", json!(false))]);
        assert!(!encrypts(&disabled.etcd));
    }
}

#[test]
fn secondary_store_has_its_own_credentials_and_flags() {
    let cloud = pod(&backed_up(&[
        ("/spec/backup/secondaryStore", store("S3", "second")),
        ("/spec/backup/secondaryStore/sseKMSKeyID", json!("alias/b")),
        ("/spec/backup/secondarySyncPeriod", json!("5m")),
    ]));
    let (sidecar, path) = (&cloud["containers"][1], "/var/secondary-etcd-backup");
    for flag in [
        "--secondary-backup-sync-enabled=true",
        "--secondary-backup-sync-period=5m0s",
        "--secondary-storage-provider=S3",
        "--secondary-store-prefix=second",
        "--secondary-store-sse-kms-key-id=alias/b",
    ] {
        assert!(has(&sidecar["args"], &json!(flag)), "{flag}");
    }
    let variable = json!({ "name": "SECONDARY_AWS_APPLICATION_CREDENTIALS", "value": path });
    assert!(has(&sidecar["env"], &variable));
    assert_eq!(secret_at(&cloud, path), Some("second"));

    let local = json!({ "provider": "Local", "container": "b", "prefix": "p" });
    let local = pod(&backed_up(&[("/spec/backup/secondaryStore", local)]));
    let chown = &local["initContainers"][0]["command"];
    assert!(has(chown, &json!("/var/secondary-bucket")));
}

#[test]
fn invalid_settings_render_no_pods() {
    let secret = "AGE-SECRET-KEY-1PASTED";
    let mut pasted = settings();
    pasted["recipients"] = json!([secret]);
    let mut kms = store("GCS", "own");
    kms["sseKMSKeyID"] = json!("alias/a");
    for (path, value, code) in [
        ("/spec/backup/encryption", json!({}), "NoSecret"),
        ("/spec/backup/encryption", pasted, "Recipient"),
        (ANNOTATION, json!(secret), "InvalidEncryptionAnnotation"),
        ("/spec/backup/store", kms, "KmsKey"),
        (
            "/spec/backup/secondaryStore",
            store("aws", "own"),
            "SameSecondaryStore",
        ),
        (
            "/spec/backup/secondaryStore",
            store("", "b"),
            "UnknownProvider",
        ),
    ] {
        let problems = Spec::parse(&backed_up(&[(path, value)]))
            .unwrap()
            .pods
            .unwrap_err();
        assert_eq!(problems.0[0].code(), code);
        assert!(!problems.to_string().contains(secret));
    }
}
