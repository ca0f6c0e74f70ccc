//! Renders a member's etcd configuration from the file that all members of a cluster mount.
//!
//! That file lists the URLs per member:
//!
//! ```text
//! initial-advertise-peer-urls:
//!   etcd-0: [http://etcd-0.etcd-peer.ns.svc:2380]
//!   etcd-1: [http://etcd-1.etcd-peer.ns.svc:2380]
//! ```
//!
//! Keys that are not specific to a member are passed through unchanged.

use std::collections::{BTreeMap, BTreeSet};

use druid_etcd_format::data_dir::{ClusterId, IdentityError, InitialCluster};
use druid_upgrade::etcd::member::MemberName;
use serde_json::{Map, Value, json};
use thiserror::Error;

use super::endpoints::Endpoints;
use super::initialize::Origin;
use super::membership::{Listed, PeerState};
use super::yaml;

const CLIENT_URLS: &str = "advertise-client-urls";
const PEER_URLS: &str = "initial-advertise-peer-urls";
const CLUSTER: &str = "initial-cluster";
const TOKEN: &str = "initial-cluster-token";
const STATE: &str = "initial-cluster-state";
const PREFIX: &str = "member-name-prefix";
const DEFAULT_QUOTA_BYTES: u64 = 2 << 30;

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ConfigError {
    #[error("the etcd configuration is not a YAML mapping; use `key: value` lines")]
    NotAMapping,
    #[error("the etcd configuration has no {key}: add it")]
    Missing { key: &'static str },
    #[error("{key} in the etcd configuration is not {wanted}")]
    Wrong { key: String, wanted: &'static str },
    #[error(
        "{key} in the etcd configuration has no entry for member {member}; add one, or correct POD_NAME or \
         member-name-prefix"
    )]
    UnknownMember {
        key: &'static str,
        member: MemberName,
    },
    #[error(
        "{CLUSTER} in the etcd configuration has the invalid entry {entry:?}; use NAME=PEER_URL,..."
    )]
    Founder { entry: String },
    #[error("invalid etcd configuration: {0}")]
    Founders(IdentityError),
}

/// The in-cluster DNS names of the pods. Required when the advertised URLs may not resolve to the pods.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodNames {
    /// The name of this pod.
    pub own: String,
    /// The Service that provides the pods' DNS names.
    pub service: String,
}

impl PodNames {
    /// Returns the peer URL of a member's pod. Member name and pod name end with the same ordinal.
    fn url(&self, member: &MemberName) -> Option<String> {
        let (etcd, _) = self.own.rsplit_once('-')?;
        let (_, ordinal) = member.0.rsplit_once('-')?;
        Some(format!("http://{etcd}-{ordinal}.{}:2380", self.service))
    }
}

/// The etcd configuration file that all members share.
#[derive(Clone, Debug, PartialEq)]
pub struct MountedConfig {
    keys: Map<String, Value>,
    founders: Vec<(MemberName, String)>,
    /// Whether the members are those of an endpoints file.
    is_discovered: bool,
}

impl MountedConfig {
    pub fn new(file: Value) -> Result<Self, ConfigError> {
        let Value::Object(keys) = file else {
            return Err(ConfigError::NotAMapping);
        };
        let founders = founders(text(&keys, CLUSTER)?)?;
        Ok(Self {
            keys,
            founders,
            is_discovered: false,
        })
    }

    /// Replaces the configured members with those of an endpoints file.
    pub fn with_members(mut self, endpoints: &Endpoints) -> Result<Self, ConfigError> {
        let client_urls = self.discovered_urls(CLIENT_URLS, endpoints)?;
        self.founders = self.discovered_urls(PEER_URLS, endpoints)?;

        for (key, members) in [(CLIENT_URLS, &client_urls), (PEER_URLS, &self.founders)] {
            let by_member = members
                .iter()
                .map(|(name, url)| (name.0.clone(), json!([url])));
            self.keys.insert(key.to_owned(), by_member.collect());
        }

        let entries = self
            .founders
            .iter()
            .map(|(name, url)| format!("{name}={url}"));
        let cluster = entries.collect::<Vec<_>>().join(",");
        self.keys.insert(CLUSTER.to_owned(), cluster.into());
        self.is_discovered = true;
        Ok(self)
    }

    /// Takes the scheme and the port from the first URL under `key`.
    fn discovered_urls(
        &self,
        key: &'static str,
        endpoints: &Endpoints,
    ) -> Result<Vec<(MemberName, String)>, ConfigError> {
        let placeholder = self.all_urls(key).into_iter().next();
        let urls = placeholder.and_then(|url| endpoints.urls(&url));
        let urls = urls.ok_or_else(|| ConfigError::Wrong {
            key: key.to_owned(),
            wanted: "a URL with a scheme and a port",
        })?;
        urls.into_iter()
            .map(|(pod, url)| Ok((self.member(&pod)?, url)))
            .collect()
    }

    /// Returns whether the members are those of an endpoints file, which may lack some.
    pub fn is_discovered(&self) -> bool {
        self.is_discovered
    }

    /// Returns whether `initial-cluster` lists more than one member.
    pub fn several(&self) -> bool {
        let names: BTreeSet<_> = self.founders.iter().map(|(name, _)| name).collect();
        names.len() > 1
    }

    /// Returns the configured `initial-cluster-state`.
    pub fn origin(&self) -> Origin {
        if text(&self.keys, STATE) == Ok("existing") {
            Origin::Existing
        } else {
            Origin::New
        }
    }

    /// Returns the database quota in bytes, or `None` if it is disabled.
    pub fn quota(&self) -> Option<u64> {
        match self.keys.get("quota-backend-bytes").and_then(Value::as_i64) {
            None | Some(0) => Some(DEFAULT_QUOTA_BYTES),
            Some(bytes) => u64::try_from(bytes).ok(),
        }
    }

    /// Returns a member of the running cluster that belongs to another Etcd, because `initial-cluster` does not list it.
    pub fn unknown_member(&self, seen: &PeerState) -> Option<MemberName> {
        let (PeerState::List(listed), false) = (seen, self.is_discovered) else {
            return None;
        };
        let is_unknown = |name: &&MemberName| {
            !name.0.is_empty() && self.founders.iter().all(|it| it.0 != **name)
        };
        listed.iter().map(|it| &it.name).find(is_unknown).cloned()
    }

    /// Returns another member in `initial-cluster` that the running cluster does not list.
    pub fn unlisted_peer(&self, member: &MemberName, listed: &[Listed]) -> Option<MemberName> {
        let mut names = self.founders.iter().map(|it| &it.0);
        names
            .find(|name| *name != member && listed.iter().all(|it| it.name != **name))
            .cloned()
    }

    /// Returns the other members with the URLs of their pods.
    pub fn others(
        &self,
        member: &MemberName,
        pods: Option<&PodNames>,
    ) -> BTreeMap<MemberName, String> {
        let others = self.founders.iter().filter(|(name, _)| name != member);
        // Keep the first URL of each member. Any further URLs are for access from outside.
        let mut others: BTreeMap<_, _> = others.rev().cloned().collect();
        for (name, url) in &mut others {
            if let Some(of_pod) = pods.and_then(|it| it.url(name)) {
                *url = of_pod;
            }
        }
        others
    }

    /// Returns the ID of the cluster that the configured members would bootstrap.
    pub fn founded(&self) -> Result<ClusterId, ConfigError> {
        let token = match self.keys.get(TOKEN) {
            Some(_) => text(&self.keys, TOKEN)?,
            None => "etcd-cluster",
        };
        let founders = InitialCluster::parse(text(&self.keys, CLUSTER)?, token);
        Ok(founders.map_err(ConfigError::Founders)?.id())
    }

    /// Returns the name of the member that runs in `pod`.
    pub fn member(&self, pod: &str) -> Result<MemberName, ConfigError> {
        match self.keys.get(PREFIX) {
            None => Ok(MemberName(pod.to_owned())),
            Some(_) => match text(&self.keys, PREFIX)? {
                "" => Ok(MemberName(pod.to_owned())),
                prefix => Ok(MemberName(format!("{prefix}-{pod}"))),
            },
        }
    }

    /// Returns the advertised peer URLs of a member.
    pub fn peer_urls(&self, member: &MemberName) -> Result<Vec<String>, ConfigError> {
        self.urls(PEER_URLS, member)
    }

    /// Returns the client URLs of all members, without duplicates.
    pub fn all_client_urls(&self) -> Vec<String> {
        self.all_urls(CLIENT_URLS)
    }

    fn all_urls(&self, key: &str) -> Vec<String> {
        let mut all: Vec<String> = match self.keys.get(key) {
            Some(Value::String(urls)) => urls.split(',').map(str::to_owned).collect(),
            Some(Value::Object(members)) => members
                .values()
                .filter_map(Value::as_array)
                .flatten()
                .filter_map(|url| url.as_str().map(str::to_owned))
                .collect(),
            Some(Value::Null | Value::Bool(_) | Value::Number(_) | Value::Array(_)) | None => {
                Vec::new()
            }
        };
        all.sort_unstable();
        all.dedup();
        all
    }

    /// Renders the configuration of one member as YAML.
    pub fn render(&self, member: &MemberName, seen: &PeerState) -> Result<String, ConfigError> {
        let peer_urls = self.peer_urls(member)?;
        let client_urls = self.urls(CLIENT_URLS, member)?;
        let mut keys = self.keys.clone();
        let mut set = |key: &str, value: String| keys.insert(key.to_owned(), value.into());
        let joined = joined_members(member, &peer_urls, seen);
        let entry = |(name, url): &(MemberName, String)| {
            let listed = joined.filter(|_| name != member).unwrap_or_default();
            let registered = listed.iter().find_map(|it| it.peer_url_at(url));
            format!("{name}={}", registered.unwrap_or(url))
        };
        // etcd joins only if the URLs equal those in the member list, whose schemes differ while peer TLS is switched.
        let mut cluster: Vec<_> = self
            .founders_for(member, seen)
            .into_iter()
            .map(entry)
            .collect();
        cluster.extend(self.unconfigured_entries(joined.unwrap_or_default()));
        set(CLUSTER, cluster.join(","));
        set(STATE, joined.map_or("new", |_| "existing").to_owned());
        set(PEER_URLS, peer_urls.join(","));
        set(CLIENT_URLS, client_urls.join(","));
        set("name", member.0.clone());
        Ok(yaml::write(&keys))
    }

    /// Returns `initial-cluster` without the peers that have not been added yet. etcd would refuse to start with them.
    fn founders_for(&self, member: &MemberName, seen: &PeerState) -> Vec<&(MemberName, String)> {
        let listed = match seen {
            PeerState::List(listed) if listed.len() > 1 => listed.as_slice(),
            PeerState::List(_) | PeerState::Silent => &[],
        };
        let is_in = |name: &MemberName, url: &String| {
            listed.is_empty()
                || name == member
                || listed
                    .iter()
                    .any(|it| it.is_member(name, std::slice::from_ref(url)))
        };
        self.founders
            .iter()
            .filter(|(name, url)| is_in(name, url))
            .collect()
    }

    /// Returns the entries that `initial-cluster` lacks, such as those of the target of a move. etcd joins only if it
    /// knows every member.
    fn unconfigured_entries(&self, listed: &[Listed]) -> Vec<String> {
        let mut entries = Vec::new();
        for member in listed {
            if !self
                .founders
                .iter()
                .any(|(name, url)| member.is_member(name, std::slice::from_ref(url)))
            {
                entries.extend(
                    member
                        .peer_urls
                        .iter()
                        .map(|url| format!("{}={url}", member.id)),
                );
            }
        }
        entries
    }

    fn urls(&self, key: &'static str, member: &MemberName) -> Result<Vec<String>, ConfigError> {
        let wrong = |key: String| ConfigError::Wrong {
            key,
            wanted: "a list of URLs by member",
        };
        match self.keys.get(key) {
            None => Err(ConfigError::Missing { key }),
            // This is etcd's native form, used in a file for a single member.
            Some(Value::String(urls)) => Ok(urls.split(',').map(str::to_owned).collect()),
            Some(Value::Object(members)) => {
                let of = members
                    .get(&member.0)
                    .ok_or_else(|| ConfigError::UnknownMember {
                        key,
                        member: member.clone(),
                    })?;
                let name = || wrong(format!("{key}.{member}"));
                let urls = of
                    .as_array()
                    .filter(|urls| !urls.is_empty())
                    .ok_or_else(name)?;
                urls.iter()
                    .map(|url| url.as_str().map(str::to_owned).ok_or_else(name))
                    .collect()
            }
            Some(Value::Null | Value::Bool(_) | Value::Number(_) | Value::Array(_)) => {
                Err(wrong(key.to_owned()))
            }
        }
    }
}

/// Returns the member list if the member starts in an existing cluster.
fn joined_members<'a>(
    member: &MemberName,
    peer_urls: &[String],
    seen: &'a PeerState,
) -> Option<&'a [Listed]> {
    let joins =
        |it: &Listed| it.learner || (it.name.0.is_empty() && it.is_member(member, peer_urls));
    match seen {
        PeerState::List(listed) if listed.len() > 1 && listed.iter().any(joins) => Some(listed),
        PeerState::List(_) | PeerState::Silent => None,
    }
}

fn text<'a>(keys: &'a Map<String, Value>, key: &'static str) -> Result<&'a str, ConfigError> {
    keys.get(key)
        .ok_or(ConfigError::Missing { key })?
        .as_str()
        .ok_or_else(|| ConfigError::Wrong {
            key: key.to_owned(),
            wanted: "a string",
        })
}

fn founders(text: &str) -> Result<Vec<(MemberName, String)>, ConfigError> {
    let entries: Result<Vec<_>, _> = text
        .split(',')
        .map(|entry| match entry.trim().split_once('=') {
            Some((name, url)) if !name.is_empty() && !url.is_empty() => {
                Ok((MemberName::from(name), url.to_owned()))
            }
            Some(_) | None => Err(ConfigError::Founder {
                entry: entry.to_owned(),
            }),
        })
        .collect();
    entries
}

#[cfg(test)]
mod tests;
