//! Helpers for endpoint URLs.

/// Adds `scheme` to an address that has none.
pub(crate) fn with_scheme(address: &str, scheme: &str) -> String {
    if address.contains("://") {
        address.to_owned()
    } else {
        format!("{scheme}://{address}")
    }
}

/// Extracts the region from an endpoint, such as `cn-hangzhou` from `oss-cn-hangzhou-internal.aliyuncs.com`.
pub(super) fn alibaba_region(endpoint: &str) -> Option<String> {
    let (_, host) = endpoint.split_once("://")?;
    let name = host
        .split(['/', ':'])
        .next()?
        .strip_suffix(".aliyuncs.com")?;
    let region = name.strip_prefix("oss-")?;
    let region = region.strip_suffix("-internal").unwrap_or(region);
    let global = region.is_empty() || region.starts_with("accelerate") || region.contains('.');
    (!global).then(|| region.to_owned())
}
