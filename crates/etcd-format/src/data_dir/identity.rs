//! The member and cluster IDs of a restored cluster. etcd derives an initial member's ID from its peer URLs and the
//! cluster token, and the cluster ID from the member IDs. Members that are restored separately therefore form one
//! cluster if and only if they use the same flags, start at the same raft index, and have the same data.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use druid_upgrade::etcd::member::{MemberId, MemberName};
use sha1::{Digest as _, Sha1};
use thiserror::Error;

/// A cluster ID. Displayed in hexadecimal, as in etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterId(pub u64);

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.0)
    }
}

/// An initial member of a cluster. It is always a voter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewMember {
    /// Derived from the peer URLs and the token.
    pub id: MemberId,
    /// As in `--initial-cluster`.
    pub name: MemberName,
    /// Sorted; at least one.
    pub peer_urls: Vec<String>,
}

/// The initial members, sorted by ID. The list is not empty, and IDs, names and URLs are unique.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitialCluster {
    members: Vec<NewMember>,
    /// How far the raft index is above the one that etcdutl would write.
    index_offset: u64,
    /// The digest of the restored data.
    data: Option<[u8; 32]>,
}

/// A cluster, and the member that owns the data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    cluster: InitialCluster,
    own: NewMember,
}

const CLUSTER: &str = "--initial-cluster";
const ADVERTISE: &str = "--initial-advertise-peer-urls";

/// An error in the bootstrap flags.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum IdentityError {
    #[error("{flag} is empty; specify {}", example(flag))]
    Empty { flag: &'static str },
    /// An entry lacks a name or a URL.
    #[error("{CLUSTER}: `{part}` is not NAME=URL; use a value such as m0=http://10.0.0.1:2380")]
    Shape { part: String },
    #[error("{flag}: `{url}` {why}; use SCHEME://HOST:PORT, for example http://10.0.0.1:2380")]
    Url {
        flag: &'static str,
        url: String,
        why: BadUrl,
    },
    #[error("{flag} lists {url} twice; specify each peer URL once")]
    UrlTwice { flag: &'static str, url: String },
    #[error(
        "{CLUSTER}: {first} and {second} have the same ID {id}; change a peer URL or --initial-cluster-token"
    )]
    IdTwice {
        id: MemberId,
        first: MemberName,
        second: MemberName,
    },
    /// Raft reserves ID 0.
    #[error("{CLUSTER}: the ID of {name} is 0; change its peer URL or --initial-cluster-token")]
    IdZero { name: MemberName },
    #[error("{CLUSTER} does not list {name} (--name); it lists {}", names(.has))]
    NoOwnName {
        /// `--name`.
        name: MemberName,
        has: Vec<MemberName>,
    },
    /// The two flags contradict each other.
    #[error(
        "{ADVERTISE} is {}, but {CLUSTER} has {} for {name}; they must match",
        .advertised.join(","), .listed.join(",")
    )]
    OwnUrlsDiffer {
        /// `--name`.
        name: MemberName,
        advertised: Vec<String>,
        listed: Vec<String>,
    },
}

/// Why a peer URL is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum BadUrl {
    #[error("has no supported scheme (http, https, unix, unixs)")]
    Scheme,
    #[error("has a path or a trailing slash")]
    Path,
    /// The URL contains `?`, `#` or `@`.
    #[error("has a query, a fragment or a user")]
    Extra,
    /// An IPv6 address has to be in brackets.
    #[error("has no valid host name or IP address")]
    Host,
    #[error("has no port between 1 and 65535")]
    Port,
}

fn example(flag: &str) -> &'static str {
    if flag == CLUSTER {
        "NAME=URL of every member, for example m0=http://10.0.0.1:2380,m1=http://10.0.0.2:2380"
    } else {
        "this member's peer URLs, for example http://10.0.0.1:2380"
    }
}

fn names(members: &[MemberName]) -> String {
    let names: Vec<&str> = members.iter().map(|name| name.0.as_str()).collect();
    names.join(", ")
}

impl InitialCluster {
    /// Parses `--initial-cluster` (`NAME=URL,NAME=URL`) and `--initial-cluster-token`. A repeated name gives the member
    /// several URLs. The order of the entries is irrelevant.
    pub fn parse(initial_cluster: &str, token: &str) -> Result<Self, IdentityError> {
        let mut urls_of: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        let mut seen = BTreeSet::new();
        for part in parts(initial_cluster) {
            let (name, url) = part
                .split_once('=')
                .filter(|(name, url)| !name.is_empty() && !url.is_empty())
                .ok_or_else(|| IdentityError::Shape {
                    part: part.to_owned(),
                })?;
            let url = peer_url(CLUSTER, url)?;
            if !seen.insert(url.clone()) {
                return Err(IdentityError::UrlTwice { flag: CLUSTER, url });
            }
            urls_of.entry(name).or_default().push(url);
        }
        let mut members: BTreeMap<MemberId, NewMember> = BTreeMap::new();
        for (name, mut peer_urls) in urls_of {
            peer_urls.sort_unstable();
            let (id, name) = (member_id(&peer_urls, token), MemberName::from(name));
            if id == MemberId::NONE {
                return Err(IdentityError::IdZero { name });
            }
            if let Some(first) = members.get(&id) {
                return Err(IdentityError::IdTwice {
                    id,
                    first: first.name.clone(),
                    second: name,
                });
            }
            let member = NewMember {
                id,
                name,
                peer_urls,
            };
            members.insert(id, member);
        }
        if members.is_empty() {
            return Err(IdentityError::Empty { flag: CLUSTER });
        }
        Ok(Self {
            members: members.into_values().collect(),
            index_offset: 0,
            data: None,
        })
    }

    /// Creates a single-member cluster from an existing member.
    pub(super) fn alone(member: NewMember) -> Self {
        Self {
            members: vec![member],
            index_offset: 0,
            data: None,
        }
    }

    /// Returns the members, sorted by ID.
    pub fn members(&self) -> &[NewMember] {
        &self.members
    }

    /// Returns the number of members.
    pub fn count(&self) -> u64 {
        self.members.len() as u64
    }

    /// Returns the raft index of a restored database. The WAL starts with one entry for each member.
    pub fn raft_index(&self) -> u64 {
        self.count() + self.index_offset
    }

    /// Derives the cluster ID from the member IDs.
    pub fn id(&self) -> ClusterId {
        let mut hash = Sha1::new();
        for member in &self.members {
            hash.update(member.id.0.to_be_bytes());
        }
        // A member at a higher index would acknowledge entries that it never stores, so its peers must reject it.
        if self.count() > 1 && self.index_offset > 0 {
            hash.update(self.index_offset.to_be_bytes());
        }
        // Raft replicates only later writes, so a member with other data would serve it forever.
        if let Some(data) = self.data {
            hash.update(data);
        }
        ClusterId(first_number(&hash.finalize()))
    }

    /// Selects the member `name` (`--name`). Its URLs must match `--initial-advertise-peer-urls`.
    pub fn member(self, name: &MemberName, advertised: &str) -> Result<Identity, IdentityError> {
        let Some(own) = self.members.iter().find(|it| it.name == *name).cloned() else {
            return Err(IdentityError::NoOwnName {
                name: name.clone(),
                has: self.members.into_iter().map(|it| it.name).collect(),
            });
        };
        let mut urls = parts(advertised)
            .map(|url| peer_url(ADVERTISE, url))
            .collect::<Result<Vec<_>, _>>()?;
        urls.sort_unstable();
        if urls.is_empty() {
            return Err(IdentityError::Empty { flag: ADVERTISE });
        }
        if urls != own.peer_urls {
            return Err(IdentityError::OwnUrlsDiffer {
                name: own.name,
                advertised: urls,
                listed: own.peer_urls,
            });
        }
        Ok(Identity { cluster: self, own })
    }
}

impl Identity {
    /// Returns this identity in a cluster that starts at `raft_index`, or at the lowest possible index above it.
    #[must_use]
    pub fn starting_at(&self, raft_index: u64) -> Self {
        let mut identity = self.clone();
        identity.cluster.index_offset = raft_index.saturating_sub(self.cluster.count());
        identity
    }

    /// Returns this identity in a cluster whose members were all restored with data that has this digest.
    #[must_use]
    pub fn with_data(mut self, digest: [u8; 32]) -> Self {
        self.cluster.data = Some(digest);
        self
    }

    pub fn cluster(&self) -> &InitialCluster {
        &self.cluster
    }

    /// Returns the member that owns the data directory.
    pub fn own(&self) -> &NewMember {
        &self.own
    }
}

fn parts(flag: &str) -> impl Iterator<Item = &str> {
    flag.split(',')
        .map(str::trim)
        .filter(|part| !part.is_empty())
}

/// Returns the first 8 bytes of the SHA-1 of the sorted URLs and the token.
fn member_id(sorted_urls: &[String], token: &str) -> MemberId {
    let mut hash = Sha1::new();
    for url in sorted_urls {
        hash.update(url);
    }
    hash.update(token);
    MemberId(first_number(&hash.finalize()))
}

fn first_number(digest: &[u8]) -> u64 {
    let first = digest.first_chunk().copied().unwrap_or_default();
    u64::from_be_bytes(first)
}

/// Validates a peer URL. The member ID is a hash of the text, so a URL that etcd would normalize is rejected. Only the
/// scheme is converted to lowercase.
fn peer_url(flag: &'static str, url: &str) -> Result<String, IdentityError> {
    match split(url) {
        Ok((scheme, rest)) => Ok(format!("{scheme}://{rest}")),
        Err(why) => Err(IdentityError::Url {
            flag,
            url: url.to_owned(),
            why,
        }),
    }
}

fn split(url: &str) -> Result<(String, &str), BadUrl> {
    let (scheme, rest) = url.split_once("://").ok_or(BadUrl::Scheme)?;
    let scheme = scheme.to_ascii_lowercase();
    if !["http", "https", "unix", "unixs"].contains(&scheme.as_str()) {
        return Err(BadUrl::Scheme);
    }
    if rest.contains(['?', '#', '@']) {
        return Err(BadUrl::Extra);
    }
    if rest.contains('/') {
        return Err(BadUrl::Path);
    }
    let (host, port) = rest.rsplit_once(':').ok_or(BadUrl::Port)?;
    let in_brackets = host
        .strip_prefix('[')
        .map(|host| host.strip_suffix(']').ok_or(BadUrl::Host))
        .transpose()?;
    let (host, also) = match in_brackets {
        Some(address) => (address, ":."),
        None => (host, "-._"),
    };
    let plain = |it: char| it.is_ascii_alphanumeric() || also.contains(it);
    if host.is_empty() || !host.chars().all(plain) {
        return Err(BadUrl::Host);
    }
    let digits = !port.is_empty() && port.bytes().all(|byte| byte.is_ascii_digit());
    match port.parse::<u16>() {
        Ok(1..) if digits => Ok((scheme, rest)),
        Ok(_) | Err(_) => Err(BadUrl::Port),
    }
}

#[cfg(test)]
mod tests;
