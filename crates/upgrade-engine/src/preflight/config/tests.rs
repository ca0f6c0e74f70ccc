//! Tests for the formats of `--config`.

mod catalog;
mod generator;
mod judge;

use druid_upgrade::etcd::version::Minor;
use druid_upgrade::settings::{self, Step, Value};

use super::*;

const POD: &str = "apiVersion: v1\nkind: Pod\nspec:\n containers:\n - name: etcd\n   ";

fn parse(text: &str) -> Result<MemberSettings, String> {
    super::parse(text, Path::new("etcd.service")).map_err(|error| error.to_string())
}

fn process(text: &str) -> MemberSettings {
    parse(text).unwrap()
}

/// Asserts which settings block an upgrade from 3.4 to 3.5, with Unix and Windows line endings.
#[track_caller]
fn assert_blockers(text: &str, expected: &[&str]) {
    for text in [text.to_owned(), text.replace('\n', "\r\n")] {
        let step = Step {
            from: Minor::new(3, 4),
            to: Minor::new(3, 5),
            has_peers: true,
        };
        let refusals = settings::evaluate(&process(&text).settings, step).refusals;
        let keys = refusals
            .iter()
            .map(|it| it.to_string().split('`').nth(1).unwrap().to_owned());
        assert_eq!(keys.collect::<Vec<_>>(), expected, "{text}");
    }
}

#[test]
fn flags_are_found_in_commands_and_scripts() {
    for container in [
        "command: [etcd, --debug]",
        "args: [--debug, --data-dir, /var/lib/etcd]",
        "command: [sh, -c, 'exec etcd --name $(hostname | cut -d. -f1) --debug; x --log-output']",
        "command: [sh, -c, 'etcd --name `hostname -s` --debug > /var/log/etcd 2>&1']",
        "command: [sh, -c, 'ETCD_NAME=m; etcd --name $ETCD_NAME --debug']",
        "command: [sh, -c, 'export ETCD_NAME=m; unset ETCD_NAME; etcd --name m --debug']",
        "command: [sh, -c, 'etcd \"$@\"', --, --debug]",
        "command: [/bin/bash, -ec]\n   args:\n   - |\n     # it's etcd --log-output\n     /bin/etcd \\\n      --debug",
        "command: [sh, -c, 'A=--debug; A=\"$A --name m\"; etcdctl --log-output && etcd ${A}']",
    ] {
        assert_blockers(&format!("{POD}{container}"), &["--debug"]);
    }
}

#[test]
fn variables_are_found_in_containers_and_config_maps() {
    let map =
        "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: env}\ndata: {ETCD_DEBUG: 'true'}\n";
    let pod = format!("{POD}envFrom: [configMapRef: {{name: env}}]\n   args: [--name=m]\n");
    assert_blockers(map, &["ETCD_DEBUG"]);
    assert_blockers(&format!("---\n{map}---\n{pod}---\n"), &["ETCD_DEBUG"]);
    assert_eq!(process(&pod).unchecked, ["the ConfigMap \"env\""]);
    let list = "apiVersion: v1\nkind: List\nitems:\n- kind: StatefulSet\n  spec: {template: {spec: {containers: \
                [{name: db, env: [{name: ETCD_DEBUG, valueFrom: {secretKeyRef: {name: s, key: k}}}]}]}}}";
    assert_blockers(list, &["ETCD_DEBUG"]);
}

#[test]
fn environment_files_ignore_comments_defaults_and_foreign_variables() {
    assert_blockers(
        "#[Member]\nETCD_DEBUG=\"false\" # default\nETCD_ROOT_PASSWORD=x\n#ETCD_LOGGER=capnslog",
        &[],
    );
    assert_blockers(
        "A=x\"y\n export ETCD_LOGGER = 'capnslog' \n",
        &["ETCD_LOGGER"],
    );
    assert_blockers("DAEMON_ARGS=\"--name m\n  --debug\"\n", &["--debug"]);
}

#[test]
fn units_include_their_environment_files_and_drop_ins() {
    let directory = tempfile::tempdir().unwrap();
    let unit = format!(
        "[Unit]\nDescription=etcd\n[Service]\nEnvironment=\"ETCD_NAME=a b\" ETCD_LOGGER=capnslog\n\
         EnvironmentFile=-{}/%p\nExecStart=/usr/bin/etcd \\\n# comment\n  $MORE\n",
        directory.path().display()
    );
    assert_blockers(&unit, &["ETCD_LOGGER"]);
    assert_eq!(process(&unit).warnings().count(), 2);
    std::fs::write(
        directory.path().join("etcd"),
        "ETCD_LOGGER=zap\nMORE=--data-dir /d --debug",
    )
    .unwrap();
    assert_blockers(&unit, &["--debug"]);
    assert_blockers(
        &format!("{unit}[Service]\nExecStart=\nExecStart=/usr/bin/etcd\n"),
        &[],
    );
}

#[test]
fn settings_that_etcd_does_not_use_are_rejected() {
    for (text, expected) in [
        ("ETCD_NAME=m\nETCD_CONFIG_FILE=/a", "pass that file"),
        (
            "[Service]\nExecStart=etcd --config-file /a",
            "pass that file",
        ),
        (
            "[Service]\nExecStart=/start.sh --verbose",
            "are in the program /start.sh",
        ),
        (
            "[Service]\nExecStart=etcd --verbose",
            "none of etcd's flags",
        ),
        ("write-kubeconfig-mode: 600", "none of etcd's keys"),
    ] {
        assert!(parse(text).unwrap_err().contains(expected), "{text}");
    }
}

#[test]
fn flags_of_a_wrapper_are_not_taken_for_those_of_etcd() {
    let unit = |command: &str| format!("[Service]\nEnvironment=ETCD_NAME=m\nExecStart={command}\n");
    let docker = "/usr/bin/docker run --rm --name etcd -v /d:/var/lib/etcd coreos/etcd:v3.4.34";

    for (command, blockers, unchecked) in [
        (format!("{docker} /bin/etcd --debug"), &["--debug"][..], 0),
        (format!("{docker} --debug"), &[], 1),
        ("/start.sh --verbose --debug".to_owned(), &["--debug"], 1),
        ("etcd --debug ${MORE:-}".to_owned(), &["--debug"], 1),
        ("sh -c 'etcd $(cat /flags)'".to_owned(), &[], 1),
    ] {
        assert_blockers(&unit(&command), blockers);
        assert_eq!(
            process(&unit(&command)).unchecked.len(),
            unchecked,
            "{command}"
        );
    }
}

#[test]
fn the_last_of_two_equal_keys_counts() {
    assert_blockers("debug: false\nname: m\ndebug: true\n", &["debug"]);
    assert_blockers("debug: true\nname: m\ndebug: false\n", &[]);
}

#[test]
fn exported_variable_conflicts_with_its_flag() {
    for container in [
        "command: [sh, -c, 'ETCD_NAME=m; export ETCD_NAME; etcd --name $ETCD_NAME']",
        "command: [sh, -c, 'ETCD_NAME=m; etcd --name m']\n   env: [{name: ETCD_NAME, value: m}]",
    ] {
        assert_blockers(&format!("{POD}{container}"), &["ETCD_NAME"]);
    }
}

#[test]
fn flags_are_found_one_per_line() {
    let arguments = "# etcd\n--data-dir=${SNAP_COMMON}/etcd\n\n--name \"a b\"\n--debug=true\n";
    assert_blockers(arguments, &["--debug"]);
}

#[test]
fn a_file_is_flattened() {
    let file = "---\nlog-outputs: [stdout]\nName: m0\nproxy: off\nquota-backend-bytes: 8.589934592e+09\n\
                client-transport-security:\n  cert-file: /x\nunknown:\n  key: 1\n";
    let text = |text: &str| Value::Text(text.to_owned());

    let mut settings = process(file).settings;
    settings.sort_by(|one, other| one.name.cmp(&other.name));
    assert_eq!(
        settings,
        [
            Setting::key("client-transport-security", Value::Mapping),
            Setting::key("client-transport-security.cert-file", text("/x")),
            Setting::key("log-outputs", Value::List(vec![text("stdout")])),
            Setting::key("name", text("m0")),
            Setting::key("proxy", Value::Bool(false)),
            Setting::key("quota-backend-bytes", Value::Integer(8 << 30)),
            Setting::key("unknown", Value::Mapping),
        ]
    );
}

#[test]
fn invalid_documents_are_rejected() {
    for text in [
        "- a\n",
        "a: [",
        "just text",
        "",
        "apiVersion: v1\nkind: Pod",
    ] {
        assert!(parse(text).is_err(), "{text:?}");
    }
}
