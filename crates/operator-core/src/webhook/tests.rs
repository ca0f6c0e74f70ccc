//! Tests of the admission rules.

use druid_api::names;
use serde_json::{Value, json};

use super::*;

const DRUID: &str = "system:serviceaccount:druid-system:druid";
const EXEMPT: &str = "system:serviceaccount:kube-system:generic-garbage-collector";
const MEMBER: &str = "system:serviceaccount:n:a";
const PERSON: &str = "kubernetes-admin";

fn rules() -> Protection {
    Protection {
        operator: ServiceAccount {
            namespace: "druid-system".to_owned(),
            name: "druid".to_owned(),
        },
        exempt: [EXEMPT.to_owned()].into(),
    }
}

/// By default, a user's update of the StatefulSet of Etcd `a`.
struct TestRequest {
    operation: &'static str,
    of: (&'static str, &'static str, &'static str),
    user: &'static str,
    old: Value,
    new: Value,
}

fn labelled(part_of: Option<&str>) -> Value {
    let mut labels = json!({ names::MANAGED_BY: "etcd-druid" });
    if let Some(etcd) = part_of {
        labels[names::PART_OF] = etcd.into();
    }
    json!({ "metadata": { "name": "x", "namespace": "n", "labels": labels } })
}

fn leaving() -> Value {
    let mut object = labelled(Some("a"));
    object["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z".into();
    object
}

fn foreign() -> Value {
    json!({ "metadata": { "name": "x", "labels": { names::PART_OF: "a" } } })
}

const STATEFUL_SET: (&str, &str, &str) = ("apps", "statefulsets", "");
const LEASE: (&str, &str, &str) = ("coordination.k8s.io", "leases", "");
const SCALE: (&str, &str, &str) = ("apps", "statefulsets", "scale");

impl Default for TestRequest {
    fn default() -> Self {
        Self {
            operation: "UPDATE",
            of: STATEFUL_SET,
            user: PERSON,
            old: labelled(Some("a")),
            new: labelled(Some("a")),
        }
    }
}

impl TestRequest {
    fn delete() -> Self {
        Self {
            operation: "DELETE",
            new: Value::Null,
            ..Self::default()
        }
    }

    fn request(&self) -> Request {
        let (group, resource, sub) = self.of;
        let review = json!({
            "apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview",
            "request": {
                "uid": "u", "operation": self.operation, "namespace": "n", "name": "x",
                "resource": { "group": group, "version": "v1", "resource": resource },
                "subResource": sub, "userInfo": { "username": self.user, "groups": ["g"] },
                "object": self.new, "oldObject": self.old, "dryRun": false,
            },
        });
        Request::read(review.to_string().as_bytes()).unwrap()
    }

    /// Returns the verdict, given the existing Etcds.
    fn among(&self, etcds: &[ProtectedEtcd]) -> Admission {
        let request = self.request();
        match judge(&request, &rules()) {
            Next::Answer(verdict) => verdict,
            Next::StatefulSet(item) => panic!("{item} has to be looked up"),
            Next::Etcds(case) => case.decide(&rules(), etcds),
        }
    }

    /// Returns the verdict, given the state of Etcd `a`.
    fn with(&self, etcd: ProtectedEtcd) -> Admission {
        self.among(&[etcd])
    }
}

fn etcd() -> ProtectedEtcd {
    ProtectedEtcd {
        name: "a".to_owned(),
        deleting: false,
        protection_disabled: false,
        runtime_components_disabled: false,
        work: None,
    }
}

fn allowed(why: AllowReason) -> Admission {
    Admission::Allowed(why)
}

fn denial(verdict: Admission) -> Denial {
    match verdict {
        Admission::Denied(denial) => denial,
        Admission::Allowed(_) | Admission::Warned(_) => panic!("{verdict:?}"),
    }
}

fn theirs(verdict: Admission) -> bool {
    matches!(denial(verdict), Denial::NotExempt { .. })
}

#[test]
fn create_and_connect_are_allowed() {
    for operation in ["CREATE", "CONNECT"] {
        let asked = TestRequest {
            operation,
            ..TestRequest::default()
        };
        assert_eq!(asked.with(etcd()), allowed(AllowReason::Operation));
    }
}

#[test]
fn only_etcd_component_kinds_are_protected() {
    for (group, resource, sub) in [
        ("", "serviceaccounts", ""),
        ("", "services", ""),
        ("", "configmaps", ""),
        ("rbac.authorization.k8s.io", "roles", ""),
        ("rbac.authorization.k8s.io", "rolebindings", ""),
        STATEFUL_SET,
        ("policy", "poddisruptionbudgets", ""),
        LEASE,
        ("", "persistentvolumeclaims", ""),
        ("batch", "jobs", ""),
    ] {
        let of = (group, resource, sub);
        assert!(
            theirs(
                TestRequest {
                    of,
                    ..TestRequest::default()
                }
                .with(etcd())
            ),
            "{of:?}"
        );
        let asked = TestRequest {
            of,
            ..TestRequest::delete()
        };
        assert!(theirs(asked.with(etcd())), "{of:?}");
    }
    for of in [
        ("batch", "jobs", "status"),
        ("", "pods", ""),
        ("", "secrets", ""),
        ("apps", "statefulsets", "status"),
        ("", "statefulsets", ""),
    ] {
        let asked = TestRequest {
            of,
            ..TestRequest::default()
        };
        assert_eq!(asked.with(etcd()), allowed(AllowReason::Kind), "{of:?}");
    }
}

#[test]
fn unmanaged_objects_may_be_changed() {
    let asked = TestRequest {
        old: foreign(),
        new: foreign(),
        ..TestRequest::default()
    };
    assert_eq!(asked.with(etcd()), allowed(AllowReason::Unmanaged));
    let mut helms = foreign();
    helms["metadata"]["labels"][names::MANAGED_BY] = "Helm".into();
    let asked = TestRequest {
        old: helms,
        ..TestRequest::delete()
    };
    assert_eq!(asked.with(etcd()), allowed(AllowReason::Unmanaged));
}

/// etcd-druid v0.37.1 allows this, because it checks only the new object.
#[test]
fn removing_a_label_is_a_protected_change() {
    for new in [
        foreign(),
        labelled(None),
        labelled(Some("b")),
        json!({ "metadata": {} }),
    ] {
        let asked = TestRequest {
            new: new.clone(),
            ..TestRequest::default()
        };
        assert!(theirs(asked.with(etcd())), "{new}");
    }
    // Adding the labels is also a protected change.
    let asked = TestRequest {
        old: foreign(),
        ..TestRequest::default()
    };
    assert!(theirs(asked.with(etcd())));
    // Disabling the protection of one Etcd does not affect another.
    let asked = TestRequest {
        new: labelled(Some("b")),
        ..TestRequest::default()
    };
    let lifted = ProtectedEtcd {
        name: "b".to_owned(),
        protection_disabled: true,
        ..etcd()
    };
    assert!(theirs(asked.among(&[lifted.clone(), etcd()])));
    assert!(theirs(asked.among(&[etcd(), lifted])));
}

#[test]
fn missing_etcd_allows_the_change_with_a_warning() {
    let asked = TestRequest {
        old: labelled(None),
        ..TestRequest::delete()
    };
    let verdict = asked.with(etcd());
    assert!(
        matches!(&verdict, Admission::Warned(Warning::NoEtcdNamed { .. })),
        "{verdict:?}"
    );
    let verdict = TestRequest::delete().among(&[]);
    assert!(
        matches!(&verdict, Admission::Warned(Warning::EtcdMissing { etcd, .. }) if etcd == "a"),
        "{verdict:?}"
    );
}

#[test]
fn annotation_disables_protection_even_during_deletion() {
    let lifted = ProtectedEtcd {
        protection_disabled: true,
        deleting: true,
        work: Some(Work::Processing),
        ..etcd()
    };
    for asked in [TestRequest::default(), TestRequest::delete()] {
        assert_eq!(
            asked.with(lifted.clone()),
            allowed(AllowReason::ProtectionDisabled)
        );
    }
}

#[test]
fn disabled_runtime_components_are_not_protected() {
    let without = ProtectedEtcd {
        runtime_components_disabled: true,
        deleting: true,
        ..etcd()
    };
    for (of, runtime) in [
        (("", "serviceaccounts", ""), true),
        (("", "services", ""), true),
        (("rbac.authorization.k8s.io", "roles", ""), true),
        (("rbac.authorization.k8s.io", "rolebindings", ""), true),
        (("policy", "poddisruptionbudgets", ""), true),
        (LEASE, true),
        (("", "configmaps", ""), false),
        (STATEFUL_SET, false),
        (("", "persistentvolumeclaims", ""), false),
    ] {
        let verdict = TestRequest {
            of,
            ..TestRequest::delete()
        }
        .with(without.clone());
        assert_eq!(
            verdict == allowed(AllowReason::RuntimeComponent),
            runtime,
            "{of:?}: {verdict:?}"
        );
    }
}

#[test]
fn only_operator_and_exempt_accounts_delete_during_etcd_deletion() {
    let deleting = ProtectedEtcd {
        deleting: true,
        work: Some(Work::Processing),
        ..etcd()
    };
    let by = |user, of| TestRequest {
        of,
        user,
        ..TestRequest::delete()
    };
    let verdict = by(EXEMPT, STATEFUL_SET).with(deleting.clone());
    assert_eq!(verdict, allowed(AllowReason::Exempt));
    let verdict = by(DRUID, STATEFUL_SET).with(deleting.clone());
    assert_eq!(verdict, allowed(AllowReason::Operator));
    for asked in [by(PERSON, STATEFUL_SET), by(MEMBER, LEASE)] {
        let denial = denial(asked.with(deleting.clone()));
        assert!(matches!(denial, Denial::EtcdDeleting { .. }), "{denial:?}");
    }
    // Updates follow the usual rules.
    assert!(theirs(TestRequest::default().with(deleting)));
}

#[test]
fn operator_is_allowed_without_a_lookup() {
    for of in [STATEFUL_SET, LEASE, SCALE] {
        for asked in [TestRequest::default(), TestRequest::delete()] {
            let request = TestRequest {
                of,
                user: DRUID,
                ..asked
            }
            .request();
            let next = judge(&request, &rules());
            assert_eq!(next, Next::from(AllowReason::Operator));
        }
    }
}

#[test]
fn member_renews_its_own_leases_without_a_lookup() {
    let lease = |user| TestRequest {
        of: LEASE,
        user,
        ..TestRequest::default()
    };
    let request = lease(MEMBER).request();
    assert_eq!(judge(&request, &rules()), Next::from(AllowReason::OwnLease));
    // A deletion requires the Etcd lookup.
    let deleted = TestRequest {
        of: LEASE,
        user: MEMBER,
        ..TestRequest::delete()
    };
    assert_eq!(deleted.with(etcd()), allowed(AllowReason::OwnLease));

    for user in [
        "system:serviceaccount:n:b",
        "system:serviceaccount:other:a",
        "a",
        PERSON,
    ] {
        assert!(theirs(lease(user).with(etcd())), "{user}");
    }
    let of_another = TestRequest {
        new: labelled(Some("b")),
        ..lease(MEMBER)
    };
    let another = ProtectedEtcd {
        name: "b".to_owned(),
        ..etcd()
    };
    assert!(theirs(of_another.among(&[etcd(), another])));
    let no_lease = TestRequest {
        user: MEMBER,
        ..TestRequest::default()
    };
    assert!(theirs(no_lease.with(etcd())));
}

#[test]
fn exempt_accounts_wait_for_a_reconcile_unless_the_object_is_terminating() {
    for asked in [TestRequest::default(), TestRequest::delete()] {
        let asked = TestRequest {
            user: EXEMPT,
            ..asked
        };
        assert_eq!(asked.with(etcd()), allowed(AllowReason::Exempt));
        for work in [Work::Processing, Work::Error] {
            let busy = ProtectedEtcd {
                work: Some(work),
                ..etcd()
            };
            let found = denial(asked.with(busy.clone()));
            let is = matches!(&found, Denial::Reconciled { work: it, .. } if *it == work);
            assert!(is, "{found:?}");
            let going = TestRequest {
                user: EXEMPT,
                old: leaving(),
                ..TestRequest::delete()
            };
            assert_eq!(going.with(busy.clone()), allowed(AllowReason::Exempt));
            // The exception applies only to exempt accounts.
            let going = TestRequest {
                user: PERSON,
                ..going
            };
            assert!(theirs(going.with(busy)));
        }
    }
}

#[test]
fn compaction_job_is_protected_but_copy_job_is_not() {
    let of = |component: &str| {
        let mut job = labelled(Some("a"));
        job["metadata"]["labels"][names::COMPONENT] = component.into();
        job
    };
    let compacts = || of("etcd-snapshot-compaction-job");
    let job = ("batch", "jobs", "");
    for asked in [TestRequest::default(), TestRequest::delete()] {
        let asked = |user| TestRequest {
            of: job,
            user,
            old: compacts(),
            new: if asked.new.is_null() {
                Value::Null
            } else {
                compacts()
            },
            ..asked
        };
        assert!(theirs(asked(PERSON).with(etcd())));
        assert!(theirs(asked(MEMBER).with(etcd())));
        assert_eq!(asked(DRUID).among(&[]), allowed(AllowReason::Operator));
        assert_eq!(asked(EXEMPT).with(etcd()), allowed(AllowReason::Exempt));
    }
    // A status update by the Job controller.
    let status = TestRequest {
        of: ("batch", "jobs", "status"),
        ..TestRequest::default()
    };
    assert_eq!(status.with(etcd()), allowed(AllowReason::Kind));
    let copies = || of(crate::render::COPY_JOB);
    let copy = TestRequest {
        of: job,
        old: copies(),
        ..TestRequest::delete()
    };
    assert_eq!(copy.with(etcd()), allowed(AllowReason::Unmanaged));
    // Changing the label does not remove the protection.
    let disguised = TestRequest {
        of: job,
        old: compacts(),
        new: copies(),
        ..TestRequest::default()
    };
    assert!(theirs(disguised.with(etcd())));
    let other = TestRequest {
        old: copies(),
        ..TestRequest::delete()
    };
    assert!(theirs(other.with(etcd())), "it is no Job");
}

#[test]
fn scale_request_is_checked_against_its_stateful_set() {
    let asked = TestRequest {
        of: SCALE,
        old: foreign(),
        new: foreign(),
        ..TestRequest::default()
    };
    let request = asked.request();
    let next = judge(&request, &rules());
    let item = request.item(Component::Scale);
    assert_eq!(item.to_string(), "StatefulSet n/x");
    assert_eq!(next, Next::StatefulSet(item));

    let ours = Object {
        copies: false,
        managed: true,
        part_of: Some("a".to_owned()),
        deleting: false,
    };
    let Next::Etcds(case) = scaled(&request, Some(ours.clone())) else {
        panic!("its Etcd is not asked for");
    };
    assert_eq!(case.etcds(), ["a"]);
    assert!(theirs(case.decide(&rules(), &[etcd()])));
    let without = Object {
        managed: false,
        ..ours
    };
    let next = scaled(&request, Some(without));
    assert_eq!(next, Next::from(AllowReason::Unmanaged));
    assert_eq!(
        scaled(&request, None),
        Next::from(AllowReason::NoStatefulSet)
    );
}

#[test]
fn every_named_owner_is_looked_up() {
    let asked = TestRequest {
        new: labelled(Some("b")),
        ..TestRequest::default()
    };
    let request = asked.request();
    let Next::Etcds(case) = judge(&request, &rules()) else {
        panic!("decided too early");
    };
    assert_eq!(case.etcds(), ["a", "b"]);
    let asked = TestRequest {
        old: labelled(None),
        ..TestRequest::delete()
    };
    let request = asked.request();
    let Next::Etcds(case) = judge(&request, &rules()) else {
        panic!("decided too early");
    };
    assert!(case.etcds().is_empty());
}

#[test]
fn protected_etcd_is_parsed_from_json() {
    let mut object = json!({
        "metadata": { "name": "a", "annotations": { "other": "" } },
        "status": { "lastOperation": { "type": "Reconcile", "state": "Succeeded" } },
    });
    assert_eq!(ProtectedEtcd::of(&object), etcd());
    for (state, work) in [
        ("Processing", Some(Work::Processing)),
        ("Error", Some(Work::Error)),
        // The reconcile is waiting, for example during a paused upgrade.
        ("Requeue", None),
    ] {
        object["status"]["lastOperation"] = json!({ "type": "Reconcile", "state": state });
        assert_eq!(ProtectedEtcd::of(&object).work, work, "{state}");
        object["status"]["lastOperation"]["type"] = "Create".into();
        assert_eq!(ProtectedEtcd::of(&object).work, None);
    }
    let halted = json!({ "code": "ERR_UPGRADE_HALTED" });
    let failed = json!({ "code": "ERR_SYNC_STATEFULSET" });
    for (errors, work) in [
        (json!([halted]), None),
        (json!([halted, failed]), Some(Work::Error)),
        (json!([]), Some(Work::Error)),
    ] {
        object["status"] = json!({
            "lastOperation": { "type": "Reconcile", "state": "Error" }, "lastErrors": errors,
        });
        assert_eq!(ProtectedEtcd::of(&object).work, work, "{errors}");
    }
    object["metadata"]["annotations"] = json!({ names::DISABLE_PROTECTION: "" });
    object["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z".into();
    let found = ProtectedEtcd::of(&object);
    assert!(found.protection_disabled && found.deleting);
    assert!(!found.runtime_components_disabled);
    object["metadata"]["annotations"] = json!({ names::DISABLE_RUNTIME_COMPONENTS: "" });
    let found = ProtectedEtcd::of(&object);
    assert!(found.runtime_components_disabled && !found.protection_disabled);
    object["metadata"]["annotations"] = json!({});
    object["spec"] = json!({ "externallyManagedMemberAddresses": ["10.0.0.1"] });
    assert!(ProtectedEtcd::of(&object).runtime_components_disabled);
}

#[test]
fn denial_names_the_object_reason_and_remedy() {
    let reply = |asked: TestRequest, etcd| {
        let review = asked.with(etcd).review("u");
        let response = &review["response"];
        assert_eq!(response["uid"], "u");
        assert_eq!(response["allowed"], false);
        assert_eq!(response["status"]["code"], 403);
        response["status"]["message"].as_str().unwrap().to_owned()
    };
    let lift = "kubectl annotate etcd a --namespace n \
                druid.gardener.cloud/disable-etcd-component-protection=true";
    let no = reply(TestRequest::delete(), etcd());
    let why =
        "StatefulSet n/x belongs to Etcd n/a and kubernetes-admin may not delete it: change the";
    assert!(
        no.starts_with(why) && no.contains("exemptServiceAccounts") && no.ends_with(lift),
        "{no}"
    );
    let busy = ProtectedEtcd {
        work: Some(Work::Error),
        ..etcd()
    };
    let asked = TestRequest {
        user: EXEMPT,
        ..TestRequest::default()
    };
    let no = reply(asked, busy);
    let why = format!("reconciling (Error): {EXEMPT} is not exempt during a reconcile");
    assert!(no.contains(&why) && no.ends_with(lift), "{no}");
    let deleting = ProtectedEtcd {
        deleting: true,
        ..etcd()
    };
    let no = reply(TestRequest::delete(), deleting);
    assert!(
        no.contains("belongs to Etcd n/a, which is being deleted") && no.ends_with(lift),
        "{no}"
    );
}

#[test]
fn responses_for_admission_warning_and_failure() {
    let yes = allowed(AllowReason::Kind).review("u");
    assert_eq!(yes["apiVersion"], "admission.k8s.io/v1");
    assert_eq!(yes["kind"], "AdmissionReview");
    assert_eq!(yes["response"], json!({ "uid": "u", "allowed": true }));
    let warned = TestRequest::delete().among(&[]).review("u");
    assert_eq!(warned["response"]["allowed"], true);
    let text = warned["response"]["warnings"][0].as_str().unwrap();
    assert!(text.contains("its Etcd n/a does not exist"), "{text}");
    let failed = failure("u", "why");
    assert_eq!(failed["response"]["allowed"], false);
    assert_eq!(failed["response"]["status"]["code"], 500);
    assert_eq!(failed["response"]["status"]["message"], "why");
}

#[test]
fn invalid_review_is_rejected() {
    let read = |review: Value| Request::read(review.to_string().as_bytes());
    assert!(Request::read(b"nonsense").is_err());
    let older = json!({
        "apiVersion": "admission.k8s.io/v1beta1",
        "request": { "uid": "u", "operation": "UPDATE", "resource": { "group": "", "resource": "" } },
    });
    let why = read(older).unwrap_err().to_string();
    assert!(why.contains("admission.k8s.io/v1beta1"), "{why}");
    assert!(read(json!({ "apiVersion": "admission.k8s.io/v1" })).is_err());
}

#[test]
fn collection_item_uses_its_own_name() {
    let review = json!({
        "apiVersion": "admission.k8s.io/v1",
        "request": {
            "uid": "u", "operation": "DELETE", "namespace": "n",
            "resource": { "group": "apps", "resource": "statefulsets" },
            "oldObject": { "metadata": { "name": "y", "labels": null } }, "object": null,
        },
    });
    let request = Request::read(review.to_string().as_bytes()).unwrap();
    assert_eq!((request.name.as_str(), request.objects.len()), ("y", 1));
}

#[test]
fn rollout_restart_is_admitted_only_without_any_other_change() {
    let mut original = labelled(Some("a"));
    original["spec"] = json!({ "replicas": 3, "template": { "metadata": {} } });
    let restarted_at = |time: &str| {
        let mut set = original.clone();
        set["metadata"]["generation"] = json!(2);
        set["spec"]["template"]["metadata"]["annotations"] = json!({ names::RESTARTED_AT: time });
        set
    };
    let verdict = |old: &Value, new: &Value| {
        let request = TestRequest {
            old: old.clone(),
            new: new.clone(),
            ..TestRequest::default()
        };
        request.with(etcd())
    };

    for old in [&original, &restarted_at("1")] {
        assert_eq!(
            verdict(old, &restarted_at("2")),
            allowed(AllowReason::Restart)
        );
    }

    for (pointer, value) in [
        ("/spec/replicas", json!(0)),
        ("/metadata/labels", json!({})),
        (
            "/spec/template/metadata/annotations",
            json!({ names::RESTARTED_AT: "2", "other": "" }),
        ),
        ("/spec/template/metadata", json!({})),
    ] {
        let mut new = restarted_at("2");
        *new.pointer_mut(pointer).unwrap() = value;
        let verdict = verdict(&restarted_at("1"), &new);
        assert!(matches!(verdict, Admission::Denied(_)), "{pointer}");
    }
}
