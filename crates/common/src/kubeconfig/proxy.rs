//! Selects the proxy for an API server as kubectl does.
//!
//! `proxy-url` in the kubeconfig always applies. Otherwise `HTTPS_PROXY` or `HTTP_PROXY` applies, depending on the scheme
//! of the server, unless the server is a loopback address or matches `NO_PROXY`. `ALL_PROXY` is ignored.
//!
//! `kube` compares `NO_PROXY` with the address of the proxy. The matcher of `hyper-util` knows neither ports nor
//! `*.domain`, and sends loopback addresses to the proxy.

use std::net::IpAddr;

use http::Uri;
use ipnet::IpNet;
use percent_encoding::percent_decode_str;
use thiserror::Error;

/// The message does not quote the URL, which may contain a password.
#[derive(Debug, PartialEq, Eq, Error)]
#[error(
    "{setting} is not a valid proxy URL; use http://, https:// or socks5:// with a host and a port"
)]
pub struct InvalidProxy {
    setting: &'static str,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Protocol {
    Http,
    Https,
    /// The proxy resolves the server's name.
    Socks5,
}

#[derive(Clone, PartialEq, Eq)]
pub(super) struct Proxy {
    pub(super) protocol: Protocol,
    /// Has a port, and no credentials.
    pub(super) address: Uri,
    /// The user and the password.
    pub(super) login: Option<(String, String)>,
}

impl Proxy {
    /// Returns `None` for a direct connection. `variable` reads the environment.
    pub(super) fn select(
        server: &Uri,
        proxy_url: Option<&str>,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Option<Self>, InvalidProxy> {
        if let Some(url) = proxy_url.filter(|url| !url.is_empty()) {
            return Self::parse(url, "proxy-url").map(Some);
        }

        let in_either_case = |name: &str| {
            let values = [variable(name), variable(&name.to_lowercase())];
            values.into_iter().flatten().find(|value| !value.is_empty())
        };
        let setting = match server.scheme_str() {
            Some("http") => "HTTP_PROXY",
            _ => "HTTPS_PROXY",
        };
        let Some(url) = in_either_case(setting) else {
            return Ok(None);
        };

        let exclusions = in_either_case("NO_PROXY").unwrap_or_default();
        if Server::from_url(server).is_reached_directly(&exclusions) {
            return Ok(None);
        }
        Self::parse(&url, setting).map(Some)
    }

    fn parse(url: &str, setting: &'static str) -> Result<Self, InvalidProxy> {
        Self::from_url(url.trim()).ok_or(InvalidProxy { setting })
    }

    fn from_url(url: &str) -> Option<Self> {
        let (scheme, rest) = url.split_once("://").unwrap_or(("http", url));
        let scheme = scheme.to_lowercase();
        let (protocol, default_port) = match scheme.as_str() {
            "http" => (Protocol::Http, 80),
            "https" => (Protocol::Https, 443),
            "socks5" | "socks5h" => (Protocol::Socks5, 1080),
            _ => return None,
        };

        let (login, host_and_port) = match rest.rsplit_once('@') {
            Some((login, host_and_port)) => (Some(parse_login(login)), host_and_port),
            None => (None, rest),
        };
        let parsed: Uri = format!("{scheme}://{host_and_port}").parse().ok()?;
        let host = parsed.host().filter(|host| !host.is_empty())?;
        let port = parsed.port_u16().unwrap_or(default_port);

        Some(Self {
            protocol,
            address: format!("{scheme}://{host}:{port}").parse().ok()?,
            login,
        })
    }
}

fn parse_login(login: &str) -> (String, String) {
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    let decode = |text| percent_decode_str(text).decode_utf8_lossy().into_owned();
    (decode(user), decode(password))
}

/// The address that `NO_PROXY` is compared with.
struct Server {
    /// In lower case, and without the brackets of an IPv6 address.
    host: String,
    port: u16,
}

impl Server {
    fn from_url(url: &Uri) -> Self {
        let default_port = match url.scheme_str() {
            Some("http") => 80,
            _ => 443,
        };
        Self {
            host: without_brackets(url.host().unwrap_or_default()).to_lowercase(),
            port: url.port_u16().unwrap_or(default_port),
        }
    }

    fn address(&self) -> Option<IpAddr> {
        self.host.parse().ok()
    }

    fn is_reached_directly(&self, exclusions: &str) -> bool {
        let is_local =
            self.host == "localhost" || self.address().is_some_and(|ip| ip.is_loopback());
        is_local
            || exclusions
                .split(',')
                .any(|entry| self.matches(&entry.trim().to_lowercase()))
    }

    /// An entry is `*`, a CIDR range, or an address or a domain with an optional port. A domain includes its subdomains.
    /// With a leading `.` or `*.`, it matches only them.
    fn matches(&self, entry: &str) -> bool {
        if entry == "*" {
            return true;
        }
        if let Ok(range) = entry.parse::<IpNet>() {
            return self.address().is_some_and(|ip| range.contains(&ip));
        }

        let (host, port) = split_port(entry);
        if host.is_empty() || port.is_some_and(|port| port != self.port) {
            return false;
        }
        if let Some(address) = self.address() {
            return host.parse() == Ok(address);
        }

        match host.strip_prefix("*.").or_else(|| host.strip_prefix('.')) {
            Some(domain) => self.is_below(domain),
            None => self.host == host || self.is_below(host),
        }
    }

    fn is_below(&self, domain: &str) -> bool {
        self.host
            .strip_suffix(domain)
            .is_some_and(|prefix| prefix.ends_with('.'))
    }
}

/// An IPv6 address has a port only if it is in brackets.
fn split_port(entry: &str) -> (&str, Option<u16>) {
    if entry.parse::<IpAddr>().is_err()
        && let Some((host, port)) = entry.rsplit_once(':')
        && let Ok(port) = port.parse()
    {
        return (without_brackets(host), Some(port));
    }
    (without_brackets(entry), None)
}

fn without_brackets(host: &str) -> &str {
    host.trim_matches(['[', ']'])
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the address of the selected proxy.
    fn select(server: &str, proxy_url: Option<&str>, variables: &[(&str, &str)]) -> Option<String> {
        let variable = |name: &str| {
            let found = variables.iter().find(|(key, _)| *key == name);
            found.map(|(_, value)| (*value).to_owned())
        };
        let proxy = Proxy::select(&server.parse().unwrap(), proxy_url, variable).unwrap();
        proxy.map(|proxy| proxy.address.to_string())
    }

    #[test]
    fn no_proxy_is_compared_with_the_server() {
        for (server, exclusions, is_direct) in [
            ("api.example.com", "", false),
            ("api.example.com", "proxy,", false),
            ("api.example.com", "*", true),
            ("api.example.com", "localhost, Example.COM ,", true),
            ("api.example.com", "ample.com", false),
            ("api.example.com", ".example.com", true),
            ("api.example.com", "*.example.com", true),
            ("example.com", ".example.com", false),
            ("api.example.com", "example.com:443", true),
            ("api.example.com:6443", "example.com:443", false),
            ("192.0.2.7:6443", "192.0.2.7", true),
            ("192.0.2.7:6443", "192.0.2.7:6443", true),
            ("192.0.2.7", "192.0.2.0/24", true),
            ("192.0.2.7", "192.0.3.0/24,2.7", false),
            ("192.0.2.7", "*", true),
            ("[2001:db8::1]:6443", "2001:db8:0::1", true),
            ("[2001:db8::1]:6443", "[2001:db8::1]:6443", true),
            ("[2001:db8::1]", "2001:db8::/32", true),
            ("localhost:6443", "", true),
            ("127.0.0.2", "", true),
            ("[::1]", "", true),
        ] {
            let variables = [("HTTPS_PROXY", "proxy:3128"), ("NO_PROXY", exclusions)];
            let proxy = select(&format!("https://{server}"), None, &variables);
            assert_eq!(proxy.is_none(), is_direct, "{server} with {exclusions:?}");
        }
    }

    #[test]
    fn kubeconfig_precedes_the_variable_for_the_scheme_of_the_server() {
        let variables = [
            ("HTTPS_PROXY", ""),
            ("https_proxy", "secure:1"),
            ("HTTP_PROXY", "https://plain"),
            ("http_proxy", "unused"),
        ];
        let selected = |server, proxy_url| select(server, proxy_url, &variables).unwrap();

        assert_eq!(selected("https://api", None), "http://secure:1/");
        assert_eq!(selected("http://api", Some("")), "https://plain:443/");
        assert_eq!(
            selected("https://localhost", Some("socks5://bastion")),
            "socks5://bastion:1080/"
        );
        assert_eq!(select("https://api", None, &[("ALL_PROXY", "all")]), None);
    }

    #[test]
    fn credentials_are_decoded_and_never_part_of_an_address_or_an_error() {
        let proxy = Proxy::from_url("http://user:p%40ss@proxy:3128/").unwrap();
        assert_eq!(proxy.address, "http://proxy:3128/");
        assert_eq!(proxy.login, Some(("user".to_owned(), "p@ss".to_owned())));

        for invalid in [
            "ftp://user:SECRET@proxy",
            "http://user:SECRET@",
            "http://a b",
        ] {
            let error = Proxy::parse(invalid, "proxy-url").err().unwrap();
            assert!(!error.to_string().contains("SECRET"));
        }
    }
}
