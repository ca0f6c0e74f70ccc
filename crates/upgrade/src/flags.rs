//! Checks the command line of externally managed members, such as kubeadm's. etcd ignores an unknown key in its
//! configuration file, but does not start with an unknown flag, whatever its value.

use super::config_keys::{self, COMPATIBLE, Config};
use super::refusal::Refusal;
use crate::etcd::version::{Minor, Version};

/// Version-specific flags without a configuration key, each with the first and the last 3.x version that accepts it.
const FLAGS_ONLY: &[(&str, u16, u16)] = &[
    ("client-cert-file", 5, 7),
    ("client-key-file", 5, 7),
    ("experimental-peer-skip-client-san-verification", 4, 6),
    ("experimental-snapshot-catchup-entries", 5, 6),
    ("peer-client-cert-file", 5, 7),
    ("peer-client-key-file", 5, 7),
    ("peer-skip-client-san-verification", 6, 7),
    ("raft-read-timeout", 5, 7),
    ("raft-write-timeout", 5, 7),
    ("socket-reuse-address", 5, 7),
    ("socket-reuse-port", 5, 7),
];

/// Parses `--name=value`, `--name value` and `--name`, with one or two dashes.
pub fn parse<'a>(words: impl IntoIterator<Item = &'a str>) -> Config {
    let mut flags = Config::default();
    let mut words = words.into_iter().peekable();
    while let Some(word) = words.next() {
        let Some(flag) = word.strip_prefix('-') else {
            continue;
        };
        let flag = flag.trim_start_matches('-');
        let (name, value) = flag.split_once('=').unwrap_or_else(|| {
            (
                flag,
                words.next_if(|it| !it.starts_with('-')).unwrap_or("true"),
            )
        });
        flags.0.insert(name.to_owned(), value.to_owned());
    }
    flags
}

/// Returns the flags and values that work on `from` and prevent `to` from starting.
pub fn evaluate(flags: &Config, from: Version, to: Version) -> Vec<Refusal> {
    let removed = flags
        .0
        .keys()
        .filter(|flag| accepts(from.minor, flag) && !accepts(to.minor, flag));
    let removed = removed.map(|flag| Refusal::ConfigKeyUnsupported {
        key: flag.clone(),
        why: format!("etcd {} does not start with this flag", to.minor),
        remedy: if flag == COMPATIBLE {
            "remove the flag, and pass it again for a rollback to 3.4".to_owned()
        } else {
            config_keys::replacement_remedy(flag, to.minor, |name| accepts(to.minor, name))
        },
    });
    let rejected_values = config_keys::rejected_values(flags, to);
    removed
        .chain(rejected_values)
        .chain(v2_deprecation(flags, to))
        .collect()
}

/// etcd validates this value on the command line. In a configuration file, 3.6 and 3.7 ignore it.
fn v2_deprecation(flags: &Config, to: Version) -> Option<Refusal> {
    const FLAG: &str = "v2-deprecation";
    let value = flags.0.get(FLAG)?;
    let is_rejected = value == "not-yet" && to.minor >= Minor::new(3, 6);
    is_rejected.then(|| Refusal::ConfigKeyUnsupported {
        key: FLAG.to_owned(),
        why: format!("etcd {} does not start with the value `{value}`", to.minor),
        remedy: format!("remove `{FLAG}`"),
    })
}

fn accepts(version: Minor, flag: &str) -> bool {
    match FLAGS_ONLY.iter().find(|(name, ..)| *name == flag) {
        Some((_, first, last)) => (first..=last).contains(&&version.minor),
        None => config_keys::keys(version).is_some_and(|it| it.contains(flag)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::problem::Diagnostic as _;

    #[test]
    fn rejected_values_are_refused_and_renamed_flags_are_named_in_both_directions() {
        let remedies = |flag: &str, from, to| -> Vec<_> {
            let [from, to] = [from, to].map(|minor| Version::new(3, minor, 40));
            let found = evaluate(&parse([flag]), from, to);
            found.iter().map(Refusal::remedy).collect()
        };
        let remove = ["remove `v2-deprecation`"];
        assert_eq!(remedies("--v2-deprecation=not-yet", 5, 6), remove);
        assert!(remedies("--v2-deprecation=write-only", 5, 6).is_empty());
        for new in [
            "watch-progress-notify-interval",
            "snapshot-catchup-entries",
            "peer-skip-client-san-verification",
        ] {
            let old = format!("experimental-{new}");
            assert_eq!(
                remedies(&format!("--{new}"), 6, 5),
                [format!("use `{old}` instead")]
            );
            assert_eq!(
                remedies(&format!("--{old}"), 6, 7),
                [format!("use `{new}` instead")]
            );
        }
    }

    #[test]
    fn removed_flag_is_refused_with_any_value() {
        let [five, six, seven] = [5, 6, 7].map(|minor| Version::new(3, minor, 40));
        let flags =
            "etcd --cert-file /a --enable-v2=false -experimental-initial-corrupt-check --name=m";
        let flags = parse(flags.split(' '));
        assert_eq!(flags.0["cert-file"], "/a");
        let remedies = |from, to| -> Vec<_> {
            evaluate(&flags, from, to)
                .iter()
                .map(Refusal::remedy)
                .collect()
        };
        assert_eq!(remedies(five, six), ["remove `enable-v2`"]);
        assert_eq!(
            remedies(six, seven),
            ["set `InitialCorruptCheck` in `feature-gates` instead"]
        );
        assert!(remedies(five, five).is_empty());
    }
}
