//! Creates clients for members. Each client uses the address, port and TLS Secrets of the member's pod, which can
//! differ from the current spec.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;

use druid_etcd::{Client, Login, Pem, TlsConfig, TlsError};
use druid_operator_core::etcds::{ClientTls, Connection, connection, endpoint};
use druid_operator_core::render::{Spec, TLS_CERTIFICATE};
use druid_sidecar_core::auth::{Credentials, Password};
use druid_upgrade::etcd::member::MemberName;
use k8s_openapi::api::core::v1::{Pod, Secret};
use thiserror::Error;

use crate::etcds::apis::Apis;
use crate::relay::{MemberClient, Relay};
use crate::request::ApiError;

const KEY: &str = "tls.key";

/// Why the client certificates are unavailable.
#[derive(Debug, Error)]
pub(crate) enum SecretError {
    #[error(transparent)]
    Api(#[from] ApiError),
    #[error("Secret {0} does not exist; create it")]
    Missing(String),
    #[error("Secret {secret} has no key `{key}`; add it")]
    NoKey { secret: String, key: String },
}

/// Why a member has no client.
#[derive(Debug, Error)]
pub(crate) enum NoClient {
    #[error("it has no pod")]
    NoPod,
    #[error("its pod has no address")]
    NoAddress,
    #[error("its certificates were not read")]
    CertificatesNotRead,
    /// All members that use a Secret share the error.
    #[error(transparent)]
    Secret(#[from] Arc<SecretError>),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error(transparent)]
    Endpoint(#[from] druid_etcd::ParseEndpointError),
    #[error(transparent)]
    Client(#[from] druid_etcd::Error),
}

pub(crate) type MemberClients = Vec<(MemberName, MemberClient)>;

/// What the operator needs to call the members.
#[derive(Default)]
pub(crate) struct Certificates {
    /// The client certificates, or the error from reading them, by the Secrets that hold them.
    pairs: BTreeMap<ClientTls, Result<Pair, Arc<SecretError>>>,
    /// The usable passwords of `spec.auth`.
    passwords: Credentials,
}

/// A CA, a client certificate and its key, in PEM format.
struct Pair {
    ca: Vec<u8>,
    certificate: Vec<u8>,
    key: Vec<u8>,
    /// Changes when any of the three is renewed.
    fingerprint: u64,
}

/// Reads the client certificates for these pods, and the passwords. Makes no request without TLS and `spec.auth`.
pub(crate) async fn certificates(
    apis: &Apis,
    spec: &Spec,
    pods: impl Iterator<Item = &Pod>,
) -> Certificates {
    let (namespace, mut all) = (&spec.identity.namespace, Certificates::default());
    let needed: BTreeSet<_> = pods.filter_map(|it| connection(it).tls).collect();
    for tls in needed {
        let found = pair(apis, namespace, &tls).await;
        all.pairs.insert(tls, found.map_err(Arc::new));
    }
    all.passwords = passwords(apis, spec).await;
    all
}

/// Returns the usable passwords of `spec.auth`.
async fn passwords(apis: &Apis, spec: &Spec) -> Credentials {
    let mut passwords = Credentials::new();
    for (user, at) in spec.auth.iter().flat_map(|auth| auth.passwords()) {
        let found = secret(apis, &spec.identity.namespace, &at.secret)
            .await
            .and_then(|it| value(&it, &at.secret, &at.key));
        if let Ok(Ok(password)) = found.map(Password::parse) {
            passwords.push((user.to_owned(), password));
        }
    }
    passwords
}

/// Returns the login for members of a source cluster, which has the same users as the Etcd's own members.
pub(crate) async fn login(apis: &Apis, spec: &Spec) -> Option<Login> {
    let passwords = passwords(apis, spec).await;
    (!passwords.is_empty()).then(|| passwords.into())
}

/// Returns the TLS configuration for members of a source cluster, using the certificates of the Etcd's own sidecars.
pub(crate) async fn client_tls(apis: &Apis, spec: &Spec) -> Result<Option<TlsConfig>, NoClient> {
    let Some(tls) = spec.pods.iter().find_map(|it| it.client_tls.clone()) else {
        return Ok(None);
    };
    let tls = ClientTls {
        ca: tls.ca.secret,
        ca_key: tls.ca.key,
        client: tls.client,
    };
    let namespace = &spec.identity.namespace;
    let pair = pair(apis, namespace, &tls).await.map_err(Arc::new)?;
    Ok(Some(pair.config(namespace, &tls)?))
}

async fn pair(apis: &Apis, namespace: &str, tls: &ClientTls) -> Result<Pair, SecretError> {
    let ca_secret = secret(apis, namespace, &tls.ca).await?;
    let own = secret(apis, namespace, &tls.client).await?;
    Pair::read(tls, &ca_secret, &own)
}

impl Pair {
    fn read(tls: &ClientTls, ca_secret: &Secret, own: &Secret) -> Result<Self, SecretError> {
        let [ca, certificate, key] = [
            value(ca_secret, &tls.ca, &tls.ca_key)?,
            value(own, &tls.client, TLS_CERTIFICATE)?,
            value(own, &tls.client, KEY)?,
        ];
        let mut hasher = DefaultHasher::new();
        [&ca, &certificate, &key].hash(&mut hasher);
        Ok(Self {
            ca,
            certificate,
            key,
            fingerprint: hasher.finish(),
        })
    }

    fn config(&self, namespace: &str, tls: &ClientTls) -> Result<TlsConfig, TlsError> {
        let [ca, certificate, key] = [
            (&tls.ca, tls.ca_key.as_str()),
            (&tls.client, TLS_CERTIFICATE),
            (&tls.client, KEY),
        ]
        .map(|(secret, key)| format!("`{key}` of Secret {namespace}/{secret}"));
        TlsConfig::of(&Pem {
            ca: (&ca, &self.ca),
            pair: Some(((&certificate, &self.certificate), (&key, &self.key))),
        })
    }
}

async fn secret(apis: &Apis, namespace: &str, name: &str) -> Result<Secret, SecretError> {
    let found = apis.secret(namespace, name).await?;
    found.ok_or_else(|| SecretError::Missing(format!("{namespace}/{name}")))
}

fn value(secret: &Secret, name: &str, key: &str) -> Result<Vec<u8>, SecretError> {
    let data = secret.data.as_ref().and_then(|it| it.get(key));
    data.map(|it| it.0.clone())
        .ok_or_else(|| SecretError::NoKey {
            secret: name.to_owned(),
            key: key.to_owned(),
        })
}

/// Cached clients. A client is replaced when its pod or its certificates change.
#[derive(Debug, Default)]
pub(crate) struct Clients {
    known: BTreeMap<MemberName, CachedClient>,
    login: Option<Login>,
    /// Set while the members are called through their Leases.
    pub(crate) relay: Option<Box<Relay>>,
}

#[derive(Debug)]
struct CachedClient {
    /// The pod's UID, address and connection settings.
    of: (String, String, Connection),
    /// The fingerprint of the certificates.
    fingerprint: Option<u64>,
    client: Client,
}

#[derive(Debug, Default)]
pub(crate) struct ReachableMembers {
    pub(crate) members: MemberClients,
    /// The reason for each member that has no client.
    pub(crate) others: BTreeMap<MemberName, NoClient>,
}

impl Clients {
    pub(crate) fn is_empty(&self) -> bool {
        self.known.is_empty()
    }

    /// Returns a client for each member whose pod has an address.
    pub(crate) fn for_pods(
        &mut self,
        spec: &Spec,
        pods: &BTreeMap<String, Pod>,
        certificates: &Certificates,
    ) -> ReachableMembers {
        if !certificates.passwords.is_empty() {
            self.login
                .get_or_insert_default()
                .replace(certificates.passwords.clone());
        }
        let mut known = std::mem::take(&mut self.known);
        let mut reached = ReachableMembers::default();
        for ordinal in 0..spec.replicas {
            let name = MemberName(spec.member(ordinal));
            let before = known.remove(&name);
            let pod = pods.get(&spec.pod(ordinal));
            let found = match pod {
                None => Err(NoClient::NoPod),
                Some(pod) => reach(spec, pod, before, certificates),
            };
            match found {
                Ok(it) => {
                    let client = MemberClient {
                        direct: it.client.clone().with_login(self.login.as_ref()),
                        relay: self
                            .relay
                            .as_ref()
                            .zip(pod)
                            .map(|(it, pod)| it.channel(pod)),
                    };
                    reached.members.push((name.clone(), client));
                    self.known.insert(name, it);
                }
                Err(why) => drop(reached.others.insert(name, why)),
            }
        }
        reached
    }
}

fn reach(
    spec: &Spec,
    pod: &Pod,
    before: Option<CachedClient>,
    certificates: &Certificates,
) -> Result<CachedClient, NoClient> {
    let address = endpoint(pod).ok_or(NoClient::NoAddress)?;
    let connection = connection(pod);
    let uid = pod.metadata.uid.clone().unwrap_or_default();
    let of = (uid, address.to_owned(), connection.clone());
    let before = before.filter(|it| it.of == of);
    let pair = match &connection.tls {
        None => None,
        Some(tls) => match certificates.pairs.get(tls) {
            Some(Ok(pair)) => Some((tls, pair)),
            // Keep the cached client until its certificates are known to have changed.
            Some(Err(why)) => return before.ok_or_else(|| Arc::clone(why).into()),
            None => return before.ok_or(NoClient::CertificatesNotRead),
        },
    };
    let fingerprint = pair.map(|(_, it)| it.fingerprint);
    if let Some(same) = before.filter(|it| it.fingerprint == fingerprint) {
        return Ok(same);
    }
    let identity = &spec.identity;
    let (peers, namespace) = (identity.peer_service(), &identity.namespace);
    let name = pod.metadata.name.as_deref().unwrap_or_default();
    let name = format!("{name}.{peers}.{namespace}.svc");
    let tls = match pair {
        None => None,
        Some((tls, pair)) => {
            let config = pair.config(namespace, tls)?;
            Some(config.for_server(&name))
        }
    };
    let scheme = if tls.is_some() { "https" } else { "http" };
    let host = if address.contains(':') {
        format!("[{address}]")
    } else {
        address.to_owned()
    };
    let endpoint = format!("{scheme}://{host}:{}", connection.port).parse()?;
    let client = Client::new(endpoint, tls.as_ref())?;
    Ok(CachedClient {
        of,
        fingerprint,
        client,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::etcds::simulation::{rustls_provider, secrets};

    /// Returns the content of the Secrets after a certificate renewal.
    fn renewed(tls: &ClientTls) -> Certificates {
        let secrets = secrets();
        let of = |name: &str| -> Secret {
            let (_, data) = secrets.iter().find(|(it, _)| *it == name).unwrap();
            serde_json::from_value(json!({ "data": data })).unwrap()
        };
        let pair = Pair::read(tls, &of("ca"), &of("client"));
        Certificates {
            pairs: [(tls.clone(), pair.map_err(Arc::new))].into(),
            passwords: Vec::new(),
        }
    }

    #[tokio::test]
    async fn only_certificate_renewal_recreates_clients() {
        rustls_provider();
        let volume =
            |name: &str, secret: &str| json!({ "name": name, "secret": { "secretName": secret } });
        let pod: Pod = serde_json::from_value(json!({
            "metadata": { "name": "main-0", "uid": "u" },
            "spec": {
                "containers": [{ "name": "etcd" }],
                "volumes": [volume("etcd-ca", "ca"), volume("etcd-client-tls", "client")],
            },
            "status": { "podIP": "10.0.0.1", "podIPs": [{ "ip": "10.0.0.1" }] },
        }))
        .unwrap();
        let etcd = json!({
            "metadata": { "name": "main", "namespace": "n", "uid": "u" },
            "spec": { "replicas": 1, "labels": {}, "etcd": {}, "backup": {} },
        });
        let spec = Spec::parse(&serde_json::from_value(etcd).unwrap()).unwrap();
        let tls = connection(&pod).tls.unwrap();
        let pods = [("main-0".to_owned(), pod)].into();
        let mut clients = Clients::default();
        let mut made_with = |certificates: &Certificates| {
            let reached = clients.for_pods(&spec, &pods, certificates);
            assert_eq!((reached.members.len(), reached.others.len()), (1, 0));
            clients.known.values().next().unwrap().fingerprint
        };
        let (old, new) = (renewed(&tls), renewed(&tls));
        let first = made_with(&old);
        assert_eq!(made_with(&old), first);
        let second = made_with(&new);
        assert_ne!(second, first);
        // The cached client stays if the Secrets cannot be read.
        assert_eq!(made_with(&Certificates::default()), second);
    }
}
