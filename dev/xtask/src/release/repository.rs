//! The OCI repository that a release is pushed to.

use std::fmt;
use std::str::FromStr;

#[derive(Clone, Debug)]
pub(super) struct Repository {
    host: String,
    path: String,
}

impl Repository {
    pub(super) fn is_loopback(&self) -> bool {
        matches!(self.host.split(':').next(), Some("localhost" | "127.0.0.1"))
    }
}

impl FromStr for Repository {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let is_segment = |segment: &str| {
            let is_allowed = |it| matches!(it, 'a'..='z' | '0'..='9' | '.' | '_' | '-');
            segment.starts_with(char::is_alphanumeric) && segment.chars().all(is_allowed)
        };
        // crane would push a name without a host to Docker Hub.
        let is_host = |host: &str| host.contains(['.', ':']) && host.split(':').all(is_segment);
        match text.split_once('/') {
            Some((host, path)) if is_host(host) && path.split('/').all(is_segment) => Ok(Self {
                host: host.to_owned(),
                path: path.to_owned(),
            }),
            Some(_) | None => Err(
                "use HOST/PATH in lowercase, without a scheme or tag, as in registry.example/druid",
            ),
        }
    }
}

impl fmt::Display for Repository {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.host, self.path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repository_requires_a_host_and_a_path() {
        for (text, is_loopback) in [
            ("localhost.example/a/druid", false),
            ("127.0.0.1:5000/druid", true),
        ] {
            let repository: Repository = text.parse().unwrap();
            assert_eq!(repository.to_string(), text);
            assert_eq!(repository.is_loopback(), is_loopback);
        }
        for text in [
            "druid",
            "owner/druid",
            "r.example/",
            "r.example/Druid",
            "r.example/druid:1",
            "oci://r.example/druid",
        ] {
            assert!(text.parse::<Repository>().is_err(), "{text}");
        }
    }
}
