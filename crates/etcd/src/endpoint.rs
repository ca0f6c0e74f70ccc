//! Parses and validates the URL of a member.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use http::Uri;
use thiserror::Error;

/// A member's URL: `http://HOST:PORT`, `https://HOST:PORT`, `unix://PATH` or `unixs://PATH`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Endpoint {
    tls: bool,
    text: Arc<str>,
    /// Whether the scheme was omitted and defaulted to `http`.
    guessed: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("invalid endpoint `{text}` ({why}); use a value such as https://10.0.0.1:2379")]
pub struct ParseEndpointError {
    pub text: String,
    pub why: &'static str,
}

impl Endpoint {
    /// Parses an endpoint from the command line. [`FromStr`] accepts no unix socket, because a URL from a custom
    /// resource or a member list must not reach the local file system.
    pub fn url_or_socket(text: &str) -> Result<Self, ParseEndpointError> {
        let Some((scheme @ ("unix" | "unixs"), rest)) = text.trim().split_once(':') else {
            return text.parse();
        };
        match rest.strip_prefix("//").unwrap_or(rest) {
            "" => Err(ParseEndpointError {
                text: text.to_owned(),
                why: "it has no socket path",
            }),
            path => Ok(Self {
                tls: scheme == "unixs",
                text: format!("{scheme}://{path}").into(),
                guessed: false,
            }),
        }
    }

    pub(super) fn socket(&self) -> Option<&str> {
        self.text
            .strip_prefix(if self.tls { "unixs://" } else { "unix://" })
    }

    /// Returns the scheme and authority for requests. A socket file named `HOST:PORT`, as etcd 3.4 requires, supplies
    /// the host that the certificate must name.
    pub(super) fn origin(&self) -> String {
        match self.socket() {
            None => self.text.to_string(),
            Some(_) if !self.tls => "http://localhost".to_owned(),
            Some(path) => {
                let named = path.rsplit('/').next().and_then(|it| it.rsplit_once(':'));
                format!("https://{}", named.map_or("localhost", |(host, _)| host))
            }
        }
    }

    /// Defaults the scheme to `https`, as etcdctl does when certificates are specified.
    #[must_use]
    pub(crate) fn with_certificates(self) -> Self {
        match self.text.strip_prefix("http://") {
            Some(authority) if self.guessed => Self {
                tls: true,
                text: format!("https://{authority}").into(),
                guessed: false,
            },
            Some(_) | None => self,
        }
    }

    pub fn is_tls(&self) -> bool {
        self.tls
    }

    /// Returns scheme, host and port, without a trailing slash.
    pub fn as_str(&self) -> &str {
        &self.text
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl FromStr for Endpoint {
    type Err = ParseEndpointError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let bad = |why| ParseEndpointError {
            text: text.to_owned(),
            why,
        };
        let uri: Uri = text.trim().parse().map_err(|_| bad("it is not a URL"))?;
        let tls = match uri.scheme_str() {
            Some("http") | None => false,
            Some("https") => true,
            Some(_) => return Err(bad("it starts with neither http:// nor https://")),
        };
        let authority = uri.authority().ok_or_else(|| bad("it has no host"))?;
        if authority.port_u16().is_none() {
            return Err(bad("it has no port"));
        }
        if authority.host().is_empty() || authority.as_str().contains('@') {
            return Err(bad("the host is empty or includes a user name"));
        }
        if !matches!(uri.path(), "" | "/") || uri.query().is_some() {
            return Err(bad("it has a path"));
        }
        let scheme = if tls { "https" } else { "http" };
        Ok(Self {
            tls,
            text: format!("{scheme}://{authority}").into(),
            guessed: uri.scheme().is_none(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sockets_are_accepted_only_from_the_command_line() {
        for (text, path, origin) in [
            (
                "unix:///run/etcd.sock",
                "/run/etcd.sock",
                "http://localhost",
            ),
            ("unixs:etcd.sock", "etcd.sock", "https://localhost"),
            ("unixs://etcd-0:2379", "etcd-0:2379", "https://etcd-0"),
        ] {
            let endpoint = Endpoint::url_or_socket(text).unwrap();
            assert_eq!(endpoint.socket(), Some(path));
            assert_eq!(endpoint.origin(), origin);
            assert!(text.parse::<Endpoint>().is_err());
        }
        assert!(Endpoint::url_or_socket("unix://").is_err());
    }

    #[test]
    fn urls_are_normalized() {
        for (text, tls, written) in [
            ("http://127.0.0.1:2379", false, "http://127.0.0.1:2379"),
            (
                "https://etcd-0.example:2379/",
                true,
                "https://etcd-0.example:2379",
            ),
            ("http://[::1]:2379", false, "http://[::1]:2379"),
            (" HTTPS://a:2379\r\n", true, "https://a:2379"),
            ("127.0.0.1:2379", false, "http://127.0.0.1:2379"),
            ("[::1]:2379", false, "http://[::1]:2379"),
        ] {
            let endpoint: Endpoint = text.parse().unwrap();
            assert_eq!((endpoint.is_tls(), endpoint.as_str()), (tls, written));
        }
    }

    #[test]
    fn certificates_default_the_scheme_to_https() {
        for (text, written) in [
            ("etcd-0:2379", "https://etcd-0:2379"),
            ("http://etcd-0:2379", "http://etcd-0:2379"),
            ("https://etcd-0:2379", "https://etcd-0:2379"),
        ] {
            let endpoint: Endpoint = text.parse().unwrap();
            assert_eq!(endpoint.with_certificates().as_str(), written);
        }
    }

    #[test]
    fn invalid_endpoint_is_rejected_with_a_reason() {
        for (text, why) in [
            ("127.0.0.1", "it has no port"),
            ("", "it is not a URL"),
            ("unix://a:1", "it starts with neither"),
            ("http://127.0.0.1", "it has no port"),
            ("http://a:1/path", "it has a path"),
            (
                "http://user@a:1",
                "the host is empty or includes a user name",
            ),
            ("http://a:99999", "it has no port"),
        ] {
            let error = text.parse::<Endpoint>().unwrap_err();
            assert!(error.why.starts_with(why), "{text}: {error}");
        }
    }
}
