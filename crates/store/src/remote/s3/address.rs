//! The URL of an S3 bucket.

use crate::credentials::{is_ip, with_scheme};

/// This endpoint redirects to the bucket's region.
const GLOBAL: &str = "https://s3.amazonaws.com";

const PATH_STYLE_HINT: &str = "; if the server has no DNS name for each bucket, select path-style addressing with \
    s3ForcePathStyle in the credentials, or AWS_S3_FORCE_PATH_STYLE=true";

/// The URLs have no trailing slash.
#[derive(Debug)]
pub(super) struct Address {
    pub(super) service: String,
    pub(super) bucket: String,
    /// The advice if the bucket is unreachable.
    pub(super) hint: &'static str,
}

impl Address {
    pub(super) fn new(service: &str, bucket: &str, is_virtual_hosted: bool) -> Self {
        let service = service.trim_end_matches('/').to_owned();
        let bucket = if is_virtual_hosted {
            service.replacen("//", &format!("//{bucket}."), 1)
        } else {
            format!("{service}/{bucket}")
        };
        Self {
            service,
            bucket,
            hint: "",
        }
    }

    pub(super) fn of_s3(
        bucket: &str,
        region: &str,
        endpoint: Option<&str>,
        path_style: Option<bool>,
    ) -> Self {
        // An endpoint may already have the bucket in its host name.
        let custom =
            endpoint.map(|it| with_scheme(it, "https").replacen(&format!("//{bucket}."), "//", 1));
        let custom =
            custom.filter(|it| it.trim_end_matches('/').trim_end_matches(":443") != GLOBAL);
        // A wildcard certificate does not match a bucket name that contains dots.
        let is_virtual_hosted = !bucket.contains('.')
            && !endpoint.is_some_and(is_ip)
            && !path_style.unwrap_or_else(|| endpoint.is_some_and(is_self_hosted));
        let hint = if is_virtual_hosted && custom.is_some() {
            PATH_STYLE_HINT
        } else {
            ""
        };
        let service = custom.unwrap_or_else(|| format!("https://s3.{region}.{}", domain(region)));
        Self {
            hint,
            ..Self::new(&service, bucket, is_virtual_hosted)
        }
    }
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
        let host = uri.host().unwrap_or_default().trim_end_matches('.');
        uri.port_u16().is_some_and(|it| !matches!(it, 80 | 443))
            || matches!(host.rsplit_once('.'), None | Some((_, "svc" | "local")))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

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

    #[test]
    fn virtual_hosted_style_is_used_where_possible() {
        for (region, endpoint, url) in [
            ("eu-west-1", None, "https://b.s3.eu-west-1.amazonaws.com"),
            (
                "r",
                Some("s3.amazonaws.com/"),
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
            assert_eq!(Address::of_s3("b", region, endpoint, None).bucket, url);
            assert!(
                Address::of_s3("b", region, endpoint, Some(true))
                    .bucket
                    .ends_with("/b")
            );
            assert!(
                Address::of_s3("c.d", region, endpoint, None)
                    .bucket
                    .ends_with("/c.d")
            );
        }
    }
}
