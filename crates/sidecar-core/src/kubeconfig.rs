//! Parses the current context of a kubeconfig: the API server's address and the credentials.

use std::path::PathBuf;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use thiserror::Error;

/// Inline data, or the path of a file that contains it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DataOrFile {
    Inline(Vec<u8>),
    File(PathBuf),
}

/// The connection settings for the API server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Kubeconfig {
    /// The URL, without a trailing slash.
    pub server: String,
    /// The server's CA certificate, as PEM.
    pub ca: Option<DataOrFile>,
    /// The client certificate and its key, as PEM.
    pub pair: Option<(DataOrFile, DataOrFile)>,
    /// A bearer token.
    pub token: Option<DataOrFile>,
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum KubeconfigError {
    #[error("the kubeconfig has no {0}")]
    Missing(String),
    #[error("{0} of the kubeconfig is not base64")]
    Base64(&'static str),
    /// An unsupported authentication method.
    #[error(
        "the kubeconfig authenticates with `{0}`, which is not supported; use a token or a client certificate"
    )]
    LoginBy(&'static str),
    #[error(
        "the kubeconfig sets insecure-skip-tls-verify, which is not supported; use certificate-authority"
    )]
    Insecure,
}

impl Kubeconfig {
    /// Extracts the current context from a parsed kubeconfig.
    pub fn new(file: &Value) -> Result<Self, KubeconfigError> {
        let current = text(file, "current-context")
            .ok_or_else(|| KubeconfigError::Missing("current-context".to_owned()))?;
        let context = entry(file, "contexts", "context", current)?;
        let name = |key: &str| {
            text(context, key)
                .ok_or_else(|| KubeconfigError::Missing(format!("{key} of context {current}")))
        };
        let cluster = entry(file, "clusters", "cluster", name("cluster")?)?;
        let user = entry(file, "users", "user", name("user")?)?;
        for other in ["exec", "auth-provider", "username"] {
            if user.get(other).is_some() {
                return Err(KubeconfigError::LoginBy(other));
            }
        }
        if cluster.get("insecure-skip-tls-verify") == Some(&Value::Bool(true)) {
            return Err(KubeconfigError::Insecure);
        }
        let server = text(cluster, "server")
            .ok_or_else(|| KubeconfigError::Missing("server of the cluster".to_owned()))?;
        let cert = data_or_file(user, "client-certificate", "client-certificate-data")?;
        let key = data_or_file(user, "client-key", "client-key-data")?;
        let token = text(user, "token").map(|token| DataOrFile::Inline(token.as_bytes().to_vec()));
        Ok(Self {
            server: server.trim_end_matches('/').to_owned(),
            ca: data_or_file(
                cluster,
                "certificate-authority",
                "certificate-authority-data",
            )?,
            pair: cert.zip(key),
            token: token
                .or_else(|| text(user, "tokenFile").map(|path| DataOrFile::File(path.into()))),
        })
    }
}

fn text<'a>(value: &'a Value, key: &str) -> Option<&'a str> {
    value
        .get(key)
        .and_then(Value::as_str)
        .filter(|text| !text.is_empty())
}

fn entry<'a>(
    file: &'a Value,
    list: &str,
    kind: &str,
    name: &str,
) -> Result<&'a Value, KubeconfigError> {
    file.get(list)
        .and_then(Value::as_array)
        .and_then(|entries| entries.iter().find(|it| text(it, "name") == Some(name)))
        .and_then(|found| found.get(kind))
        .ok_or_else(|| KubeconfigError::Missing(format!("{kind} named {name}")))
}

fn data_or_file(
    value: &Value,
    file: &str,
    inline: &'static str,
) -> Result<Option<DataOrFile>, KubeconfigError> {
    match text(value, inline) {
        Some(data) => STANDARD
            .decode(data)
            .map(|bytes| Some(DataOrFile::Inline(bytes)))
            .map_err(|_| KubeconfigError::Base64(inline)),
        None => Ok(text(value, file).map(|path| DataOrFile::File(path.into()))),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn file(user: &Value) -> Value {
        json!({
            "current-context": "b",
            "contexts": [
                {"name": "a", "context": {"cluster": "x", "user": "y"}},
                {"name": "b", "context": {"cluster": "c", "user": "u"}},
            ],
            "clusters": [{"name": "c", "cluster": {
                "server": "https://api:6443/", "certificate-authority-data": "Q0E=",
            }}],
            "users": [{"name": "u", "user": user}],
        })
    }

    #[test]
    fn uses_the_current_context() {
        let user = json!({"client-certificate": "/c", "client-key-data": "S0VZ"});
        let expected = Kubeconfig {
            server: "https://api:6443".to_owned(),
            ca: Some(DataOrFile::Inline(b"CA".to_vec())),
            pair: Some((
                DataOrFile::File("/c".into()),
                DataOrFile::Inline(b"KEY".to_vec()),
            )),
            token: None,
        };
        assert_eq!(Kubeconfig::new(&file(&user)), Ok(expected));
        let token = Kubeconfig::new(&file(&json!({"token": "t"})))
            .unwrap()
            .token;
        assert_eq!(token, Some(DataOrFile::Inline(b"t".to_vec())));
        let token = Kubeconfig::new(&file(&json!({"tokenFile": "/t"})))
            .unwrap()
            .token;
        assert_eq!(token, Some(DataOrFile::File("/t".into())));
    }

    #[test]
    fn unusable_kubeconfig_is_rejected() {
        let refused = |file: &Value| Kubeconfig::new(file).unwrap_err().to_string();
        assert!(refused(&json!({})).contains("current-context"));
        assert!(refused(&file(&json!({"exec": {}}))).contains("`exec`"));
        let bad = file(&json!({"client-key-data": "?"}));
        assert_eq!(
            refused(&bad),
            "client-key-data of the kubeconfig is not base64"
        );
        let mut gone = file(&json!({}));
        gone["clusters"] = json!([]);
        assert!(refused(&gone).contains("cluster named c"));
        let mut open = file(&json!({}));
        open["clusters"][0]["cluster"]["insecure-skip-tls-verify"] = json!(true);
        assert_eq!(Kubeconfig::new(&open), Err(KubeconfigError::Insecure));
    }
}
