//! The Secrets that both Etcds of a move must agree on. The plugin copies them with the user's permissions; see
//! [`druid_operator_core::etcds::join`].
//!
//! **An existing Secret is never changed**, because it may hold the only keys of an earlier Etcd of the same name.

use std::collections::BTreeMap;

use druid_api::ManagedSecret;
use druid_operator_core::render::{SecretKey, Spec, owner_labels};
use druid_operator_core::tls::managed::{ONE_PER_CA, ca_keys, secret_labels};
use druid_operator_core::tls::rotation::Generation;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::Refusal;

/// The existing Secrets of one namespace, by name.
pub type Secrets = BTreeMap<String, Secret>;

/// A key of a Secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Location {
    pub secret: String,
    pub key: String,
}

/// A value that the target needs from the source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SharedValue {
    pub source: Location,
    pub target: Location,
    /// The labels of a new Secret.
    labels: Option<BTreeMap<String, String>>,
}

impl Location {
    fn read<'a>(&self, secrets: &'a Secrets) -> Option<&'a ByteString> {
        secrets.get(&self.secret)?.data.as_ref()?.get(&self.key)
    }
}

impl From<&SecretKey> for Location {
    fn from(value: &SecretKey) -> Self {
        Self {
            secret: value.secret.clone(),
            key: value.key.clone(),
        }
    }
}

/// Returns the values to copy. A value that both Etcds read from the same Secret is omitted.
pub(super) fn shared_values(source: &Spec, target: &Spec) -> Vec<SharedValue> {
    let mut values = ca_values(source, target);
    values.extend(auth_values(source, target));

    if source.identity.namespace == target.identity.namespace {
        values.retain(|value| value.source != value.target);
    }
    values
}

fn ca_values(source: &Spec, target: &Spec) -> Vec<SharedValue> {
    if target.managed_tls.is_none() {
        return Vec::new();
    }

    let location = |etcd: &Spec, key: &str| Location {
        secret: ManagedSecret::ca_name(&etcd.identity.name),
        key: key.to_owned(),
    };
    let keys = ONE_PER_CA
        .into_iter()
        .flat_map(|leaf| ca_keys(leaf, Generation::Current));
    keys.map(|key| SharedValue {
        source: location(source, &key),
        target: location(target, &key),
        labels: Some(secret_labels(&target.identity.name)),
    })
    .collect()
}

/// With another root password, the target would change the cluster's after the move. With another JWT key, the members
/// would reject each other's tokens.
fn auth_values(source: &Spec, target: &Spec) -> Vec<SharedValue> {
    let (Some(from), Some(to)) = (&source.auth, &target.auth) else {
        return Vec::new();
    };
    let value = |source: &SecretKey, target: &SecretKey, labels| SharedValue {
        source: source.into(),
        target: target.into(),
        labels,
    };

    let own_labels = owner_labels(&target.identity.name);
    let mut values = vec![
        value(&from.own, &to.own, Some(own_labels)),
        value(&from.root, &to.root, None),
    ];
    if let (Some(source_key), Some(target_key)) = (&from.jwt, &to.jwt) {
        values.push(value(source_key, target_key, None));
    }
    values
}

/// Returns the Secrets to create for the target. A Secret that already has the source's values is kept, so the command can
/// be repeated.
pub fn missing_copies(
    values: &[SharedValue],
    of_source: &Secrets,
    of_target: &Secrets,
) -> Result<Vec<Secret>, Refusal> {
    if of_source.values().any(is_rotating) {
        return Err(Refusal::RotationUnfinished);
    }

    let mut copies = Secrets::new();
    for value in values {
        let Some(content) = value.source.read(of_source) else {
            let Location { secret, key } = value.source.clone();
            return Err(Refusal::SourceSecretMissing { secret, key });
        };

        let Location { secret, key } = value.target.clone();
        if !of_target.contains_key(&secret) {
            let copy = copies.entry(secret).or_insert_with(|| empty_copy(value));
            copy.data
                .get_or_insert_default()
                .insert(key, content.clone());
        } else if value.target.read(of_target) != Some(content) {
            return Err(Refusal::SecretDiffers { secret, key });
        }
    }
    Ok(copies.into_values().collect())
}

/// The CA Secret has the next CAs from the first phase of a rotation until its end.
fn is_rotating(secret: &Secret) -> bool {
    let [next_ca, _] = ca_keys(ManagedSecret::Server, Generation::Next);
    let data = secret.data.as_ref();
    data.is_some_and(|data| data.contains_key(&next_ca))
}

fn empty_copy(value: &SharedValue) -> Secret {
    Secret {
        metadata: ObjectMeta {
            name: Some(value.target.secret.clone()),
            labels: value.labels.clone(),
            ..ObjectMeta::default()
        },
        ..Secret::default()
    }
}

#[cfg(test)]
mod tests {
    use druid_api::Etcd;
    use serde_json::json;

    use super::super::tests::protected_source;
    use super::super::{check, target};
    use super::*;

    const CA_KEYS: [&str; 4] = [
        "client-ca.crt",
        "client-ca.key",
        "peer-ca.crt",
        "peer-ca.key",
    ];

    fn secret(name: &str, keys: &[&str]) -> (String, Secret) {
        let value = |key: &&str| {
            (
                (*key).to_owned(),
                ByteString(format!("secret-{key}").into()),
            )
        };
        let secret = Secret {
            data: Some(keys.iter().map(value).collect()),
            ..Secret::default()
        };
        (name.to_owned(), secret)
    }

    fn of_source() -> Secrets {
        Secrets::from([
            secret("main-ca-keys", &[&CA_KEYS[..], &["rotation.json"]].concat()),
            secret("main-druid-system", &["password"]),
            secret("login", &["password", "jwt-token.pem", "unrelated"]),
        ])
    }

    fn copies(
        namespace: &str,
        of_source: &Secrets,
        of_target: &Secrets,
    ) -> Result<Secrets, Refusal> {
        let source: Etcd = protected_source();
        let needs = check(&source, &target(&source, namespace, "next")?, false)?;
        let copies = missing_copies(&needs.shared_values, of_source, of_target)?;
        let named = |secret: Secret| (secret.metadata.name.clone().unwrap(), secret);
        Ok(copies.into_iter().map(named).collect())
    }

    fn keys(secrets: &Secrets) -> serde_json::Value {
        let keys =
            |secret: &Secret| json!(secret.data.as_ref().unwrap().keys().collect::<Vec<_>>());
        let entries = secrets
            .iter()
            .map(|(name, secret)| (name.clone(), keys(secret)));
        entries.collect()
    }

    #[test]
    fn target_gets_only_the_values_that_it_cannot_read_in_place() {
        let mut expected = json!({ "next-ca-keys": CA_KEYS, "next-druid-system": ["password"] });
        let beside = copies("a", &of_source(), &Secrets::new()).unwrap();
        assert_eq!(keys(&beside), expected);
        assert_eq!(
            beside["next-ca-keys"].metadata.labels,
            Some(secret_labels("next"))
        );

        expected["login"] = json!(["jwt-token.pem", "password"]);
        let elsewhere = copies("b", &of_source(), &Secrets::new()).unwrap();
        assert_eq!(keys(&elsewhere), expected);
    }

    #[test]
    fn interrupted_command_creates_the_remaining_secrets() {
        let mut existing = copies("b", &of_source(), &Secrets::new()).unwrap();
        assert!(copies("b", &of_source(), &existing).unwrap().is_empty());

        existing.remove("next-druid-system");
        let remaining = copies("b", &of_source(), &existing).unwrap();
        assert_eq!(
            keys(&remaining),
            json!({ "next-druid-system": ["password"] })
        );
    }

    #[test]
    fn secret_with_another_value_is_refused_and_not_printed() {
        for (name, key) in [("next-ca-keys", "peer-ca.key"), ("login", "password")] {
            let mut existing = copies("b", &of_source(), &Secrets::new()).unwrap();
            let data = existing.get_mut(name).unwrap().data.as_mut().unwrap();
            data.insert(key.to_owned(), ByteString("secret-old".into()));

            let refusal = copies("b", &of_source(), &existing)
                .unwrap_err()
                .to_string();
            assert!(refusal.starts_with("SecretDiffers") && refusal.contains(name));
            assert!(!refusal.contains("secret-"), "{refusal}");
        }
    }

    #[test]
    fn unfinished_rotation_and_lost_cas_are_refused() {
        let mut secrets = of_source();
        secrets.extend([secret(
            "main-ca-keys",
            &[&CA_KEYS[..], &["next-client-ca.crt"]].concat(),
        )]);
        let refusal = copies("a", &secrets, &Secrets::new()).unwrap_err();
        assert_eq!(refusal, Refusal::RotationUnfinished);

        secrets.remove("main-ca-keys");
        let refusal = copies("a", &secrets, &Secrets::new()).unwrap_err();
        assert!(matches!(refusal, Refusal::SourceSecretMissing { .. }));
    }
}
