//! Tests for the formats of `--config`.

use druid_upgrade::etcd::version::Version;

use super::*;

const POD: &str = "apiVersion: v1\nkind: Pod\nspec:\n containers:\n - name: etcd\n   ";

fn parse(text: &str) -> Result<Settings, String> {
    super::parse(text, Path::new("etcd.service")).map_err(|error| error.to_string())
}

fn process(text: &str) -> Process {
    match parse(text) {
        Ok(Settings::Process(process)) => process,
        other => panic!("{text}: {other:?}"),
    }
}

/// Asserts which settings block an upgrade from 3.4 to 3.5, with Unix and Windows line endings.
#[track_caller]
fn assert_blockers(text: &str, expected: &[&str]) {
    for text in [text.to_owned(), text.replace('\n', "\r\n")] {
        let refusals = process(&text).refusals(Version::new(3, 4, 34), Version::new(3, 5, 27));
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
        "command: [sh, -c, 'etcd \"$@\"', --, --debug]",
        "command: [/bin/bash, -ec]\n   args:\n   - |\n     # it's etcd --log-output\n     /bin/etcd \\\n      --debug",
        "command: [sh, -c, 'A=--debug; A=\"$A --name m\"; etcdctl --log-output && etcd ${A}']",
    ] {
        assert_blockers(&format!("{POD}{container}"), &["debug"]);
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
    assert_blockers("DAEMON_ARGS=\"--name m\n  --debug\"\n", &["debug"]);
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
    assert_blockers(&unit, &["debug"]);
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
            "none of etcd's flags",
        ),
    ] {
        assert!(parse(text).unwrap_err().contains(expected), "{text}");
    }
}

#[test]
fn a_file_is_flattened() {
    let config = parse(
        "name: m0\nlog-outputs: [stdout, stderr]\nnext-cluster-version-compatible: true\n\
             quota-backend-bytes: 8589934592\nclient-transport-security:\n  cert-file: /x\n",
    );
    let expected = [
        ("client-transport-security.cert-file", "/x"),
        ("log-outputs", "stdout,stderr"),
        ("name", "m0"),
        ("next-cluster-version-compatible", "true"),
        ("quota-backend-bytes", "8589934592"),
    ];
    let expected = expected.map(|(key, value)| (key.to_owned(), value.to_owned()));
    assert_eq!(config, Ok(Settings::File(Config(expected.into()))));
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
