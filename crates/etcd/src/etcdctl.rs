//! Completes the connection flags of `druid snapshot` and `druid preflight` from etcdctl's environment variables. A
//! flag takes precedence, and an empty variable counts as unset.

use std::fmt;
use std::path::PathBuf;

use thiserror::Error;

use super::{Endpoint, Login, ParseEndpointError, Tls};

/// Variables that change how etcdctl connects, and have no equivalent here.
const UNSUPPORTED: [&str; 4] = [
    "ETCDCTL_COMMAND_TIMEOUT",
    "ETCDCTL_DIAL_TIMEOUT",
    "ETCDCTL_DISCOVERY_SRV",
    "ETCDCTL_INSECURE_SKIP_TLS_VERIFY",
];

/// The flags for etcd's authentication.
#[derive(Clone, clap::Args)]
pub struct LoginArgs {
    /// etcd user, as NAME or NAME:PASSWORD, if authentication is enabled. Default: `ETCDCTL_USER`
    #[arg(long, visible_alias = "user", value_name = "NAME")]
    etcd_username: Option<String>,
    /// Password of the etcd user. Default: `ETCD_PASSWORD`, then `ETCDCTL_PASSWORD`
    #[arg(
        long,
        visible_alias = "password",
        value_name = "PASSWORD",
        allow_hyphen_values = true
    )]
    etcd_password: Option<String>,
}

#[derive(Debug, Error)]
pub enum SettingsError {
    #[error("ETCDCTL_ENDPOINTS: {0}")]
    Endpoint(#[from] ParseEndpointError),
    #[error("the etcd user has no password; set --etcd-password or ETCDCTL_PASSWORD")]
    NoPassword,
    #[error("--etcd-password requires a user; set --etcd-username or ETCDCTL_USER")]
    NoUser,
}

impl fmt::Debug for LoginArgs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LoginArgs")
    }
}

impl LoginArgs {
    pub fn login(&self) -> Result<Option<Login>, SettingsError> {
        let Some(user) = self
            .etcd_username
            .clone()
            .or_else(|| variable("ETCDCTL_USER"))
        else {
            return match self.etcd_password {
                Some(_) => Err(SettingsError::NoUser),
                None => Ok(None),
            };
        };
        let password = self.etcd_password.clone();
        let password = password
            .or_else(|| variable("ETCD_PASSWORD"))
            .or_else(|| variable("ETCDCTL_PASSWORD"));
        // With a separate password, a colon is part of the name.
        if let Some(password) = password {
            return Ok(Some(Login::new(user, password)));
        }
        let (name, password) = user.split_once(':').ok_or(SettingsError::NoPassword)?;
        Ok(Some(Login::new(name.to_owned(), password.to_owned())))
    }
}

/// Returns the endpoints of the flag, or else those of `ETCDCTL_ENDPOINTS`.
pub fn endpoints(flag: &[Endpoint]) -> Result<Vec<Endpoint>, SettingsError> {
    let Some(list) = variable("ETCDCTL_ENDPOINTS").filter(|_| flag.is_empty()) else {
        return Ok(flag.to_vec());
    };
    let urls = list.split(',').filter(|it| !it.trim().is_empty());
    Ok(urls
        .map(Endpoint::url_or_socket)
        .collect::<Result<_, _>>()?)
}

pub fn tls(flags: Tls) -> Tls {
    let path = |name| variable(name).map(PathBuf::from);
    Tls {
        ca: flags.ca.or_else(|| path("ETCDCTL_CACERT")),
        cert: flags.cert.or_else(|| path("ETCDCTL_CERT")),
        key: flags.key.or_else(|| path("ETCDCTL_KEY")),
    }
}

pub fn warn_unsupported() {
    for name in UNSUPPORTED.into_iter().filter(|it| variable(it).is_some()) {
        druid_common::output::eprint_line(format_args!(
            "druid: {name} has no effect and is ignored"
        ));
    }
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|it| !it.is_empty())
}
