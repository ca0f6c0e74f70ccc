//! The URL of an S3 bucket. Requests go only to the configured host, or to the bucket's name below it.

use reqsign_aws_v4::S3ExpressSessionConfig;

use crate::credentials::{S3Account, is_ip, with_scheme};
use crate::site::{Site, SiteError};

/// This endpoint redirects to the bucket's region.
const GLOBAL: &str = "https://s3.amazonaws.com";

const PATH_STYLE_HINT: &str = "; if the server has no DNS name for each bucket, select path-style addressing with \
    s3ForcePathStyle in the credentials, or AWS_S3_FORCE_PATH_STYLE=true";

/// The URLs have no trailing slash.
#[derive(Debug, Default)]
pub(super) struct Address {
    pub(super) bucket: String,
    /// The URL that lists the account's buckets, if it is known.
    pub(super) service: Option<String>,
    /// The advice if the bucket is unreachable.
    pub(super) hint: &'static str,
    /// Whether the path has the bucket, and the host name starts with it too.
    pub(super) names_bucket_twice: bool,
}

impl Address {
    pub(super) fn of_s3(site: &Site, account: &S3Account) -> Self {
        let bucket = &site.container;
        let Some(endpoint) = custom_endpoint(site, account) else {
            let uses_path = uses_path_style(bucket, None, account.path_style);
            return Self::below(aws_endpoint(account), bucket, uses_path);
        };

        // The host name of a server may start with the bucket's name by coincidence, but an AWS host name cannot.
        let uses_path = uses_path_style(bucket, Some(&endpoint), account.path_style);
        let starts_with_bucket = host(&endpoint).starts_with(&format!("{bucket}."));
        if starts_with_bucket && (!uses_path || is_aws(&endpoint)) {
            return Self {
                bucket: endpoint,
                ..Self::default()
            };
        }

        Self {
            hint: if uses_path { "" } else { PATH_STYLE_HINT },
            names_bucket_twice: starts_with_bucket,
            ..Self::below(endpoint, bucket, uses_path)
        }
    }

    pub(super) fn of_directory_bucket(bucket: &str, region: &str) -> Result<Self, SiteError> {
        let config = S3ExpressSessionConfig::from_bucket(bucket, region)
            .map_err(|error| SiteError::Refused(error.to_string()))?;
        Ok(Self {
            bucket: config.endpoint().to_owned(),
            ..Self::default()
        })
    }

    pub(super) fn of_alibaba(bucket: &str, endpoint: &str) -> Self {
        let without_path: Vec<_> = endpoint.split('/').take(3).collect();
        Self {
            service: None,
            ..Self::below(without_path.join("/"), bucket, false)
        }
    }

    fn below(service: String, bucket: &str, uses_path: bool) -> Self {
        let bucket = if uses_path {
            format!("{service}/{bucket}")
        } else {
            service.replacen("//", &format!("//{bucket}."), 1)
        };
        Self {
            bucket,
            service: Some(service),
            ..Self::default()
        }
    }
}

/// AWS reserves this suffix. Other servers treat it like any other name.
pub(in crate::remote) fn is_directory_bucket(site: &Site, account: &S3Account) -> bool {
    site.container.ends_with("--x-s3")
        && custom_endpoint(site, account).is_none_or(|endpoint| is_aws(&endpoint))
}

/// Returns the configured endpoint, unless the region determines it.
fn custom_endpoint(site: &Site, account: &S3Account) -> Option<String> {
    let configured = site.endpoint.as_ref().or(account.endpoint.as_ref())?;
    let endpoint = with_scheme(configured.trim_end_matches('/'), "https");

    let without_bucket = endpoint.replacen(&format!("//{}.", site.container), "//", 1);
    let is_global = without_bucket.trim_end_matches(":443") == GLOBAL;
    (!is_global).then_some(endpoint)
}

fn uses_path_style(bucket: &str, endpoint: Option<&str>, configured: Option<bool>) -> bool {
    // A wildcard certificate does not match a bucket name that contains dots.
    bucket.contains('.')
        || endpoint.is_some_and(is_ip)
        || configured.unwrap_or_else(|| endpoint.is_some_and(is_self_hosted))
}

fn aws_endpoint(account: &S3Account) -> String {
    let service = if account.uses_fips { "s3-fips" } else { "s3" };
    let stack = if account.uses_dual_stack {
        ".dualstack"
    } else {
        ""
    };
    let region = &account.region;
    format!("https://{service}{stack}.{region}.{}", domain(region))
}

fn host(endpoint: &str) -> String {
    let uri = endpoint.parse::<http::Uri>().unwrap_or_default();
    uri.host()
        .unwrap_or_default()
        .trim_end_matches('.')
        .to_owned()
}

/// Returns whether the endpoint is one of Amazon S3. A load balancer in front of another server is not.
fn is_aws(endpoint: &str) -> bool {
    let host = host(endpoint);
    let is_s3 =
        |label: &str| label == "s3" || label.starts_with("s3-") || label.starts_with("s3express-");
    let is_amazon = host.ends_with(".amazonaws.com") || host.ends_with(".amazonaws.com.cn");
    is_amazon && !host.contains(".elb.") && !host.contains(".vpce.") && host.split('.').any(is_s3)
}

/// Returns the domain of a region's partition.
fn domain(region: &str) -> &'static str {
    let sovereign = [
        ("cn-", "amazonaws.com.cn"),
        ("eusc-", "amazonaws.eu"),
        ("us-iso-", "c2s.ic.gov"),
        ("us-isob-", "sc2s.sgov.gov"),
        ("us-isof-", "csp.hci.ic.gov"),
        ("eu-isoe-", "cloud.adc-e.uk"),
    ];
    sovereign
        .iter()
        .find(|it| region.starts_with(it.0))
        .map_or("amazonaws.com", |it| it.1)
}

/// Returns whether an endpoint has a custom port or a local name. Such a server rarely has a DNS name for each bucket.
fn is_self_hosted(endpoint: &str) -> bool {
    endpoint.parse::<http::Uri>().is_ok_and(|uri| {
        let host = host(endpoint);
        uri.port_u16().is_some_and(|it| !matches!(it, 80 | 443))
            || matches!(host.rsplit_once('.'), None | Some((_, "svc" | "local")))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::credentials::StoreRole;
    use crate::site::Account;

    #[test]
    fn custom_ports_and_local_names_are_self_hosted() {
        for endpoint in [
            "http://minio",
            "minio:9000",
            "https://s3.example:9000",
            "http://s3.ns.svc",
            "http://s3.ns.svc.cluster.local.",
        ] {
            assert!(is_self_hosted(endpoint), "{endpoint}");
        }
        for endpoint in ["https://s3.example", "https://s3.example:443", "s3.example"] {
            assert!(!is_self_hosted(endpoint), "{endpoint}");
        }
    }

    fn account(region: &str, path_style: Option<bool>) -> S3Account {
        let variables = [("AWS_PROFILE", "default"), ("AWS_REGION", region)];
        S3Account {
            path_style,
            ..S3Account::s3(&variables.into_iter().collect(), StoreRole::Main).unwrap()
        }
    }

    fn site(bucket: &str, endpoint: Option<&str>, account: &S3Account) -> Site {
        Site {
            account: Account::S3(Box::new(account.clone())),
            container: bucket.to_owned(),
            endpoint: endpoint.map(str::to_owned),
        }
    }

    fn address(bucket: &str, endpoint: Option<&str>, account: &S3Account) -> Address {
        Address::of_s3(&site(bucket, endpoint, account), account)
    }

    #[test]
    fn virtual_hosted_style_is_used_where_possible() {
        for (region, endpoint, url) in [
            ("eu-west-1", None, "https://b.s3.eu-west-1.amazonaws.com"),
            (
                "r",
                Some("s3.amazonaws.com/"),
                "https://b.s3.r.amazonaws.com",
            ),
            (
                "r",
                Some("b.s3.amazonaws.com"),
                "https://b.s3.r.amazonaws.com",
            ),
            ("cn-1", None, "https://b.s3.cn-1.amazonaws.com.cn"),
            ("eusc-1", None, "https://b.s3.eusc-1.amazonaws.eu"),
            ("us-iso-1", None, "https://b.s3.us-iso-1.c2s.ic.gov"),
            ("cn-1", Some("https://s3.a/"), "https://b.s3.a"),
            ("r", Some("https://b.s3.a"), "https://b.s3.a"),
            ("r", Some("http://10.0.0.1"), "http://10.0.0.1/b"),
            ("r", Some("http://[::1]:9000"), "http://[::1]:9000/b"),
        ] {
            let default = account(region, None);
            let path_style = account(region, Some(true));

            assert_eq!(address("b", endpoint, &default).bucket, url);
            assert!(address("b", endpoint, &path_style).bucket.ends_with("/b"));
            assert!(address("c.d", endpoint, &default).bucket.ends_with("/c.d"));
        }
    }

    #[test]
    fn a_host_that_starts_with_the_bucket_is_not_shortened() {
        for (endpoint, path_style, url) in [
            (
                "https://b.example.com",
                Some(true),
                "https://b.example.com/b",
            ),
            ("https://b.example.com", None, "https://b.example.com"),
            ("http://b.ns.svc:9000", None, "http://b.ns.svc:9000/b"),
            (
                "https://b.s3.r.amazonaws.com",
                Some(true),
                "https://b.s3.r.amazonaws.com",
            ),
        ] {
            let address = address("b", Some(endpoint), &account("r", path_style));

            assert_eq!(address.bucket, url);
            assert!(address.service.is_none_or(|service| service == endpoint));
        }
    }

    #[test]
    fn variables_select_the_fips_and_dual_stack_endpoints() {
        let variables = [
            ("AWS_PROFILE", "default"),
            ("AWS_REGION", "us-east-1"),
            ("AWS_USE_FIPS_ENDPOINT", "true"),
            ("AWS_USE_DUALSTACK_ENDPOINT", "true"),
        ];
        let account = S3Account::s3(&variables.into_iter().collect(), StoreRole::Main).unwrap();

        assert_eq!(
            address("b", None, &account).bucket,
            "https://b.s3-fips.dualstack.us-east-1.amazonaws.com"
        );
    }

    #[test]
    fn only_aws_has_directory_buckets() {
        let (bucket, account) = ("b--usw2-az1--x-s3", account("us-west-2", None));
        for (endpoint, expected) in [
            (None, true),
            (Some("s3express-usw2-az1.us-west-2.amazonaws.com"), true),
            (Some("https://minio.example"), false),
        ] {
            let site = site(bucket, endpoint, &account);
            assert_eq!(is_directory_bucket(&site, &account), expected);
        }

        assert_eq!(
            Address::of_directory_bucket(bucket, "us-west-2")
                .unwrap()
                .bucket,
            "https://b--usw2-az1--x-s3.s3express-usw2-az1.us-west-2.amazonaws.com"
        );
    }
}
