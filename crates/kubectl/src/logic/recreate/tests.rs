//! `druid/tests/objects/` checks the writes against a real API server.

use druid_objects::{EXPORT_END, EXPORT_START, ExportNotes, to_yaml};
use druid_upgrade::problem::Diagnostic as _;
use kube_core::Status;
use serde_json::{Value, json};

use super::existing::{Treatment, has_content, treatment};
use super::input::{InputError, parse};
use super::manifest::Manifest;
use super::plan::Plan;
use super::problem::RecreateProblem;
use super::volume::binding_problem;
use super::writes::{FoundOwner, creation, managers_patch, owners_patch};

fn object(kind: &str, name: &str) -> Value {
    json!({ "apiVersion": "v1", "kind": kind, "metadata": { "name": name, "namespace": "shop" } })
}

fn owned(name: &str, owner: &str) -> Value {
    let mut dependent = object("Thing", name);
    dependent["metadata"]["ownerReferences"] =
        json!([{ "apiVersion": "v1", "kind": "Thing", "name": owner }]);
    dependent
}

fn manifest(object: &Value) -> Manifest {
    parse(&to_yaml(object), None, &[])
        .unwrap()
        .manifests
        .remove(0)
}

/// Returns `CREATED/COMPLETED` for each stage.
fn stages(objects: &[Value]) -> Vec<String> {
    fn names(manifests: &[&Manifest]) -> String {
        let names: Vec<_> = manifests
            .iter()
            .map(|manifest| manifest.id.name.as_str())
            .collect();
        names.join(",")
    }

    let manifests = parse(&json!(objects).to_string(), None, &[])
        .unwrap()
        .manifests;
    let stages = Plan::new(&manifests).stages();
    stages
        .iter()
        .map(|stage| format!("{}/{}", names(&stage.create), names(&stage.complete)))
        .collect()
}

#[test]
fn an_export_that_is_cut_off_anywhere_is_refused() {
    let yaml = to_yaml(&object("Secret", "a"));
    let export = format!("{EXPORT_START}\n{yaml}{EXPORT_END}");

    assert!(parse(&export, None, &[]).is_ok());
    for length in 0..export.len() {
        assert!(parse(&export[..length], None, &[]).is_err(), "{length}");
    }
}

#[test]
fn documents_lists_and_json_sequences_are_equivalent() {
    let secret = object("Secret", "a");
    let yaml = to_yaml(&secret);
    for text in [
        format!("---\n{yaml}---\n").replace('\n', "\r\n"),
        format!("{yaml}---\n").repeat(1100),
        format!("{secret}\n{secret}"),
        to_yaml(&json!({ "kind": "List", "items": [secret] })),
    ] {
        assert_eq!(
            parse(&text, None, &[]).unwrap().manifests,
            [manifest(&secret)]
        );
    }
}

#[test]
fn notes_are_read_from_comments_from_a_list_and_from_a_single_object() {
    let notes = ExportNotes {
        is_incomplete: true,
        cluster_uids: ["source".to_owned()].into(),
    };
    let secret = object("Secret", "a");
    let field = json!({ "incomplete": true, "clusterUIDs": ["source"] });
    let list = json!({ "kind": "List", "items": [secret], "druidExport": field });
    let mut single = secret.clone();
    notes.attach_to(&mut single);

    for text in [
        format!("{}{notes}", to_yaml(&secret)),
        list.to_string(),
        single.to_string(),
        format!("{list}\n{secret}"),
    ] {
        let input = parse(&text, None, &[]).unwrap();
        assert_eq!(input.notes, notes, "{text}");
        assert_eq!(input.manifests, [manifest(&secret)]);
    }
}

#[test]
fn words_that_resemble_numbers_stay_strings() {
    let mut thing = object("Thing", "a");
    thing["spec"] = json!([
        "inf",
        "NaN",
        "Infinity",
        "e1",
        "t",
        "0644",
        "None",
        u64::MAX
    ]);
    assert_eq!(manifest(&thing).object, thing);
}

#[test]
fn another_status_is_no_difference() {
    let mut exported = object("Thing", "a");
    exported["status"] = json!({ "phase": "Synced" });

    assert!(has_content(&object("Thing", "a"), &manifest(&exported)));
}

#[test]
fn overwrite_accepts_the_type_names_of_kubectl() {
    let mut deployment = object("Deployment", "a");
    deployment["apiVersion"] = json!("apps/v1");
    let input = json!([object("ConfigMap", "a"), deployment]).to_string();
    let overwritten = |name: &str| {
        let manifests = parse(&input, None, &[name.to_owned()]).ok()?.manifests;
        manifests.iter().position(|manifest| manifest.may_overwrite)
    };

    for name in ["ConfigMap/a", "configmaps/a", "cm/a"] {
        assert_eq!(overwritten(name), Some(0), "{name}");
    }
    for name in ["deploy/a", "deployment.apps/a", "deployments.v1.apps/a"] {
        assert_eq!(overwritten(name), Some(1), "{name}");
    }
    for name in ["a", "all/a", "cm/b", "deployment.other.io/a"] {
        assert_eq!(overwritten(name), None, "{name}");
    }
}

#[test]
fn ambiguous_input_is_refused() {
    let yaml = to_yaml(&object("Secret", "a"));
    let refusal = |text: &str| parse(text, None, &[]).unwrap_err();

    assert!(matches!(
        refusal(&format!("{yaml}---\n{yaml}type: b")),
        InputError::Duplicate(_)
    ));
    assert!(matches!(
        refusal(&format!("{yaml}  resourceVersion: '1'")),
        InputError::NotExported(_)
    ));
    assert!(matches!(
        refusal(&format!("{yaml}---\ntext")),
        InputError::MissingField { number: 2, .. }
    ));
    assert!(parse(&yaml, Some("other"), &[]).is_err());
    assert!(parse(&yaml, None, &["secret/b".to_owned()]).is_err());
}

#[test]
fn a_dependent_is_created_before_its_owner_and_completed_after_it() {
    let chain = [object("Thing", "a"), owned("c", "b"), owned("b", "a")];
    assert_eq!(stages(&chain), ["c/", "b/c", "a/a,b"]);

    let cycle = [owned("a", "b"), owned("b", "a")];
    assert_eq!(stages(&cycle), ["b/", "a/a,b"]);
}

#[test]
fn a_namespace_comes_first_and_keeps_its_mark_for_the_default_account() {
    let objects = [
        object("ServiceAccount", "default"),
        object("Namespace", "shop"),
    ];
    assert_eq!(stages(&objects), ["shop/", "default/default,shop"]);
}

#[test]
fn only_an_empty_default_account_in_a_new_namespace_is_overwritten() {
    let mut live = object("ServiceAccount", "default");
    let account = manifest(&live);
    assert_eq!(treatment(&account, &live, true), Treatment::Overwrite);
    assert_eq!(treatment(&account, &live, false), Treatment::Keep);

    live["automountServiceAccountToken"] = false.into();
    assert_eq!(treatment(&account, &live, true), Treatment::Keep);
}

#[test]
fn a_racing_controller_keeps_its_fields_and_its_adopted_object() {
    let entry = |fields| json!({ "manager": "operator", "operation": "Apply", "fieldsV1": fields });
    let mut exported = object("Secret", "a");
    exported["metadata"]["managedFields"] = json!([entry(json!({ "f:a": {} }))]);
    let secret = manifest(&exported);

    let mut live = creation(&secret, "v1");
    live["metadata"]["managedFields"]
        .as_array_mut()
        .unwrap()
        .push(entry(json!({ "f:b": {} })));
    live["metadata"]["ownerReferences"] = json!([{ "uid": "adopter", "controller": true }]);
    live["metadata"]["resourceVersion"] = "7".into();

    let merged = entry(json!({ "f:a": {}, "f:b": {} }));
    assert_eq!(
        managers_patch(&secret, &live, &[])["metadata"],
        json!({ "resourceVersion": "7", "managedFields": [merged] })
    );

    let owner = FoundOwner::new(&json!({ "controller": true }), &object("Thing", "a"));
    assert_eq!(owners_patch(&live, &[owner]), None);
}

#[test]
fn the_rejection_of_a_secret_is_not_quoted() {
    let status = Status::failure("swordfish is too weak", "Invalid");
    let message = |is_secret| RecreateProblem::from_status(&status, is_secret).to_string();
    assert!(message(false).contains("swordfish"));
    assert!(!message(true).contains("swordfish"));
}

#[test]
fn only_the_volume_of_the_deleted_claim_is_advised_for_release() {
    let claim = json!({ "metadata": { "name": "a", "uid": "new" }, "spec": { "volumeName": "v" } });
    for (reference, expected) in [
        (json!({ "name": "a" }), None),
        (json!({ "name": "a", "uid": "new" }), None),
        (json!({ "name": "a", "uid": "old" }), Some("VolumeReleased")),
        (json!({ "name": "b", "uid": "old" }), Some("VolumeTaken")),
    ] {
        let volume = json!({ "spec": { "claimRef": reference } });
        let problem = binding_problem(&claim, Some(&volume));
        assert_eq!(problem.map(|problem| problem.code()), expected);
    }
}
