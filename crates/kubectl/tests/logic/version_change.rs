//! Tests the decisions of `kubectl druid upgrade start` and `rollback`, and the end of their wait.
#![allow(
    clippy::panic,
    clippy::unwrap_used,
    reason = "a test that cannot read fails"
)]

use std::time::Duration;

use druid_api::Etcd;
use druid_kubectl::logic::version_change::{
    VersionChange, VersionCommand, VersionProgress, VersionRefusal, VersionWait,
};
use druid_kubectl::logic::{
    ChangeResult, Colours, EtcdObject, PreflightInputs, Progress, Stop, bars, judge,
};
use druid_operator_core::status::Lookup;
use druid_upgrade::problem::Diagnostic as _;
use jiff::Timestamp;
use serde_json::{Value, json};

const AT: &str = "2026-11-24T10:20:30Z";
const AVAILABLE: [&str; 5] = ["3.4.34", "3.5.27", "3.5.37", "3.6.18", "3.7.5"];

/// An Etcd as the operator reports it.
#[derive(Clone)]
struct Fixture(Value);

/// An Etcd on this version that requests no version, and has had no attempt.
fn on(version: &str) -> Fixture {
    Fixture(json!({
        "metadata": { "name": "main", "namespace": "shoot", "generation": 1 },
        "spec": { "labels": {}, "replicas": 3, "etcd": {}, "backup": {} },
        "status": {
            "observedGeneration": 1, "version": version,
            "upgrade": { "targetVersion": version, "availableVersions": AVAILABLE },
        },
    }))
}

impl Fixture {
    fn with(mut self, patch: &Value) -> Self {
        json_patch::merge(&mut self.0, patch);
        self
    }

    fn settings(self, upgrade: &Value) -> Self {
        self.with(&json!({ "spec": { "upgrade": upgrade } }))
    }

    fn field(self, minor: &str) -> Self {
        self.settings(&json!({ "version": minor }))
    }

    fn annotated(self, name: &str, value: &str) -> Self {
        self.with(&json!({ "metadata": { "annotations": { name: value } } }))
    }

    fn status(self, upgrade: &Value) -> Self {
        self.with(&json!({ "status": { "upgrade": upgrade } }))
    }

    fn path(self, path: &[&str]) -> Self {
        self.status(&json!({ "path": path, "targetVersion": path.last() }))
    }

    fn upgraded_from(self, version: &str) -> Self {
        self.status(&json!({ "history": { "upgradedFrom": version } }))
    }

    /// Adds an attempt that has restarted no member.
    fn attempt(self, from: &str, to: &str, phase: &str) -> Self {
        self.status(&json!({
            "from": from, "to": to, "direction": "Upgrade", "phase": phase, "reason": "Code", "message": "the cause",
            "members": [{ "name": "main-0", "phase": "Replaced" }, { "name": "main-1" }],
            "record": {
                "attempt": 2, "from": from, "to": to, "phase": phase, "started": AT, "touched": false,
                "members": [], "snapshot": { "tries": 0, "failures": 0, "state": "Missing" },
            },
        }))
    }

    fn touched(self) -> Self {
        self.status(&json!({ "record": { "touched": true } }))
    }

    fn without_image(self) -> Self {
        let message = "etcd 3.8 is requested, but has no image";
        self.field("3.8")
            .status(&json!({ "phase": "Refused", "reason": "NoImage", "message": message }))
    }

    fn etcd(&self) -> Etcd {
        serde_json::from_value(self.0.clone()).unwrap()
    }

    fn plan(&self, command: VersionCommand) -> VersionChange {
        command.plan(&self.etcd(), false).unwrap()
    }

    /// Returns the new field and the path, or the code of the refusal.
    fn decide(&self, command: VersionCommand) -> String {
        let change = match command.plan(&self.etcd(), false) {
            Ok(change) => change,
            Err(refusal) => return refusal.code().to_owned(),
        };
        let field = match change.outcome {
            ChangeResult::Changed => change.version.unwrap().to_string(),
            ChangeResult::Unchanged | ChangeResult::Failed => "unchanged".to_owned(),
        };
        let path: Vec<_> = change.path.iter().map(ToString::to_string).collect();
        format!("{field}: {}", path.join(" "))
    }
}

fn start(to: &str) -> VersionCommand {
    VersionCommand::Start(to.parse().unwrap())
}

fn rollback_to(to: &str) -> VersionCommand {
    VersionCommand::Rollback(Some(to.parse().unwrap()))
}

const ROLLBACK: VersionCommand = VersionCommand::Rollback(None);

/// An upgrade from 3.4 to 3.7 whose step to 3.6 has restarted no member.
fn second_step(phase: &str) -> Fixture {
    on("3.5.37")
        .field("3.7")
        .path(&["3.6.18", "3.7.5"])
        .attempt("3.5.37", "3.6.18", phase)
}

#[test]
fn start_sets_the_minor_version_and_predicts_every_step() {
    let whole = "3.7: 3.4.34 3.5.37 3.6.18 3.7.5";
    let rolling = second_step("Rolling").touched();
    for (etcd, to, expected) in [
        (on("3.4.34"), "3.7", whole),
        (on("3.4.34"), "v3.7.5", whole),
        (on("3.5.27"), "3.6", "3.6: 3.5.27 3.5.37 3.6.18"),
        (on("3.5.27"), "3.5", "3.5: 3.5.27 3.5.37"),
        (on("3.5.40"), "3.5", "3.5: 3.5.40"),
        (on("3.7.5").field("3.7"), "3.7", "unchanged: 3.7.5"),
        (rolling.clone(), "3.7", "unchanged: 3.5.37 3.6.18 3.7.5"),
        (rolling.clone(), "3.6", "3.6: 3.5.37 3.6.18"),
        (rolling, "3.5", "EarlierVersion"),
        (on("3.6.18"), "3.5", "EarlierVersion"),
        (on("3.4.34"), "3.5.27", "PatchNotSelected"),
        (on("3.4.34"), "3.8", "NoImage"),
    ] {
        assert_eq!(etcd.decide(start(to)), expected, "{to} {}", etcd.0);
    }
}

#[test]
fn a_request_without_a_known_effect_is_refused() {
    let vector =
        |versions: Value| json!({ "status": { "upgrade": { "availableVersions": versions } } });
    let invalid = json!({ "druid.gardener.cloud/upgrade": "{" });
    for (patch, expected) in [
        (
            json!({ "spec": { "etcd": { "image": "etcd" } } }),
            "CustomImage",
        ),
        (
            json!({ "metadata": { "deletionTimestamp": AT } }),
            "Deleting",
        ),
        (
            json!({ "metadata": { "annotations": invalid } }),
            "InvalidUpgradeAnnotation",
        ),
        (vector(Value::Null), "VersionsUnknown"),
        (vector(json!(["3.4.34", "3.7.5"])), "NoPath"),
    ] {
        assert_eq!(on("3.4.34").with(&patch).decide(start("3.7")), expected);
    }
}

#[test]
fn rollback_returns_to_the_minor_version_before_the_last_attempt() {
    let upgraded = on("3.7.5").upgraded_from("3.6.18");
    let patched = on("3.5.37").field("3.5").upgraded_from("3.5.27");
    for (etcd, expected) in [
        (upgraded.clone().field("3.7"), "3.6: 3.7.5 3.6.18"),
        (on("3.5.27").upgraded_from("3.4.34"), "3.4: 3.5.27 3.4.34"),
        (second_step("RolledBack").touched(), "3.5: 3.6.18 3.5.37"),
        (second_step("Blocked"), "3.5: 3.5.37"),
        (second_step("Refused"), "3.5: 3.5.37"),
        (upgraded.without_image(), "3.7: 3.7.5"),
        // The operator has not seen the request yet.
        (
            on("3.5.37").upgraded_from("3.4.34").field("3.7"),
            "3.5: 3.5.37",
        ),
        (patched, "PatchRollback"),
        (on("3.5.27").field("3.6"), "PatchNotKept"),
        (on("3.6.18").upgraded_from("3.5.27"), "3.5: 3.6.18 3.5.37"),
        (on("3.6.18").field("3.6"), "NoUpgrade"),
    ] {
        assert_eq!(etcd.decide(ROLLBACK), expected, "{}", etcd.0);
    }
}

#[test]
fn a_repeated_rollback_changes_nothing() {
    let unseen = on("3.7.5").upgraded_from("3.6.18");
    let accepted = on("3.7.5").upgraded_from("3.6.15");
    let rolled_back = json!({ "history": { "rolledBackFrom": "3.7.5" } });
    let running = on("3.7.5")
        .attempt("3.7.5", "3.6.18", "Rolling")
        .touched()
        .status(&rolled_back);
    let finished = on("3.6.18").status(&rolled_back);
    let restarted = finished.clone().attempt("3.6.18", "3.6.18", "Succeeded");
    for (etcd, expected) in [
        (unseen.clone().field("3.6"), "3.7.5 3.6.18"),
        (unseen.field("3.5"), "3.7.5 3.6.18 3.5.37"),
        (
            running.clone().field("3.6").path(&["3.6.18"]),
            "3.7.5 3.6.18",
        ),
        (
            running.field("3.5").path(&["3.6.18", "3.5.37"]),
            "3.7.5 3.6.18 3.5.37",
        ),
        (accepted.field("3.6").path(&["3.6.18"]), "3.7.5 3.6.18"),
        (finished.clone().field("3.6"), "3.6.18"),
        (restarted.field("3.6"), "3.6.18"),
        // The feature gate has rolled this Etcd back.
        (finished, "3.6.18"),
        // A withdrawal, before and after the operator has seen it.
        (second_step("Blocked").field("3.5"), "3.5.37"),
        (on("3.5.37").field("3.5").upgraded_from("3.5.37"), "3.5.37"),
    ] {
        let expected = format!("unchanged: {expected}");
        assert_eq!(etcd.decide(ROLLBACK), expected, "{}", etcd.0);
    }
}

#[test]
fn rollback_to_a_version_never_raises_the_request() {
    let rolling = second_step("Rolling").touched();
    for (etcd, to, expected) in [
        (on("3.7.5"), "3.4", "3.4: 3.7.5 3.6.18 3.5.37 3.4.34"),
        (rolling.clone(), "3.4", "3.4: 3.6.18 3.5.37 3.4.34"),
        (on("3.4.34").field("3.4"), "3.4", "unchanged: 3.4.34"),
        (rolling, "3.6", "LaterVersion"),
        (on("3.5.37"), "3.6", "LaterVersion"),
        (on("3.5.27"), "3.5", "LaterVersion"),
        (on("3.5.37"), "3.5.27", "PatchRollback"),
        (on("3.6.18"), "3.5.27", "PatchNotSelected"),
    ] {
        assert_eq!(etcd.decide(rollback_to(to)), expected, "{to} {}", etcd.0);
    }
}

#[test]
fn the_plan_warns_of_what_reverts_or_stops_the_change() {
    let old = || on("3.4.34");
    let flux = json!({ "metadata": { "managedFields": [{ "manager": "helm-controller" }] } });
    let helm = old().annotated("meta.helm.sh/release-name", "etcd");
    let suspend = "druid.gardener.cloud/suspend-etcd-spec-reconcile";
    assert!(old().plan(start("3.7")).warnings.is_empty());

    for (etcd, expected) in [
        (
            old().annotated("argocd.argoproj.io/tracking-id", "x"),
            "Argo CD manages",
        ),
        (helm.clone().with(&flux), "Flux manages"),
        (helm, "set the field to \"3.7\" in Git"),
        (
            old().settings(&json!({ "paused": true })),
            "upgrade resume main -n shoot",
        ),
        (
            old().settings(&json!({ "holdLast": true })),
            "remove holdLast",
        ),
        (
            old().annotated(suspend, ""),
            "reconciliation resume main -n shoot",
        ),
        (
            old().with(&json!({ "spec": { "replicas": 0 } })),
            "hibernated",
        ),
        (
            old().status(&json!({ "pendingVersion": "3.5.27" })),
            "no longer waits for its wave",
        ),
        (second_step("Blocked"), "is halted"),
    ] {
        let warnings = etcd.plan(start("3.7")).warnings;
        assert!(
            matches!(&warnings[..], [only] if only.contains(expected)),
            "{warnings:?}"
        );
    }

    let withdrawal = on("3.5.27").field("3.6").plan(rollback_to("3.5"));
    assert!(withdrawal.warnings[0].contains("to stay on 3.5.27, set spec.etcd.image"));
}

fn observe(wait: &mut VersionWait<'_>, etcd: &Fixture, seconds: u64) -> VersionProgress {
    let elapsed = Duration::from_secs(seconds);
    wait.observe(&etcd.etcd(), elapsed).unwrap()
}

fn assert_waits(wait: &mut VersionWait<'_>, etcd: &Fixture, seconds: u64, expected: &str) {
    let progress = observe(wait, etcd, seconds);
    assert!(
        matches!(&progress, VersionProgress::Waiting(message) if message.contains(expected)),
        "{progress:?}"
    );
}

fn done(version: &str) -> VersionProgress {
    VersionProgress::Done(version.parse().unwrap())
}

#[test]
fn the_wait_shows_each_step_and_ends_only_at_the_final_target() {
    let before = on("3.4.34").attempt("3.4.34", "3.4.34", "Succeeded");
    let change = before.plan(start("3.7"));
    let wait = &mut VersionWait::new(&change);

    let unseen = before.field("3.7");
    assert_waits(wait, &unseen, 0, "to accept the target 3.7.5");
    assert_waits(wait, &unseen, 10, "check that it is running");

    let between = second_step("").attempt("3.4.34", "3.5.37", "Succeeded");
    assert_waits(wait, &between, 20, "step 2 of 3 to 3.7.5: 3.6.18, waiting");
    let rolling = "step 2 of 3 to 3.7.5: 3.6.18, Rolling 1/2: the cause";
    assert_waits(wait, &second_step("Rolling"), 30, rolling);

    let finished = on("3.7.5")
        .field("3.7")
        .attempt("3.6.18", "3.7.5", "Succeeded");
    assert_eq!(observe(wait, &finished, 40), done("3.7.5"));
}

#[test]
fn a_halt_ends_the_wait_at_once_unless_it_is_acknowledged() {
    let halted = second_step("Blocked");
    let change = halted.plan(start("3.7"));
    let wait = &mut VersionWait::new(&change);

    let VersionProgress::Stopped(stop) = observe(wait, &halted, 0) else {
        panic!("the wait continues");
    };
    assert_eq!(
        &*change.explain_stop(&stop),
        "error: Code: the cause\n\
         Etcd shoot/main has not reached etcd 3.7.5. To continue, fix the cause, and acknowledge the halt:\n  \
         kubectl druid upgrade acknowledge main -n shoot\n  \
         kubectl druid upgrade start main -n shoot --to 3.7 --wait\n"
    );

    let acknowledged = halted.annotated("druid.gardener.cloud/acknowledge-upgrade-halt", "2");
    assert_waits(wait, &acknowledged, 60, "acknowledged");
}

#[test]
fn a_refusal_ends_the_wait_if_it_outlasts_the_next_check() {
    let refused = second_step("Refused");
    let change = refused.plan(start("3.7"));
    let wait = &mut VersionWait::new(&change);

    assert_waits(wait, &refused, 0, "the operator reports Code");
    assert_waits(wait, &second_step("Snapshot"), 5, "Snapshot");
    assert_waits(wait, &refused, 10, "the operator reports Code");
    let progress = observe(wait, &refused, 17);
    assert!(matches!(
        progress,
        VersionProgress::Stopped(Stop::Refused { .. })
    ));

    // A rolling update comes before the next step.
    let spec_first = refused.attempt("3.5.37", "3.5.37", "Blocked");
    let progress = observe(wait, &spec_first, 18);
    assert!(matches!(
        progress,
        VersionProgress::Stopped(Stop::Halted { .. })
    ));
}

#[test]
fn the_halt_or_refusal_of_the_previous_request_does_not_end_the_wait() {
    let halted = second_step("RolledBack").touched();
    let change = halted.plan(ROLLBACK);
    let wait = &mut VersionWait::new(&change);
    let unseen = halted.field("3.5");
    assert_waits(wait, &unseen, 0, "to accept");
    assert_waits(wait, &unseen.clone().path(&["3.5.37"]), 60, "to start");
    let withdrawn = unseen.status(&json!({ "targetVersion": "3.5.37", "path": null }));
    assert_waits(wait, &withdrawn, 120, "to cancel");

    let refused = on("3.7.5").without_image();
    let change = refused.plan(ROLLBACK);
    let wait = &mut VersionWait::new(&change);
    for seconds in [0, 60] {
        assert_waits(wait, &refused.clone().field("3.7"), seconds, "accept");
    }
    assert_eq!(observe(wait, &on("3.7.5").field("3.7"), 61), done("3.7.5"));
}

#[test]
fn a_pause_a_hold_a_suspension_and_a_hibernation_end_the_wait() {
    let paused = second_step("Paused");
    let change = paused.plan(start("3.7"));
    let wait = &mut VersionWait::new(&change);
    let held = paused.clone().status(&json!({ "reason": "HeldLast" }));
    let suspend = "druid.gardener.cloud/suspend-etcd-spec-reconcile";

    // The status still shows a pause that the user has cleared.
    assert_waits(wait, &held, 0, "Paused");
    for (etcd, expected) in [
        (
            paused.clone().settings(&json!({ "paused": true })),
            Stop::Paused,
        ),
        (held.settings(&json!({ "holdLast": true })), Stop::Held),
        (paused.clone().annotated(suspend, ""), Stop::Suspended),
        (
            paused.with(&json!({ "spec": { "replicas": 0 } })),
            Stop::Hibernated,
        ),
    ] {
        assert_eq!(observe(wait, &etcd, 0), VersionProgress::Stopped(expected));
    }
}

/// The operator cannot act on the withdrawn request without showing it in the status first.
#[test]
fn a_withdrawal_ends_once_the_status_shows_no_trace_of_the_request() {
    let change = on("3.5.37").field("3.6").plan(ROLLBACK);
    let wait = &mut VersionWait::new(&change);
    let withdrawn = on("3.5.37").field("3.5");
    assert_waits(wait, &withdrawn.clone().path(&["3.6.18"]), 0, "to accept");
    assert_eq!(observe(wait, &withdrawn, 1), done("3.5.37"));
}

#[test]
fn only_a_change_of_the_patch_version_suggests_an_approval() {
    for (to, suggests) in [("3.5", true), ("3.6", false)] {
        let change = on("3.5.27").plan(start(to));
        let progress = observe(&mut VersionWait::new(&change), &on("3.5.27").field(to), 60);
        let text = format!("{progress:?}");
        assert_eq!(text.contains("reconciliation trigger"), suggests, "{text}");
    }
}

#[test]
fn the_wait_fails_if_the_request_is_changed() {
    let change = on("3.4.34").plan(start("3.7"));
    let reverted = on("3.4.34").field("3.4").etcd();
    assert_eq!(
        VersionWait::new(&change).observe(&reverted, Duration::ZERO),
        Err(VersionRefusal::RequestChanged("3.4".parse().ok()))
    );
}

fn preflight(etcd: Fixture, to: Option<&str>) -> String {
    let inputs = PreflightInputs {
        etcd: EtcdObject::from(etcd.0),
        stateful_set: Lookup::Missing,
        pods: Lookup::Missing,
        to: to.map(|text| text.parse().unwrap()),
    };
    judge(&inputs).text(Colours::Off).to_string()
}

#[test]
fn preflight_checks_the_requested_version() {
    let opted_out = on("3.4.34").settings(&json!({ "enabled": false }));
    let report = preflight(opted_out, Some("3.6"));
    assert!(
        report.contains("Path: upgrade 3.4.34 -> 3.5.37 -> 3.6.18\n"),
        "{report}"
    );
    assert!(!report.contains("OptedOut"), "{report}");

    let replaced = preflight(on("3.5.37").without_image(), Some("3.6"));
    assert!(!replaced.contains("NoImage"), "{replaced}");

    for (etcd, to) in [
        (on("3.7.5"), Some("3.8")),
        (on("3.7.5").field("3.8"), None),
        (on("3.7.5").without_image(), None),
        (on("3.7.5").without_image(), Some("3.8")),
    ] {
        let report = preflight(etcd, to);
        assert_eq!(
            report.matches("etcd 3.8 is requested").count(),
            1,
            "{report}"
        );
        assert!(report.contains("\nNoImage: "), "{report}");
    }
}

#[test]
fn upgrade_status_shows_no_rollback_from_a_version_that_never_ran() {
    let withdrawn = on("3.5.37")
        .attempt("3.6.18", "3.5.37", "Succeeded")
        .status(&json!({ "direction": "Rollback" }));
    for (etcd, expected) in [
        (withdrawn.clone(), "withdrawn upgrade 3.5.37 -> 3.6.18"),
        (withdrawn.clone().touched(), "rollback 3.6.18 -> 3.5.37"),
        (
            withdrawn.status(&json!({ "history": { "rolledBackFrom": "3.6.18" } })),
            "rollback 3.6.18 -> 3.5.37",
        ),
    ] {
        let progress = Progress::all(&[EtcdObject::from(etcd.0)]);
        let text = bars(&progress, Timestamp::UNIX_EPOCH, Colours::Off).to_string();
        assert!(text.contains(expected), "{text}");
    }
}

#[test]
fn upgrade_status_shows_the_final_target_and_a_missing_image() {
    let shown = |etcd: Fixture| {
        let all = Progress::all(&[EtcdObject::from(etcd.0)]);
        bars(&all, Timestamp::UNIX_EPOCH, Colours::Off).to_string()
    };
    let steps = "target 3.7.5; remaining steps: 3.6.18, 3.7.5";
    assert!(shown(second_step("Rolling")).contains(steps));
    assert!(shown(on("3.5.37").path(&["3.6.18", "3.7.5"])).contains(steps));

    let hibernated = on("3.5.37").with(&json!({ "spec": { "replicas": 0 } }));
    assert!(shown(hibernated.path(&["3.6.18"])).contains("hibernated"));
    let paused = shown(second_step("Paused").settings(&json!({ "paused": true })));
    assert!(!paused.contains("the cause"), "{paused}");

    let upgraded = on("3.7.5").attempt("3.6.18", "3.7.5", "Succeeded");
    let unseen = shown(upgraded.clone().field("3.8"));
    let refused = shown(upgraded.without_image());
    for page in [&unseen, &refused] {
        assert_eq!(page.matches("NoImage: etcd 3.8").count(), 1, "{page}");
    }
    assert!(!refused.contains("3.6.18"), "{refused}");
}
