//! Additional advertised URLs of members, from the current field and from `additionalAdvertisePeerURLs`.

use std::collections::BTreeMap;

use druid_api as api;

use super::problem::{Notice, SpecError};
use super::reader::Reader;
use super::spec::{AdvertisedUrls, Spec};

type ByMember = BTreeMap<String, AdvertisedUrls>;

impl Spec {
    /// Returns whether one of `urls` is a peer URL of the member with this ordinal.
    pub fn has_peer_url(&self, ordinal: u16, urls: &[String]) -> bool {
        let host = format!("://{}.{}.", self.pod(ordinal), self.identity.peer_service());
        let advertised = self.config.peer_urls.get(&self.member(ordinal));
        urls.iter()
            .any(|it| it.contains(&host) || advertised.is_some_and(|more| more.urls.contains(it)))
    }
}

pub(super) fn for_clients(etcd: &api::EtcdConfig) -> ByMember {
    let given = etcd.additional_advertised_urls.as_ref();
    let mut all = ByMember::new();
    add(&mut all, given.and_then(|it| it.client_urls.as_ref()));
    all
}

/// Lists the URLs of the older field first, so that repeating them in the newer field changes nothing.
pub(super) fn for_peers(etcd: &api::EtcdConfig) -> ByMember {
    let mut all = ByMember::new();
    for member in etcd.additional_advertise_peer_urls.iter().flatten() {
        let urls = &mut all.entry(member.member_name.clone()).or_default().urls;
        urls.extend(member.urls.iter().cloned());
    }
    let given = etcd.additional_advertised_urls.as_ref();
    add(&mut all, given.and_then(|it| it.peer_urls.as_ref()));
    all
}

fn add(all: &mut ByMember, given: Option<&api::UrlsOfMembers>) {
    let Some(given) = given else { return };
    for member in &given.members {
        let known = all.entry(member.name.clone()).or_default();
        for url in &member.urls {
            if !known.urls.contains(url) {
                known.urls.push(url.clone());
            }
        }
        known.alone = given.override_default_url.unwrap_or(false) && !known.urls.is_empty();
    }
}

impl AdvertisedUrls {
    /// Returns all URLs of a member, given its pod's URL.
    pub(super) fn with(of: Option<&Self>, own: String) -> Vec<String> {
        match of {
            None => vec![own],
            Some(more) if more.alone => more.urls.clone(),
            Some(more) => [std::slice::from_ref(&own), more.urls.as_slice()].concat(),
        }
    }
}

struct Entry<'a> {
    field: &'static str,
    member: &'a str,
    urls: &'a [String],
}

fn entries(etcd: &api::EtcdConfig) -> Vec<Entry<'_>> {
    let given = etcd.additional_advertised_urls.as_ref();
    let clients = given.and_then(|it| it.client_urls.as_ref());
    let peers = given.and_then(|it| it.peer_urls.as_ref());
    let mut all = Vec::new();
    for (field, given) in [
        ("spec.etcd.additionalAdvertisedURLs.clientURLs", clients),
        ("spec.etcd.additionalAdvertisedURLs.peerURLs", peers),
    ] {
        let members = given.into_iter().flat_map(|it| &it.members);
        all.extend(members.map(|it| Entry {
            field,
            member: &it.name,
            urls: &it.urls,
        }));
    }
    let before = etcd.additional_advertise_peer_urls.iter().flatten();
    all.extend(before.map(|it| Entry {
        field: "spec.etcd.additionalAdvertisePeerURLs",
        member: &it.member_name,
        urls: &it.urls,
    }));
    all
}

/// Validates the URLs of the desired members. etcd does not start with a URL that has a path or lacks a port.
pub(super) fn check(etcd: &api::EtcdConfig, spec: &Spec, reader: &mut Reader) {
    for entry in entries(etcd) {
        let wrong = entry.urls.iter().filter(|it| !is_valid_url(it));
        if spec.members().any(|it| it == entry.member) {
            wrong.for_each(|url| {
                reader.add(SpecError::Url {
                    field: entry.field,
                    found: url.clone(),
                });
            });
        }
    }
}

/// Returns a notice for each entry whose member does not exist.
pub(super) fn unknown_members(etcd: &api::EtcdConfig, spec: &Spec) -> Vec<Notice> {
    let mut all = entries(etcd);
    all.retain(|entry| !spec.members().any(|it| it == entry.member));
    let notices = all.into_iter().map(|entry| Notice::NoSuchMember {
        field: entry.field,
        member: entry.member.to_owned(),
    });
    notices.collect()
}

fn is_valid_url(url: &str) -> bool {
    let address = url.split_once("://").map(|(_, it)| it);
    let Some((host, port)) = address.and_then(|it| it.rsplit_once(':')) else {
        return false;
    };
    let in_brackets = host.starts_with('[') && host.ends_with(']');
    let port = port.parse::<u16>().is_ok_and(|it| it > 0);
    port && !host.is_empty()
        && !host.contains(['/', '?', '#', '@'])
        && (in_brackets || !host.contains(':'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_must_have_only_host_and_port() {
        for good in ["https://a.b:2380", "http://10.0.0.1:1", "http://[::1]:2380"] {
            assert!(is_valid_url(good), "{good}");
        }
        for bad in [
            "https://a.b",
            "https://a.b:2380/",
            "https://a.b:2380/x",
            "https://a/b:2380",
            "https://:2380",
            "https://::1:2380",
            "https://a.b:0",
            "https://a.b:65536",
            "a.b:2380",
        ] {
            assert!(!is_valid_url(bad), "{bad}");
        }
    }
}
