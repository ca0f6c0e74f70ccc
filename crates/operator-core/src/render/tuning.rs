//! Validates `spec.etcd.config`.

mod settings;

use std::collections::BTreeMap;

use druid_etcd_format::settings::Scalar;
use druid_upgrade::settings::spelling;
use serde_json::Value;

use self::settings::{ELECTION_TIMEOUT, HEARTBEAT_INTERVAL, SETTINGS, owner};
use super::problem::SpecError;
use super::reader::Reader;

/// Valid settings by their stable names, in the units of etcd's configuration file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tuning(pub(super) BTreeMap<&'static str, Scalar>);

impl Tuning {
    pub(super) fn parse(config: Option<&BTreeMap<String, Value>>, reader: &mut Reader) -> Self {
        let mut tuning = Self::default();
        let entries = config
            .into_iter()
            .flatten()
            .filter(|(_, value)| !value.is_null());
        let mut errors: Vec<_> = entries
            .filter_map(|(key, value)| tuning.set(key, value).err())
            .collect();
        if errors.is_empty() {
            errors.extend(tuning.check_timeouts());
        }
        for error in errors {
            reader.add(error);
        }
        tuning
    }

    fn set(&mut self, key: &str, value: &Value) -> Result<(), SpecError> {
        let setting = SETTINGS
            .iter()
            .find(|(name, _)| *name == spelling::stable_name(key));
        let (name, kind) = setting.ok_or_else(|| refuse_key(key))?;
        let parsed = kind.parse(value).ok_or_else(|| SpecError::ConfigValue {
            key: name,
            found: value.to_string(),
            expected: kind.to_string(),
        })?;
        match self.0.insert(name, parsed) {
            Some(_) => Err(SpecError::ConfigKeyRepeated { key: name }),
            None => Ok(()),
        }
    }

    /// etcd does not start unless the election timeout spans five heartbeats.
    fn check_timeouts(&self) -> Option<SpecError> {
        let milliseconds = |key, default| match self.0.get(key) {
            Some(Scalar::Number(value)) => *value,
            _ => default,
        };
        let heartbeat = milliseconds(HEARTBEAT_INTERVAL, 100);
        let election = milliseconds(ELECTION_TIMEOUT, 1000);
        (election < 5 * heartbeat).then_some(SpecError::ElectionTimeout {
            heartbeat,
            election,
        })
    }
}

fn refuse_key(key: &str) -> SpecError {
    let name = spelling::stable_name(key);
    let key = key.to_owned();
    if let Some(field) = owner(name) {
        return SpecError::ConfigKeyReserved { key, field };
    }
    if spelling::is_known_key(name) {
        return SpecError::ConfigKeyNotTunable { key };
    }
    let lowercase = name.to_lowercase();
    let distances = SETTINGS
        .iter()
        .map(|(it, _)| (strsim::levenshtein(it, &lowercase), *it));
    let similar = distances
        .min()
        .filter(|(distance, _)| *distance <= 3)
        .map(|(_, it)| it);
    SpecError::ConfigKeyUnknown { key, similar }
}

#[cfg(test)]
mod tests {
    use druid_etcd_format::settings::translate;
    use druid_upgrade::etcd::version::Minor;
    use druid_upgrade::settings::Origin;
    use serde_json::json;

    use super::*;
    use crate::render::go_yaml;
    use crate::render::problem::SpecErrors;

    fn parse(config: Value) -> Result<Tuning, SpecErrors> {
        let config = serde_json::from_value(config).ok();
        let mut reader = Reader::default();
        let tuning = Tuning::parse(config.as_ref(), &mut reader);
        reader.done(tuning)
    }

    #[test]
    fn each_version_gets_its_own_spelling() {
        let config =
            json!({ "warning-apply-duration": "1ms", "stop-grpc-service-on-defrag": true });
        let tuning = parse(config).unwrap();
        let file = |minor| {
            go_yaml::write(&go_yaml::mapping(translate(
                &tuning.0,
                Minor::new(3, minor),
            )))
        };
        assert_eq!(file(4), "experimental-warning-apply-duration: 1000000\n");
        assert_eq!(
            file(5),
            format!(
                "experimental-stop-grpc-service-on-defrag: true\n{}",
                file(4)
            )
        );
        assert_eq!(
            file(6),
            "feature-gates: StopGRPCServiceOnDefrag=true\nwarning-apply-duration: 1000000\n"
        );
        assert_eq!(file(7), file(6));
    }

    #[test]
    fn equivalent_notations_give_the_same_settings() {
        let plain = json!({
            "max-request-bytes": 4_194_304, "election-timeout": 2500, "max-txn-ops": 256, "pre-vote": true,
            "snapshot-catchup-entries": 9000,
        });
        let other = json!({
            "max-request-bytes": "4Mi", "election-timeout": "2.5s", "max-txn-ops": "256", "pre-vote": "true",
            "experimental-snapshot-catch-up-entries": 9000, "log-level": null,
        });
        assert_eq!(parse(plain).unwrap(), parse(other).unwrap());
    }

    #[test]
    fn a_refusal_names_the_reason() {
        for (config, reason) in [
            (json!({ "quota-backend-bytes": 1 }), "spec.etcd.quota"),
            (json!({ "data-dir": "/" }), "the operator sets"),
            (json!({ "peer-transport-security": {} }), "spec.tls"),
            (
                json!({ "unsafe-no-fsync": true }),
                "is not a supported tuning key",
            ),
            (
                json!({ "force-new-cluster": true }),
                "is not a supported tuning key",
            ),
            (
                json!({ "heartbeatInterval": 100 }),
                "rename it to heartbeat-interval",
            ),
            (json!({ "--max-txn-ops": 200 }), "rename it to max-txn-ops"),
            (
                json!({ "a\nb": 1 }),
                r#"no etcd version has the key "a\nb""#,
            ),
            (json!({ "heartbeat-interval": 201 }), "at least 1005"),
            (json!({ "election-timeout": 499 }), "at least 500"),
            (json!({ "election-timeout": 50_001 }), "to 50000"),
            (json!({ "max-request-bytes": "11Mi" }), "10Mi"),
            (json!({ "max-txn-ops": 200.5 }), "an integer"),
            (json!({ "grpc-keepalive-timeout": 20 }), "a duration"),
            (json!({ "log-level": "loud" }), "one of debug"),
            (
                json!({ "corrupt-check-time": "1h", "experimental-corrupt-check-time": "2h" }),
                "twice",
            ),
        ] {
            let errors = parse(config).unwrap_err();
            assert!(
                errors.0.len() == 1 && errors.to_string().contains(reason),
                "{errors}"
            );
        }
    }

    #[test]
    fn every_setting_is_documented_and_exists_from_3_5_on() {
        for (name, _) in SETTINGS {
            assert!(
                include_str!("../../../../docs/guides/etcd.md").contains(&format!("`{name}`")),
                "{name}"
            );
            assert!(
                (5..=7)
                    .all(|it| spelling::translate(Origin::File, name, Minor::new(3, it)).is_some()),
                "{name}"
            );
        }
    }
}
