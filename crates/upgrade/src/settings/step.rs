//! Judges the settings with which a member is about to start on another version.
//!
//! **A setting is refused only if the target does not start with it, if the target silently ignores what the running
//! version obeys, or if the restart destroys the cluster.** Everything else is at most a warning. The list describes the
//! next start, so it may already contain changes that the running version would reject.

use std::collections::BTreeSet;

use super::loaded::{Cause, Entry, Failure, Loaded};
use super::rules::{self, gate_values};
use super::spelling::{FEATURE_GATES, GATES, Spelling, stable_name, translate};
use super::{Origin, Setting, Value, catalog};
use crate::etcd::version::{MINORS, Minor, Version};
use crate::refusal::Refusal;

/// Lets a 3.4 member start on data that has been at cluster version 3.5.
const COMPATIBLE: &str = "next-cluster-version-compatible";
const FORCE_NEW_CLUSTER: &str = "force-new-cluster";
const FREELIST_3_4: &str = "experimental-backend-bbolt-freelist-type";
const FREELIST_3_5: &str = "backend-bbolt-freelist-type";

/// In nanoseconds.
const SECOND: i128 = 1_000_000_000;

const V3_4: Minor = Minor::new(3, 4);
const V3_5: Minor = Minor::new(3, 5);

/// The restart of one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    pub from: Minor,
    pub to: Minor,
    /// Whether the cluster has other members.
    pub has_peers: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Findings {
    pub refusals: Vec<Refusal>,
    /// The checks that could not be made.
    pub unknowns: Vec<String>,
    pub warnings: Vec<String>,
}

/// What the two versions read.
struct Comparison<'a> {
    from: Loaded<'a>,
    to: Loaded<'a>,
}

pub fn evaluate(settings: &[Setting], step: Step) -> Findings {
    let mut found = Findings::default();
    if let Some(minor) = [step.from, step.to].iter().find(|it| !MINORS.contains(it)) {
        let why = format!("the settings of etcd {minor} are unknown");
        found.unknowns.push(why);
        return found;
    }

    let (from, failures_before) = rules::check(settings, step.from);
    let (to, failures) = rules::check(settings, step.to);
    let both = Comparison { from, to };

    let refusals = failures.iter().map(|failure| both.refuse_start(failure));
    found.refusals.extend(refusals);
    found.refusals.extend(both.ignored_settings());
    both.check_compatibility(&mut found);
    both.check_forced_cluster(step, &mut found);

    let is_refused = |setting| failures.iter().any(|it| it.setting == setting);
    let only_for_target = failures_before.iter().filter(|it| !is_refused(it.setting));
    found.warnings.extend(only_for_target.map(|failure| {
        format!(
            "etcd {} does not start with `{}`, so apply this setting together with the binary",
            step.from,
            failure.setting.spelled()
        )
    }));
    found.warnings.extend(both.unknown_keys());
    found.warnings.extend(both.unknown_values());
    found.warnings.extend(both.freelist_warning());
    found.warnings.extend(both.v2_warning());

    // The branches of a script often repeat a flag.
    found.refusals.dedup();
    found
}

/// Returns a warning for a step between 3.4 and 3.5 whose settings were not provided.
pub fn unchecked_warning(from: Version, to: Version) -> Option<String> {
    let crosses = [(V3_4, V3_5), (V3_5, V3_4)].contains(&(from.minor, to.minor));
    crosses.then(|| {
        format!(
            "a rollback to 3.4 requires `{COMPATIBLE}` in each member's settings: pass them with --config to check it"
        )
    })
}

impl Comparison<'_> {
    fn refuse_start(&self, failure: &Failure<'_>) -> Refusal {
        let spelled = failure.setting.spelled();
        let (condition, remedy) = match &failure.cause {
            Cause::UnknownFlag => (
                "with this flag".to_owned(),
                self.replacement(failure.setting),
            ),
            Cause::Invalid { expected } => (
                "with this value".to_owned(),
                format!("set `{spelled}` to {expected}"),
            ),
            Cause::Combination { condition, remedy } => (condition.clone(), remedy.clone()),
        };

        Refusal::ConfigKeyUnsupported {
            key: spelled,
            why: format!("etcd {} does not start {condition}", self.to.minor),
            remedy,
        }
    }

    /// Refuses the keys and variables that would lose their effect.
    fn ignored_settings(&self) -> impl Iterator<Item = Refusal> {
        let is_lost = |entry: &&Entry<'_>| {
            let Setting { origin, name, .. } = entry.setting;
            *origin != Origin::Flag
                && catalog::type_of(*origin, name, self.to.minor).is_none()
                && has_effect(name, &entry.value)
                && !self.is_replaced(entry.setting)
        };

        self.from.entries().iter().filter(is_lost).map(|entry| {
            let kind = match entry.setting.origin {
                Origin::File => "key",
                Origin::Flag | Origin::Variable => "variable",
            };
            Refusal::ConfigKeyUnsupported {
                key: entry.setting.spelled(),
                why: format!("etcd {} ignores this {kind}", self.to.minor),
                remedy: self.replacement(entry.setting),
            }
        })
    }

    /// Returns whether the list also has the target's spelling of the setting.
    fn is_replaced(&self, setting: &Setting) -> bool {
        if setting.name == FEATURE_GATES {
            return self.missing_gate_settings(setting.origin).is_empty();
        }
        match translate(setting.origin, &setting.name, self.to.minor) {
            Some(Spelling::Key(name)) => self.to.settings.iter().any(|other| other.name == name),
            Some(Spelling::Gate(gate)) => gate_values(&self.to).contains_key(gate),
            None => false,
        }
    }

    /// Returns the settings that a version without feature gates needs in place of the gates.
    fn missing_gate_settings(&self, origin: Origin) -> Vec<String> {
        let values = gate_values(&self.from);

        let mut missing = Vec::new();
        for (gate, name) in GATES {
            if let Some(is_enabled) = values.get(gate)
                && has_effect(name, &Value::Bool(*is_enabled))
                && self.to.get(name).is_none()
            {
                let assignment = origin.assignment(name, &is_enabled.to_string());
                missing.push(format!("`{assignment}`"));
            }
        }
        missing
    }

    /// Returns the remedy for a setting that the target does not have.
    fn replacement(&self, setting: &Setting) -> String {
        let Setting { origin, name, .. } = setting;
        let remove = format!("remove `{}`", setting.spelled());

        if name == COMPATIBLE {
            return format!("{remove} together with the binary, because etcd 3.4 may need it");
        }
        if self.is_replaced(setting) {
            return remove;
        }
        if name == FEATURE_GATES {
            let added = self.missing_gate_settings(*origin).join(" and ");
            return format!("{remove}, and add {added}");
        }

        // A mistyped flag can have further dashes.
        match translate(*origin, name.trim_start_matches('-'), self.to.minor) {
            Some(Spelling::Gate(gate)) => {
                let value = setting.value.convert(*origin, catalog::Type::Bool);
                let is_enabled = value != Some(Value::Bool(false));
                let gates = origin.spell(FEATURE_GATES);
                format!("{remove}, and add `{gate}={is_enabled}` to `{gates}`")
            }
            Some(Spelling::Key(key)) => format!(
                "use `{}` instead{}",
                origin.spell(&key),
                self.timing(*origin, &key)
            ),
            None => remove,
        }
    }

    /// Returns the end of a remedy that adds a setting, if the running version would exit on it.
    fn timing(&self, origin: Origin, name: &str) -> String {
        let minor = self.from.minor;
        if origin == Origin::Flag && catalog::type_of(origin, name, minor).is_none() {
            format!(" together with the binary, because etcd {minor} does not start with it")
        } else {
            String::new()
        }
    }

    fn check_compatibility(&self, found: &mut Findings) {
        // The setting is added beside the others.
        let origins = self.to.settings.iter().map(|setting| setting.origin);
        let origin = origins.min().unwrap_or(Origin::File);
        let assignment = origin.assignment(COMPATIBLE, "true");

        match (self.from.minor, self.to.minor) {
            (V3_5, V3_4) if self.to.enabled(COMPATIBLE).is_none() => {
                found.refusals.push(Refusal::ConfigKeyUnsupported {
                    key: origin.spell(COMPATIBLE),
                    why: "etcd 3.4 does not start without it once the cluster version has been 3.5"
                        .to_owned(),
                    remedy: format!("set `{assignment}`{}", self.timing(origin, COMPATIBLE)),
                });
            }
            (V3_4, V3_5) if origin == Origin::Flag || self.from.enabled(COMPATIBLE).is_none() => {
                let warning = format!("a rollback to 3.4 will require `{assignment}`");
                found.warnings.push(warning);
            }
            _ => {}
        }
    }

    fn check_forced_cluster(&self, step: Step, found: &mut Findings) {
        let Some(entry) = self.to.get(FORCE_NEW_CLUSTER) else {
            return;
        };
        let key = entry.setting.spelled();

        match (&entry.value, step.has_peers) {
            (Value::Bool(true), true) => found.refusals.push(Refusal::ForceNewCluster { key }),
            (Value::Bool(true), false) => found.warnings.push(format!(
                "remove `{key}` before you add a member, because every restart removes all other members"
            )),
            (Value::Unknown, true) => found.unknowns.push(format!(
                "the value of `{key}`; if it is true, the restart removes all other members"
            )),
            _ => {}
        }
    }

    /// Images and Kubernetes define `ETCD_` variables of their own, so only keys are reported.
    fn unknown_keys(&self) -> impl Iterator<Item = String> {
        let is_ignored = |setting: &&Setting| {
            let is_known = |minor| catalog::type_of(Origin::File, &setting.name, minor).is_some();
            setting.origin == Origin::File
                && !is_known(self.from.minor)
                && !is_known(self.to.minor)
                && has_effect(&setting.name, &setting.value)
        };

        self.to.settings.iter().filter(is_ignored).map(|setting| {
            format!(
                "etcd {} ignores the key `{}`; check its spelling",
                self.to.minor, setting.name
            )
        })
    }

    fn unknown_values(&self) -> Option<String> {
        let entries = self.to.entries().iter();
        let names: BTreeSet<_> = entries
            .filter(|entry| entry.value == Value::Unknown)
            .map(|entry| format!("`{}`", entry.setting.spelled()))
            .collect();

        (!names.is_empty()).then(|| {
            format!(
                "these values are known only when etcd starts, and were not checked: {}",
                Vec::from_iter(names).join(", ")
            )
        })
    }

    fn freelist_warning(&self) -> Option<String> {
        let crosses = (self.from.minor == V3_4) != (self.to.minor == V3_4);
        let names = [FREELIST_3_4, FREELIST_3_5];
        let is_pinned = self.to.settings.iter().any(|it| names.contains(&&*it.name));

        (crosses && !is_pinned).then(|| {
            format!(
                "the default freelist type changes with the version (array in 3.4, map later), which affects the size of \
                 the database file; select it with `{FREELIST_3_4}` in 3.4, and with `{FREELIST_3_5}` later"
            )
        })
    }

    fn v2_warning(&self) -> Option<String> {
        let entry = self.to.enabled("enable-v2")?;
        Some(format!(
            "`{}` is set; data written through the v2 API prevents a later upgrade to etcd 3.6",
            entry.setting.spelled()
        ))
    }
}

/// Returns whether a member with data behaves differently if it ignores this setting.
fn has_effect(name: &str, value: &Value) -> bool {
    // A member is not a v2 proxy, and only the bootstrap uses the discovery.
    let is_unused = name.starts_with("proxy") || name.starts_with("discovery");
    if is_unused || [COMPATIBLE, "version"].contains(&name) {
        return false;
    }

    let text = |default: &str| Value::Text(default.to_owned());
    let default = match stable_name(name) {
        "txn-mode-write-with-shared-buffer" => Value::Bool(true),
        "log-output" => return value.items().is_some_and(|it| it != ["default"]),
        "log-format" => text("json"),
        "v2-deprecation" => text("not-yet"),
        "distributed-tracing-address" => text("localhost:4317"),
        "distributed-tracing-service-name" => text("etcd"),
        "snapshot-catchup-entries" => Value::Integer(5000),
        "downgrade-check-time" => Value::Integer(5 * SECOND),
        "compact-hash-check-time" => Value::Integer(60 * SECOND),
        "self-signed-cert-validity" | "max-learners" => Value::Integer(1),
        // These are the defaults of the version that ignores the name.
        _ if name == FREELIST_3_4 => text("map"),
        _ if name == FREELIST_3_5 => text("array"),
        _ => Value::Bool(false),
    };

    // The keys of a section are judged by themselves.
    let unset = [
        Value::Null,
        Value::Integer(0),
        text(""),
        Value::List(Vec::new()),
        Value::Mapping,
    ];
    *value != default && !unset.contains(value)
}
