//! Feature gates.

use std::collections::BTreeMap;
use std::fmt;

use druid_util::text;
use serde_json::{Map, Value, json};
use strum::IntoStaticStr;
use thiserror::Error;

use crate::render::Release;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, IntoStaticStr)]
pub enum Gate {
    /// etcd runs in a container that gets its configuration from the sidecar. Always enabled.
    UseEtcdWrapper,
    /// Selects the version of Etcds that specify none: the next version if true, the base version if false, and the
    /// running version, or the default of a new Etcd, if unset.
    UpgradeEtcdVersion,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    Alpha,
    /// Always enabled.
    Ga,
}

impl Gate {
    pub const ALL: [Self; 2] = [Self::UseEtcdWrapper, Self::UpgradeEtcdVersion];

    pub fn word(self) -> &'static str {
        self.into()
    }

    pub fn stage(self) -> Stage {
        match self {
            Self::UseEtcdWrapper => Stage::Ga,
            Self::UpgradeEtcdVersion => Stage::Alpha,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum GateError {
    /// A misspelling of one of our gates.
    #[error("unknown feature gate {name:?}; use one of {}", names())]
    Unknown { name: String },
    #[error("feature gate {} cannot be disabled; remove the setting", gate.word())]
    Locked { gate: Gate },
    #[error("invalid feature gate {pair:?}; use NAME=true or NAME=false, separated by commas")]
    Malformed { pair: String },
    #[error("feature gate {name} is set to true and to false: set it once")]
    Twice { name: String },
}

fn names() -> String {
    Gate::ALL.map(Gate::word).join(", ")
}

/// The largest edit distance at which a name counts as a misspelling of a gate.
const MAX_TYPOS: usize = 3;

/// Whether a name is neither one of our gates nor a near miss of one. Gardener passes the gates of newer
/// etcd-druid versions through, so such a name must not stop the operator. A misspelling must: an
/// ignored `UpgradeEtcdVersion=false` would be a rollback that silently does not happen.
pub fn is_foreign(name: &str) -> bool {
    let letters = |text: &str| {
        text.to_lowercase()
            .replace(|it: char| !it.is_alphanumeric(), "")
    };
    let name = letters(name);
    Gate::ALL.into_iter().all(|gate| {
        let ours = letters(gate.word());
        let is_truncated = ours.contains(&name) && name.len() * 2 >= ours.len();
        !is_truncated && strsim::levenshtein(&name, &ours) > MAX_TYPOS
    })
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Gates {
    upgrade_etcd_version: Option<bool>,
}

impl Gates {
    /// Parses the configured gates, and ignores those for which [`is_foreign`] holds.
    ///
    /// # Errors
    /// Every gate that is misspelled, or is locked and set to false.
    pub fn new(set: &BTreeMap<String, bool>) -> Result<Self, Vec<GateError>> {
        let mut gates = Self::default();
        let mut errors = Vec::new();
        for (name, on) in set {
            match Gate::ALL.into_iter().find(|gate| gate.word() == name) {
                None if is_foreign(name) => {}
                None => errors.push(GateError::Unknown { name: name.clone() }),
                Some(Gate::UpgradeEtcdVersion) => gates.upgrade_etcd_version = Some(*on),
                Some(Gate::UseEtcdWrapper) if *on => {}
                Some(gate @ Gate::UseEtcdWrapper) => errors.push(GateError::Locked { gate }),
            }
        }
        if errors.is_empty() {
            Ok(gates)
        } else {
            Err(errors)
        }
    }

    pub fn schema() -> Value {
        let gates = Gate::ALL.map(|gate| {
            let schema = match gate.stage() {
                Stage::Alpha => json!({ "type": "boolean" }),
                Stage::Ga => json!({ "const": true }),
            };
            (gate.word().to_owned(), schema)
        });
        let gates = Map::from_iter(gates);
        json!({ "type": "object", "additionalProperties": false, "properties": gates })
    }

    /// Returns whether a gate is enabled. An unset alpha gate counts as disabled.
    pub fn is_on(self, gate: Gate) -> bool {
        match gate {
            Gate::UseEtcdWrapper => true,
            Gate::UpgradeEtcdVersion => self.upgrade_etcd_version.unwrap_or_default(),
        }
    }

    /// Returns the requested version, where the Etcd's setting overrides the gate, or `None` if neither is set. Unset
    /// must not mean false: etcd-druid v0.39 enables the gate by default, so its clusters run the next version without
    /// any configuration.
    pub fn release(self, requested: Option<bool>) -> Option<Release> {
        let next = requested.or(self.upgrade_etcd_version)?;
        Some(if next { Release::Next } else { Release::Base })
    }
}

impl fmt::Display for Gates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = Gate::ALL.map(|gate| format!("{}={}", gate.word(), self.is_on(gate)));
        f.write_str(&all.join(","))
    }
}

/// Parses `NAME=BOOL,NAME=BOOL`, and rejects malformed or contradictory pairs. An empty string sets nothing.
pub fn pairs(text: &str) -> Result<BTreeMap<String, bool>, Vec<GateError>> {
    let mut set = BTreeMap::new();
    let mut errors = Vec::new();
    let parts = text.split(',').map(str::trim);
    for pair in parts.filter(|_| !text.trim().is_empty()) {
        let parsed = pair.split_once('=').and_then(|(name, on)| {
            let on = text::boolean(on.trim())?;
            let name = name.trim();
            (!name.is_empty()).then(|| (name.to_owned(), on))
        });
        let Some((name, on)) = parsed else {
            let pair = pair.to_owned();
            errors.push(GateError::Malformed { pair });
            continue;
        };
        if set.insert(name.clone(), on) == Some(!on) {
            errors.push(GateError::Twice { name });
        }
    }
    if errors.is_empty() {
        Ok(set)
    } else {
        Err(errors)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gates(text: &str) -> Result<Gates, Vec<String>> {
        let messages = |errors: Vec<GateError>| errors.iter().map(ToString::to_string).collect();
        Gates::new(&pairs(text).map_err(messages)?).map_err(messages)
    }

    #[test]
    fn gates_use_configured_values_or_defaults() {
        let upgrade = |text| gates(text).unwrap().is_on(Gate::UpgradeEtcdVersion);
        assert!(!upgrade(""));
        assert!(!upgrade(" "));
        assert!(upgrade("UpgradeEtcdVersion=true"));
        assert!(upgrade("UpgradeEtcdVersion=true, UpgradeEtcdVersion=true"));
        assert!(upgrade(
            " UseEtcdWrapper = true , UpgradeEtcdVersion = true"
        ));
        assert!(!upgrade("UpgradeEtcdVersion=false"));
        let asked = |text, requested| gates(text).unwrap().release(requested);
        let (on, off) = ("UpgradeEtcdVersion=true", "UpgradeEtcdVersion=false");
        assert_eq!(asked("", None), None);
        for (text, requested, release) in [
            ("", Some(true), Release::Next),
            ("", Some(false), Release::Base),
            (on, None, Release::Next),
            (off, None, Release::Base),
            (on, Some(false), Release::Base),
            (off, Some(true), Release::Next),
        ] {
            assert_eq!(
                asked(text, requested),
                Some(release),
                "{text:?} {requested:?}"
            );
        }
        let all = gates(on).unwrap();
        assert!(all.is_on(Gate::UseEtcdWrapper));
        assert_eq!(
            all.to_string(),
            "UseEtcdWrapper=true,UpgradeEtcdVersion=true"
        );
        assert_eq!(Gate::ALL.map(Gate::stage), [Stage::Ga, Stage::Alpha]);
    }

    #[test]
    fn invalid_gates_are_rejected_by_name() {
        for (text, expected) in [
            (
                "UpgradeEtcdVersion",
                "invalid feature gate \"UpgradeEtcdVersion\"; use NAME=true or NAME=false, separated by commas",
            ),
            (
                "UpgradeEtcdVersion=maybe",
                "invalid feature gate \"UpgradeEtcdVersion=maybe\"",
            ),
            ("UpgradeEtcdVersion=true,", "invalid feature gate \"\""),
            ("=true", "invalid feature gate \"=true\""),
            (
                "UpgradeEtcdVersion=true,UpgradeEtcdVersion=false",
                "feature gate UpgradeEtcdVersion is set to true and to false",
            ),
            (
                "upgradeEtcdVersion=true",
                "unknown feature gate \"upgradeEtcdVersion\"; use one of UseEtcdWrapper, UpgradeEtcdVersion",
            ),
            (
                "UseEtcdWrapper=false",
                "feature gate UseEtcdWrapper cannot be disabled; remove the setting",
            ),
        ] {
            let errors = gates(text).unwrap_err();
            assert!(errors[0].starts_with(expected), "{errors:?}");
        }
        let two = gates("UpgradeEtcd=true,UseEtcdWraper=true");
        assert_eq!(two.unwrap_err().len(), 2);
        assert_eq!(gates("a,b").unwrap_err().len(), 2);
    }

    #[test]
    fn a_near_miss_is_an_error_and_a_foreign_gate_is_ignored() {
        for name in [
            "upgrade-etcd-version",
            "UpgradeEtcdVersions",
            "UpgradeEctdVersion",
            "UpdateEtcdVersion",
            "UpgradeEtcd",
            "EtcdWrapper",
        ] {
            assert!(gates(&format!("{name}=true")).is_err(), "{name}");
        }
        for name in ["QuorumAwareUpdatesWithOnDelete", "UseEtcdSteward", "Etcd"] {
            assert_eq!(gates(&format!("{name}=true")), Ok(Gates::default()));
        }
    }
}
