//! Compares the tables of configuration keys, flags and feature gates with real etcd binaries.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use druid_upgrade::etcd::version::Minor;
use druid_upgrade::{config_keys, flags};

use super::*;

/// Flags that a configuration file cannot set.
const FLAGS_ONLY: &[&str] = &[
    "client-cert-allowed-hostname",
    "client-crl-file",
    "experimental-peer-skip-client-san-verification",
    "peer-cert-allowed-cn",
    "peer-cert-allowed-hostname",
    "peer-crl-file",
    "raft-read-timeout",
    "raft-write-timeout",
    "socket-reuse-address",
    "socket-reuse-port",
];

/// Configuration keys that `--help` omits in either version.
const FILE_ONLY: &[&str] = &[
    "client-transport-security.allowed-cn",
    "client-transport-security.allowed-hostname",
    "experimental-snapshot-catch-up-entries",
    "log-output",
    "peer-transport-security.allowed-cn",
    "peer-transport-security.allowed-hostname",
    "socket-options.reuse-address",
    "socket-options.reuse-port",
];

/// TLS flags, whose configuration keys are nested.
const NESTED: &[&str] = &[
    "auto-tls",
    "cert-file",
    "client-cert-auth",
    "client-cert-file",
    "client-key-file",
    "key-file",
    "trusted-ca-file",
];

fn help(binary: &Path) -> String {
    let output = Command::new(binary).arg("--help").output().unwrap();
    let text = [output.stdout, output.stderr].concat();
    String::from_utf8(text).unwrap()
}

fn flags_in(help: &str) -> impl Iterator<Item = &str> {
    help.lines().filter_map(|line| {
        let flag = line.trim_start().strip_prefix("--")?;
        let end = flag.find(|c: char| !c.is_ascii_alphanumeric() && c != '-');
        Some(&flag[..end.unwrap_or(flag.len())])
    })
}

fn keys_by_help(binary: &Path) -> BTreeSet<String> {
    let help = help(binary);
    let in_file = flags_in(&help)
        .filter(|flag| !FLAGS_ONLY.contains(flag))
        .map(|flag| match flag.strip_prefix("peer-") {
            Some(peer) if NESTED.contains(&peer) => format!("peer-transport-security.{peer}"),
            Some(_) | None if NESTED.contains(&flag) => {
                format!("client-transport-security.{flag}")
            }
            Some(_) | None => flag.to_owned(),
        });
    in_file.collect()
}

#[test]
fn key_tables_match_the_etcd_binaries() {
    let binaries = [
        (
            Minor::new(3, 4),
            PathBuf::from(etcd34::etcd_bin_path().unwrap()),
        ),
        (
            Minor::new(3, 5),
            PathBuf::from(etcd35::etcd_bin_path().unwrap()),
        ),
    ];
    for (series, binary) in binaries {
        let table: BTreeSet<String> = config_keys::keys(series)
            .unwrap()
            .into_iter()
            .filter(|key| !FILE_ONLY.contains(key))
            .map(str::to_owned)
            .collect();
        assert_eq!(table, keys_by_help(&binary), "{series}");
    }
}

#[test]
fn refused_flags_and_gates_match_the_etcd_binaries() {
    let all = ["3.4.34", "3.5.34", "3.6.15", "3.7.2"].map(|it| {
        (
            it.parse::<Version>().unwrap(),
            help(&testbed::etcd::path(it).unwrap()),
        )
    });
    for ((from, before), (to, after)) in all.iter().zip(&all[1..]) {
        // 3.7 has removed v2 discovery, but its help still lists the flags.
        for flag in flags_in(before).filter(|it| !it.starts_with("discovery")) {
            let refused =
                flags::evaluate(&flags::parse([format!("--{flag}").as_str()]), *from, *to);
            assert_eq!(
                refused.is_empty(),
                flags_in(after).any(|it| it == flag),
                "{flag} in {to}"
            );
        }
        let gates = after
            .lines()
            .filter_map(|it| Some(it.trim().split_once("=true|false")?.0));
        assert_eq!(config_keys::gates(to.minor), gates.collect());
    }
}
