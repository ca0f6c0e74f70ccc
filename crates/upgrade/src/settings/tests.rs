//! Tests the verdicts and remedies for settings that users have reported. Real etcd judges the rules themselves in the
//! tests of `druid-upgrade-engine`.

use super::*;
use crate::etcd::version::Minor;
use crate::problem::Diagnostic;

fn flags(line: &str) -> Vec<Setting> {
    parse_arguments(line.split(' ')).flags
}

fn variable(name: &str, text: &str) -> Vec<Setting> {
    vec![Setting::variable(name, text).unwrap()]
}

fn key(name: &str, value: Value) -> Vec<Setting> {
    vec![Setting::key(name, value)]
}

fn text(text: &str) -> Value {
    Value::Text(text.to_owned())
}

fn judge(settings: &[Setting], from: u16, to: u16) -> Findings {
    let step = Step {
        from: Minor::new(3, from),
        to: Minor::new(3, to),
        has_peers: true,
    };
    evaluate(settings, step)
}

fn remedies(settings: &[Setting], from: u16, to: u16) -> Vec<String> {
    let refusals = judge(settings, from, to).refusals;
    refusals.iter().map(Diagnostic::remedy).collect()
}

#[test]
fn value_is_checked_in_every_origin() {
    for (settings, remedy) in [
        (
            flags("--discovery-fallback proxy"),
            "set `--discovery-fallback` to `exit`",
        ),
        (
            variable("ETCD_DISCOVERY_FALLBACK", "proxy"),
            "set `ETCD_DISCOVERY_FALLBACK` to `exit`",
        ),
        (
            key("auto-compaction-mode", text("")),
            "set `auto-compaction-mode` to `periodic` or `revision`",
        ),
        (
            key("auto-compaction-retention", Value::Integer(1000)),
            "set `auto-compaction-retention` to a string, in quotes",
        ),
        (
            key("watch-progress-notify-interval", text("5s")),
            "set `watch-progress-notify-interval` to a number of nanoseconds, such as 5000000000 for 5s",
        ),
        (
            flags("--client-cert-auth true"),
            "write the flag as `--client-cert-auth=VALUE`, or remove the word",
        ),
    ] {
        assert_eq!(remedies(&settings, 5, 6), [remedy]);
    }
}

#[test]
fn removed_setting_is_refused_with_its_replacement() {
    let old = "--experimental-initial-corrupt-check";
    let gate = format!("remove `{old}`, and add `InitialCorruptCheck=true` to `--feature-gates`");
    assert_eq!(remedies(&flags(old), 6, 7), [gate.as_str()]);
    assert_eq!(
        remedies(&flags(&format!("{old}=false")), 6, 7),
        [gate.replace("true", "false")]
    );
    assert_eq!(
        remedies(&flags("--feature-gates=InitialCorruptCheck=true"), 6, 5),
        [format!("remove `--feature-gates`, and add `{old}=true`")]
    );

    assert_eq!(
        remedies(&flags("--enable-v2=false"), 5, 6),
        ["remove `--enable-v2`"]
    );
    assert_eq!(
        remedies(&flags("---name=a"), 6, 7),
        ["use `--name` instead"]
    );
    assert_eq!(
        remedies(&variable("ETCD_CORRUPT_CHECK_TIME", "1h"), 6, 5),
        ["use `ETCD_EXPERIMENTAL_CORRUPT_CHECK_TIME` instead"]
    );
}

#[test]
fn ignored_setting_is_allowed_if_nothing_changes() {
    let both = [
        key("experimental-backend-bbolt-freelist-type", text("array")),
        key("backend-bbolt-freelist-type", text("array")),
    ];
    assert_eq!(remedies(&both[0], 4, 5).len(), 1);
    assert!(remedies(&both.concat(), 4, 5).is_empty());

    let sample = [
        key("discovery-fallback", text("proxy")),
        key("proxy", text("off")),
        key("proxy-failure-wait", Value::Integer(5000)),
        key("discovery-proxy", Value::Null),
        key("enable-v2", Value::Bool(false)),
    ];
    for (from, to) in [(5, 6), (6, 6), (6, 7), (7, 7)] {
        assert_eq!(judge(&sample.concat(), from, to), Findings::default());
    }
}

#[test]
fn misspelled_key_is_a_warning_and_a_foreign_variable_is_nothing() {
    let found = judge(&key("quota-backend-byte", Value::Integer(1)), 5, 6);
    assert_eq!((found.refusals.len(), found.warnings.len()), (0, 1));

    for name in ["ETCD_ROOT_PASSWORD", "ETCD_VERSION"] {
        assert_eq!(judge(&variable(name, "x"), 5, 6), Findings::default());
    }
}

#[test]
fn compatibility_flag_changes_together_with_the_binary() {
    let without = flags("--name=a");
    let with = flags("--name=a --next-cluster-version-compatible");
    let together = "together with the binary";

    assert!(remedies(&without, 4, 5).is_empty());
    assert!(remedies(&with, 4, 5)[0].contains(together));
    assert!(remedies(&without, 5, 4)[0].contains(together));

    let prepared = judge(&with, 5, 4);
    assert!(prepared.refusals.is_empty());
    assert!(prepared.warnings[0].contains(together));

    assert_eq!(
        remedies(&key("name", text("a")), 5, 4),
        ["set `next-cluster-version-compatible: true`"]
    );
}

#[test]
fn forced_cluster_is_refused_unless_the_member_is_alone() {
    let alone = Step {
        from: Minor::new(3, 5),
        to: Minor::new(3, 5),
        has_peers: false,
    };
    for settings in [
        flags("--force-new-cluster"),
        variable("ETCD_FORCE_NEW_CLUSTER", "1"),
        key("force-new-cluster", Value::Bool(true)),
    ] {
        assert_eq!(judge(&settings, 5, 5).refusals[0].code(), "ForceNewCluster");
        let found = evaluate(&settings, alone);
        assert_eq!((found.refusals.len(), found.warnings.len()), (0, 1));
    }

    assert_eq!(
        judge(&flags("--force-new-cluster=false"), 5, 6),
        Findings::default()
    );
    assert_eq!(
        judge(&flags("--force-new-cluster=$FORCE"), 5, 6)
            .unknowns
            .len(),
        1
    );
}

#[test]
fn value_is_never_printed() {
    let found = judge(
        &flags("--auth-token=SECRET --pre-vote SECRET --max-wals=SECRET"),
        5,
        6,
    );
    assert_eq!(found.refusals.len(), 3);
    assert!(!format!("{found:?}").contains("SECRET"));
}

#[test]
fn unsupported_minor_version_is_unknown() {
    let found = judge(&flags("--name=a"), 7, 8);
    assert_eq!((found.refusals.len(), found.unknowns.len()), (0, 1));
}
