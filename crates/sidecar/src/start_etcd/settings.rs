//! Extracts the settings that `start-etcd` requires from etcd's configuration, and adds the keys that depend on them.

use std::path::PathBuf;

use druid_common::text;
use druid_etcd::shutdown::enable_disconnected_gateway;
use druid_sidecar_core::config::MountedConfig;
use serde_json::{Value, json};
use thiserror::Error;

#[derive(Debug, Error)]
pub(crate) enum SettingsError {
    #[error("invalid YAML: {0}")]
    Yaml(String),
    #[error("data-dir is missing; add it to the mounted file")]
    NoDataDir,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Settings {
    pub(crate) data_dir: PathBuf,
    /// Whether clients are served with TLS.
    pub(crate) client_tls: bool,
    /// The CA of clients and, by convention, of the server.
    pub(crate) ca: Option<PathBuf>,
    /// The server certificate and key. Set only if a CA is configured.
    pub(crate) server_pair: Option<(PathBuf, PathBuf)>,
    /// Whether the cluster has other members at the start of etcd.
    pub(crate) has_peers: bool,
    /// The file that etcd starts with.
    pub(crate) file: Vec<u8>,
}

impl Settings {
    pub(crate) fn parse(yaml: &[u8]) -> Result<Self, SettingsError> {
        let config = parse_yaml(yaml)?;
        let path = |pointer: &str| {
            let text = config.pointer(pointer)?.as_str()?;
            (!text.is_empty()).then(|| PathBuf::from(text))
        };
        let data_dir = path("/data-dir").ok_or(SettingsError::NoDataDir)?;
        let cert = path("/client-transport-security/cert-file");
        let key = path("/client-transport-security/key-file");
        let ca = path("/client-transport-security/trusted-ca-file")
            .or_else(|| path("/client-transport-security/server-ca-file"));
        let client_tls = cert.is_some();
        let has_peers = MountedConfig::new(config.clone()).is_ok_and(|file| file.several());

        let mut completed = config.clone();
        translate_skip_san(&mut completed);
        // The wait for open watches would prolong the outage of a single member.
        if client_tls && has_peers {
            enable_disconnected_gateway(&mut completed);
        }
        let file = if completed == config {
            yaml.to_vec()
        } else {
            // JSON is valid YAML.
            format!("{completed:#}\n").into_bytes()
        };

        Ok(Self {
            data_dir,
            client_tls,
            server_pair: cert.zip(key).filter(|_| ca.is_some()),
            ca,
            has_peers,
            file,
        })
    }
}

fn parse_yaml(yaml: &[u8]) -> Result<Value, SettingsError> {
    let yaml = str::from_utf8(yaml).map_err(|error| SettingsError::Yaml(error.to_string()))?;
    text::yaml(yaml).map_err(|error| SettingsError::Yaml(error.to_string()))
}

/// Makes `skip-client-san-verification` effective on etcd 3.4 and 3.5.
///
/// These versions have only a flag for the setting, and ignore all flags when they get a file. However, they decode
/// the file into `embed.Config`, whose untagged field `PeerTLSInfo` is the one that the flag sets. etcd 3.6 and
/// later overwrite that field from the documented key, so one file serves all versions.
fn translate_skip_san(config: &mut Value) {
    if config["peer-transport-security"]["skip-client-san-verification"] != true {
        return;
    }
    match &mut config["PeerTLSInfo"] {
        tls if tls.is_object() => tls["SkipClientSANVerify"] = json!(true),
        tls => *tls = json!({ "SkipClientSANVerify": true }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_directory_and_tls_settings_are_parsed() {
        let yaml = b"data-dir: /d\nclient-transport-security:\n  cert-file: /c\n  key-file: /k\n  trusted-ca-file: /ca\n";
        let expected = Settings {
            data_dir: "/d".into(),
            client_tls: true,
            ca: Some("/ca".into()),
            server_pair: Some(("/c".into(), "/k".into())),
            has_peers: false,
            file: yaml.to_vec(),
        };
        assert_eq!(Settings::parse(yaml).unwrap(), expected);
        let plain = Settings::parse(b"data-dir: /d\n").unwrap();
        assert_eq!((plain.client_tls, plain.server_pair), (false, None));
    }

    #[test]
    fn only_a_disabled_gateway_of_a_member_with_tls_and_peers_is_changed() {
        let is_changed = |members: &str, certificate: &str, has_gateway: bool| {
            let file = json!({
                "data-dir": "/d",
                "initial-cluster": members,
                "client-transport-security": { "cert-file": certificate },
                "enable-grpc-gateway": has_gateway,
            });
            let file = file.to_string().into_bytes();
            Settings::parse(&file).unwrap().file != file
        };
        assert!(is_changed("a=http://a,b=http://b", "/c", false));
        assert!(!is_changed("a=http://a,a=http://b", "/c", false));
        assert!(!is_changed("a=http://a,b=http://b", "", false));
        assert!(!is_changed("a=http://a,b=http://b", "/c", true));
    }

    #[test]
    fn invalid_configuration_is_rejected() {
        for yaml in ["", "<html>", "name: a", "data-dir: ''", "a: ["] {
            assert!(Settings::parse(yaml.as_bytes()).is_err(), "{yaml:?}");
        }
    }

    #[test]
    fn skipping_san_verification_adds_one_key_and_keeps_all_others() {
        let file = |skip: bool| {
            format!(
                "data-dir: /d\nauto-compaction-retention: \"1000\"\nquota-backend-bytes: 8589934592\n\
                 next-cluster-version-compatible: true\n\
                 peer-transport-security:\n  skip-client-san-verification: {skip}\n"
            )
            .into_bytes()
        };
        assert_eq!(Settings::parse(&file(false)).unwrap().file, file(false));
        let translated = Settings::parse(&file(true)).unwrap().file;
        let expected = json!({
            "data-dir": "/d",
            "auto-compaction-retention": "1000",
            "quota-backend-bytes": 8_589_934_592_u64,
            "next-cluster-version-compatible": true,
            "peer-transport-security": { "skip-client-san-verification": true },
            "PeerTLSInfo": { "SkipClientSANVerify": true },
        });
        assert_eq!(parse_yaml(&translated).unwrap(), expected);
    }
}
