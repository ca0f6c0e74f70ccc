//! Why a kubeconfig, or the login that it asks for, cannot be used. The library's own words repeat what is written
//! there, and what a program for the login has printed: keys and tokens.

use std::error::Error;
use std::iter::successors;

use http::HeaderValue;
use kube::Config;
use kube::client::AuthError;
use kube::config::{KubeconfigError, LoadDataError};

use crate::text;

/// The same without the line end that a token gets from a file, or an error: the library panics at a token that is no
/// value of a header.
pub(crate) fn with_valid_token(mut config: Config) -> Result<Config, kube::Error> {
    let user = serde_json::to_value(&config.auth_info).map_err(kube::Error::SerdeError)?;
    if let Some(token) = user["token"].as_str().map(str::trim) {
        HeaderValue::from_str(token)
            .map_err(|it| kube::Error::Auth(AuthError::InvalidBearerToken(it)))?;
        config.auth_info.token = Some(token.into());
    }
    Ok(config)
}

/// An error and its causes, each said once.
pub(crate) fn why(error: &(dyn Error + 'static)) -> String {
    let causes = || successors(Some(error), |it| (**it).source());
    if let Some(message) = causes().find_map(discreet) {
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

/// In our words, if those of the error could repeat a secret.
fn discreet(error: &(dyn Error + 'static)) -> Option<String> {
    if let Some(error) = error.downcast_ref::<AuthError>() {
        return of_login(error);
    }
    let of = |what: &str, error: &LoadDataError| match error {
        LoadDataError::DecodeBase64(_) => format!("its {what} is no base64"),
        LoadDataError::ReadFile(why, path) => {
            format!("its {what} {}: cannot be read: {why}", path.display())
        }
        LoadDataError::NoBase64DataOrFile => format!("its {what} is missing"),
    };
    match error.downcast_ref::<KubeconfigError>()? {
        KubeconfigError::Parse(error) => Some(text::place_in_yaml(error)),
        KubeconfigError::LoadCertificateAuthority(error) => Some(of("authority", error)),
        KubeconfigError::LoadClientCertificate(error) => Some(of("client certificate", error)),
        KubeconfigError::LoadClientKey(error) => Some(of("client key", error)),
        KubeconfigError::ParseCertificates(_) => Some("its authority is no PEM".to_owned()),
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

fn of_login(error: &AuthError) -> Option<String> {
    if let AuthError::AuthExecRun { cmd, out } = error {
        let message = String::from_utf8_lossy(&out.stderr);
        let last = message.lines().map(str::trim).rfind(|it| !it.is_empty());
        let last = last.map_or_else(String::new, |it| format!(": {it}"));
        // Its arguments may be secrets, too.
        let mut words = cmd.split_whitespace();
        let program = words.find(|it| it.starts_with('"')).unwrap_or_default();
        let program = program.trim_matches('"');
        return Some(format!("{program} failed with {}{last}", out.status));
    }
    let parsed = matches!(
        error,
        AuthError::AuthExecParse(_) | AuthError::ParseTokenKey(_)
    );
    parsed.then(|| "what it prints is no ExecCredential".to_owned())
}

#[cfg(test)]
mod tests {
    use kube::config::{KubeConfigOptions, Kubeconfig};

    use super::*;

    #[tokio::test]
    async fn nothing_of_a_kubeconfig_is_repeated() {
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
            (exec("echo SECRET"), "no ExecCredential"),
        ] {
            let client = async {
                let file = Kubeconfig::from_yaml(&file(&user))?;
                let options = KubeConfigOptions::default();
                let config = Config::from_custom_kubeconfig(file, &options).await?;
                kube::Client::try_from(with_valid_token(config)?)?;
                Ok::<_, Box<dyn Error>>(())
            };
            let why = why(&*client.await.unwrap_err());
            assert!(why.contains(message), "{user}: {why}");
            assert!(!why.contains("SECRET"), "{why}");
        }
    }
}
