//! The ConfigMap with one etcd configuration file for all members. Each sidecar derives its member's configuration from
//! that file.

use std::collections::BTreeMap;

use druid_etcd_format::settings::EtcdSettings;
use druid_etcd_format::snapshot_file::hex;
use druid_upgrade::etcd::version::Minor;
use druid_util::sha256::Sha256;
use k8s_openapi::api::core::v1::ConfigMap;
use serde_json::json;

use super::go_yaml::{self, Yaml};
use super::inputs::Release;
use super::meta;
use super::spec::{AdvertisedUrls, Config, Spec};

/// The only key of the ConfigMap.
pub(super) const FILE: &str = "etcd.conf.yaml";
pub(super) const DATA_DIR: &str = "/var/etcd/data/new.etcd";

/// etcd's `auth-token`.
const JWT_TOKENS: &str = "jwt,priv-key=/var/etcd-auth-jwt/key.pem,sign-method=RS256,ttl=10m";

pub fn config_map(spec: &Spec, release: Release) -> ConfigMap {
    let name = spec.identity.config_map();
    ConfigMap {
        metadata: meta::of_etcd(&spec.identity, name, "etcd-configmap"),
        data: Some(BTreeMap::from([(FILE.to_owned(), file(spec, release))])),
        ..ConfigMap::default()
    }
}

/// Returns the hex checksum for the pod template. It covers the data in Go's JSON encoding, which escapes HTML
/// characters.
pub fn checksum(config_map: &ConfigMap) -> String {
    let data = config_map.data.clone().unwrap_or_default();
    let escaped = json!(data)
        .to_string()
        .replace('<', "\\u003c")
        .replace('>', "\\u003e")
        .replace('&', "\\u0026")
        .replace('\u{2028}', "\\u2028")
        .replace('\u{2029}', "\\u2029");
    hex(&Sha256::digest(escaped.as_bytes()))
}

/// Returns the checksum of a ConfigMap that contains `file`.
pub fn file_checksum(file: &str) -> String {
    checksum(&ConfigMap {
        data: Some([(FILE.to_owned(), file.to_owned())].into()),
        ..ConfigMap::default()
    })
}

fn file(spec: &Spec, release: Release) -> String {
    let config = &spec.config;
    let client = scheme(config.client_ca.is_some());
    let peer = scheme(config.peer_ca.as_ref().is_some_and(|it| it.listens));
    let ports = spec.ports;
    let mut keys = go_yaml::mapping(settings(config).keys(minor(release)));
    let mut set = |key: &str, value: Yaml| keys.insert(key.to_owned(), value);
    set(
        "advertise-client-urls",
        Yaml::Mapping(by_member(
            placeholder(spec, client, ports.client).unwrap_or_else(|| client_urls(spec)),
        )),
    );
    if spec.jwt_key().is_some() {
        set("auth-token", JWT_TOKENS.into());
    }
    if let Some(key) = &config.client_ca {
        let tls = security("/var/etcd/ssl", key, !config.server_only_tls, false);
        set("client-transport-security", tls);
    }
    set("data-dir", DATA_DIR.into());
    let urls = placeholder(spec, peer, ports.peer).unwrap_or_else(|| peer_urls(spec));
    set("initial-cluster", initial_cluster(spec, &urls).into());
    set(
        "initial-advertise-peer-urls",
        Yaml::Mapping(by_member(urls)),
    );
    // `existing` keeps sidecars from bootstrapping or restoring a cluster while the source does not respond.
    let state = if spec.source.is_empty() {
        "new"
    } else {
        "existing"
    };
    set("initial-cluster-state", state.into());
    set(
        "listen-client-urls",
        format!("{client}://0.0.0.0:{}", ports.client).into(),
    );
    set(
        "listen-peer-urls",
        format!("{peer}://0.0.0.0:{}", ports.peer).into(),
    );
    if let Some(prefix) = &spec.member_prefix {
        set("member-name-prefix", prefix.clone().into());
    }
    set("name", "etcd-config".into());
    if let Some(ca) = &config.peer_ca {
        let skip = ca.skip_san_verification;
        set(
            "peer-transport-security",
            security("/var/etcd/ssl/peer", &ca.key, true, skip),
        );
    }
    go_yaml::write(&keys)
}

fn settings(config: &Config) -> EtcdSettings<'_> {
    EtcdSettings {
        auto_compaction_mode: &config.auto_compaction_mode,
        auto_compaction_retention: &config.auto_compaction_retention,
        freelist_type: &config.freelist_type,
        grpc_gateway: config.grpc_gateway,
        metrics: &config.metrics,
        quota: config.quota,
        snapshot_count: config.snapshot_count,
        tuning: &config.tuning.0,
    }
}

pub(super) fn minor(release: Release) -> Minor {
    match release {
        Release::Base => Minor::new(3, 4),
        Release::Next => Minor::new(3, 5),
        Release::Later(version) => version.minor,
    }
}

/// Renders the TLS settings for client or peer connections.
fn security(directory: &str, key: &str, is_mutual: bool, skip_san_verification: bool) -> Yaml {
    // A trusted CA makes etcd require certificates. etcd ignores the other key, which the readiness probe reads.
    let ca = if is_mutual {
        "trusted-ca-file"
    } else {
        "server-ca-file"
    };
    let mut keys = vec![
        ("auto-tls", Yaml::Bool(false)),
        ("cert-file", format!("{directory}/server/tls.crt").into()),
        ("client-cert-auth", Yaml::Bool(is_mutual)),
        ("key-file", format!("{directory}/server/tls.key").into()),
        (ca, format!("{directory}/ca/{key}").into()),
    ];
    if skip_san_verification {
        keys.push(("skip-client-san-verification", Yaml::Bool(true)));
    }
    let keys = keys.into_iter().map(|(key, value)| (key.to_owned(), value));
    Yaml::Mapping(keys.collect())
}

/// Returns a pod's DNS name.
fn host(spec: &Spec, ordinal: u16) -> String {
    let identity = &spec.identity;
    let (pod, peers) = (spec.pod(ordinal), identity.peer_service());
    format!("{pod}.{peers}.{}.svc", identity.namespace)
}

fn scheme(tls: bool) -> &'static str {
    if tls { "https" } else { "http" }
}

pub fn client_urls(spec: &Spec) -> Vec<(String, Vec<String>)> {
    let scheme = scheme(spec.config.client_ca.is_some());
    urls(spec, scheme, spec.ports.client, &spec.config.client_urls)
}

pub fn peer_urls(spec: &Spec) -> Vec<(String, Vec<String>)> {
    let scheme = scheme(spec.config.peer_ca.as_ref().is_some_and(|it| it.listens));
    urls(spec, scheme, spec.ports.peer, &spec.config.peer_urls)
}

/// Returns each member's name with its pod URL and additional URLs, in ordinal order.
fn urls(
    spec: &Spec,
    scheme: &str,
    port: u16,
    more: &BTreeMap<String, AdvertisedUrls>,
) -> Vec<(String, Vec<String>)> {
    let all = (0..spec.replicas).map(|at| {
        if let Some(address) = spec.addresses.get(usize::from(at)) {
            return (
                spec.member(at),
                vec![format!("{scheme}://{address}:{port}")],
            );
        }
        let (member, own) = (
            spec.member(at),
            format!("{scheme}://{}:{port}", host(spec, at)),
        );
        let urls = AdvertisedUrls::with(more.get(&member), own);
        (member, urls)
    });
    all.collect()
}

/// With an endpoints file, the sidecars take only the scheme and the port from the configuration. It therefore does not
/// change with the members, which would restart their static pods.
fn placeholder(spec: &Spec, scheme: &str, port: u16) -> Option<Vec<(String, Vec<String>)>> {
    spec.endpoints_file.as_ref()?;
    let url = format!("{scheme}://localhost:{port}");
    Some(vec![(spec.identity.local_host(), vec![url])])
}

fn initial_cluster(spec: &Spec, urls: &[(String, Vec<String>)]) -> String {
    let own = urls.iter().map(|(member, urls)| (member, urls));
    let all = own.chain(spec.source.members().map(|it| (&it.name, &it.peer_urls)));
    let entries =
        all.flat_map(|(member, urls)| urls.iter().map(move |url| format!("{member}={url}")));
    entries.collect::<Vec<_>>().join(",")
}

fn by_member(urls: Vec<(String, Vec<String>)>) -> BTreeMap<String, Yaml> {
    urls.into_iter()
        .map(|(member, urls)| (member, Yaml::Texts(urls)))
        .collect()
}
