//! Connects to the API server of a kubeconfig, and describes errors without leaking secrets. The messages of `kube` quote
//! the file and the output of credential plugins, which contain keys and tokens.

mod proxy;
mod route;
mod tls;

use std::error::Error;
use std::iter::successors;

use http::HeaderValue;
use kube::Config;
use kube::client::AuthError;
use kube::config::{KubeconfigError, LoadDataError};

use crate::text;
pub use proxy::InvalidProxy;
pub use route::{ApiRoute, ApiService, RouteError};

/// Trims and validates the bearer token. A token read from a file often ends with a newline, and `kube` panics on a
/// token that is not a valid header value.
fn with_valid_token(mut config: Config) -> Result<Config, kube::Error> {
    let user = serde_json::to_value(&config.auth_info).map_err(kube::Error::SerdeError)?;
    if let Some(token) = user["token"].as_str().map(str::trim) {
        HeaderValue::from_str(token)
            .map_err(|it| kube::Error::Auth(AuthError::InvalidBearerToken(it)))?;
        config.auth_info.token = Some(token.into());
    }
    Ok(config)
}

/// Formats an error and its causes without duplicates.
pub fn why(error: &(dyn Error + 'static)) -> String {
    let causes = || successors(Some(error), |it| (**it).source());
    if let Some(message) = causes().find_map(redacted_message) {
        return message;
    }
    let mut text = String::new();
    for cause in causes().map(ToString::to_string) {
        if text.is_empty() {
            text = cause;
        } else if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    text
}

/// Returns a replacement message if the error's own message could contain a secret.
fn redacted_message(error: &(dyn Error + 'static)) -> Option<String> {
    if let Some(error) = error.downcast_ref::<AuthError>() {
        return redacted_auth_message(error);
    }
    // A transparent error is not the source of its wrapper.
    if let Some(RouteError::Kubeconfig(error)) = error.downcast_ref() {
        return redacted_message(error);
    }
    let of = |what: &str, error: &LoadDataError| match error {
        LoadDataError::DecodeBase64(_) => format!("the {what} is not valid base64"),
        LoadDataError::ReadFile(why, path) => {
            format!("cannot read the {what} {}: {why}", path.display())
        }
        LoadDataError::NoBase64DataOrFile => format!("the {what} is missing"),
    };
    match error.downcast_ref::<KubeconfigError>()? {
        KubeconfigError::Parse(error) => Some(text::place_in_yaml(error)),
        KubeconfigError::LoadCertificateAuthority(error) => Some(of("CA certificate", error)),
        KubeconfigError::LoadClientCertificate(error) => Some(of("client certificate", error)),
        KubeconfigError::LoadClientKey(error) => Some(of("client key", error)),
        KubeconfigError::ParseCertificates(_) => {
            Some("the CA certificate is not valid PEM".to_owned())
        }
        KubeconfigError::CurrentContextNotSet
        | KubeconfigError::KindMismatch
        | KubeconfigError::ApiVersionMismatch
        | KubeconfigError::LoadContext(_)
        | KubeconfigError::LoadClusterOfContext(_)
        | KubeconfigError::FindPath
        | KubeconfigError::ReadConfig(..)
        | KubeconfigError::MissingClusterUrl
        | KubeconfigError::ParseClusterUrl(_)
        | KubeconfigError::ParseProxyUrl(_)
        | KubeconfigError::ParseNoProxy(_) => None,
    }
}

fn redacted_auth_message(error: &AuthError) -> Option<String> {
    if let AuthError::AuthExecRun { cmd, out } = error {
        let message = String::from_utf8_lossy(&out.stderr);
        let last = message.lines().map(str::trim).rfind(|it| !it.is_empty());
        let last = last.map_or_else(String::new, |it| format!(": {it}"));
        // `cmd` is the program without its arguments, which may contain secrets.
        return Some(format!("{cmd} failed with {}{last}", out.status));
    }
    let parsed = matches!(
        error,
        AuthError::AuthExecParse(_) | AuthError::ParseTokenKey(_)
    );
    parsed.then(|| "the credential plugin did not print a valid ExecCredential".to_owned())
}

#[cfg(test)]
mod tests {
    use kube::config::Kubeconfig;

    use super::*;

    #[tokio::test]
    async fn errors_do_not_leak_kubeconfig_content() {
        let file = |user: &str| {
            format!(
                "apiVersion: v1\nkind: Config\ncurrent-context: a\n\
                 contexts: [{{name: a, context: {{cluster: a, user: a}}}}]\n\
                 clusters: [{{name: a, cluster: {{server: 'https://127.0.0.1:9'}}}}]\n\
                 users:\n- name: a\n  user:\n    {user}\n"
            )
        };
        let exec = |script: &str| {
            format!(
                "exec: {{apiVersion: client.authentication.k8s.io/v1, interactiveMode: Never, \
                 command: sh, args: ['-c', '{script}']}}"
            )
        };
        for (user, message) in [
            ("token: SECRET: SECRET".to_owned(), "line 9"),
            (r#"token: "SEC\nSECRET""#.to_owned(), "invalid bearer token"),
            (exec("echo SECRET; exit 3"), "sh failed with exit status: 3"),
            (exec("echo SECRET"), "did not print a valid ExecCredential"),
        ] {
            let client = async {
                let file = Kubeconfig::from_yaml(&file(&user))?;
                ApiRoute::from_kubeconfig(&file)?.client_builder()?;
                Ok::<_, Box<dyn Error>>(())
            };
            let why = why(&*client.await.unwrap_err());
            assert!(why.contains(message), "{user}: {why}");
            assert!(!why.contains("SECRET"), "{why}");
        }
    }
}
