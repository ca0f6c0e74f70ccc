//! The command line of members that somebody else runs, such as kubeadm. Unlike a key of its file, a flag that
//! etcd does not know keeps it from starting, whatever its value.

use super::config_keys::{self, COMPATIBLE, Config};
use super::refusal::Refusal;
use crate::etcd::version::{Minor, Version};

/// Flags that are no keys of the file and that not every series has: from which minor of 3 on, and up to which.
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

/// Reads `--name=value`, `--name value` and `--name`, with one dash or two.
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

/// Those of the flags that members of one release run with that another does not start with.
pub fn judge(flags: &Config, from: Version, to: Version) -> Vec<Refusal> {
    let gone = flags
        .0
        .keys()
        .filter(|flag| has(from.minor, flag) && !has(to.minor, flag));
    let gone = gone.map(|flag| Refusal::ConfigKeyUnsupported {
        key: flag.clone(),
        why: format!("etcd {} does not start with this flag", to.minor),
        remedy: if flag == COMPATIBLE {
            "remove it, and give it again on the way back to 3.4".to_owned()
        } else {
            config_keys::instead(flag, to.minor, |name| has(to.minor, name))
        },
    });
    let values = config_keys::values(flags, to);
    gone.chain(values)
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

fn has(series: Minor, flag: &str) -> bool {
    match FLAGS_ONLY.iter().find(|(name, ..)| *name == flag) {
        Some((_, first, last)) => (first..=last).contains(&&series.minor),
        None => config_keys::keys(series).is_some_and(|it| it.contains(flag)),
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
            let found = judge(&parse([flag]), from, to);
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
                [format!("write `{old}` instead")]
            );
            assert_eq!(
                remedies(&format!("--{old}"), 6, 7),
                [format!("write `{new}` instead")]
            );
        }
    }

    #[test]
    fn a_flag_that_is_gone_refuses_whatever_its_value() {
        let [five, six, seven] = [5, 6, 7].map(|minor| Version::new(3, minor, 40));
        let flags =
            "etcd --cert-file /a --enable-v2=false -experimental-initial-corrupt-check --name=m";
        let flags = parse(flags.split(' '));
        assert_eq!(flags.0["cert-file"], "/a");
        let remedies = |from, to| -> Vec<_> {
            judge(&flags, from, to)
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
