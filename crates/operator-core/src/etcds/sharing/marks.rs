//! Reads and patches the annotations that record a move on an Etcd's member Leases.

use druid_api::{MAX_MEMBERS, annotation, names};
use druid_sidecar_core::shared::{ForeignMember, Mark, Shared};
use druid_upgrade::etcd::member::MemberName;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::{Value, json};

use super::Role;
use crate::leases::renew_time;
use crate::render::{Identity, Spec, client_urls, peer_urls};

/// The member Leases of one Etcd.
#[derive(Debug)]
pub struct Marks<'a>(Vec<&'a Lease>);

/// Returns whether an Etcd or a Lease is marked as retired.
pub fn is_retired(object: &ObjectMeta) -> bool {
    annotation(object, names::RETIRED).is_some()
}

fn read(mark: Mark, lease: &Lease) -> Option<Shared> {
    mark.read(lease.metadata.annotations.as_ref()?)
}

fn member_names(shared: Option<Shared>) -> Vec<String> {
    shared
        .into_iter()
        .flat_map(|it| it.members)
        .map(|it| it.name.0)
        .collect()
}

impl<'a> Marks<'a> {
    pub fn of(spec: &Spec, leases: &'a [Lease]) -> Self {
        let is_member = |lease: &&Lease| {
            (0..MAX_MEMBERS).any(|it| lease.metadata.name == Some(spec.member(it)))
        };
        Self(leases.iter().filter(is_member).collect())
    }

    /// Returns the other Etcd's members according to the latest heartbeat. The Lease of a dead member is outdated.
    pub fn reported(&self) -> Vec<String> {
        let latest = self.0.iter().max_by_key(|it| renew_time(it));
        member_names(latest.and_then(|it| read(Mark::Observed, it)))
    }

    pub fn announced(&self) -> Vec<String> {
        member_names(self.announced_members())
    }

    fn announced_members(&self) -> Option<Shared> {
        self.0.iter().find_map(|it| read(Mark::Announced, it))
    }

    /// Returns the Etcd that has announced itself.
    pub fn target(&self) -> Option<Identity> {
        let value = self
            .0
            .iter()
            .find_map(|it| annotation(&it.metadata, names::MOVE_TARGET))?;
        // A member can write its own Lease, and the parts end up in the path of a request.
        let is_name = |part: &&str| {
            part.split('.').all(|it| {
                !it.is_empty()
                    && it
                        .bytes()
                        .all(|it| it.is_ascii_alphanumeric() || it == b'-')
            })
        };
        let mut parts = value.split('/').take_while(is_name).map(str::to_owned);
        Some(Identity {
            namespace: parts.next()?,
            name: parts.next()?,
            uid: parts.next()?,
        })
    }

    pub fn is_retired(&self) -> bool {
        self.0.iter().any(|it| is_retired(&it.metadata))
    }

    /// Returns the patches with which `target` announces itself, or `None` if another target has done so.
    pub fn announcement(&self, target: &Spec) -> Option<Vec<(&'a Lease, Value)>> {
        let identity = &target.identity;
        if self
            .target()
            .is_some_and(|it| it.namespace != identity.namespace || it.name != identity.name)
        {
            return None;
        }
        let members = peer_urls(target).into_iter().zip(client_urls(target));
        let members = members.map(|((name, peer_urls), (_, client_urls))| ForeignMember {
            name: MemberName(name),
            peer_urls,
            client_urls,
        });
        Some(self.announce(
            Some(identity),
            Some(&Shared {
                cluster: None,
                members: members.collect(),
            }),
        ))
    }

    /// Returns the patches that bring all Leases in line with the Etcd's role, including recreated Leases.
    pub fn patches_for(&self, role: Role) -> Vec<(&'a Lease, Value)> {
        match role {
            Role::Alone | Role::Target => self.announce(None, None),
            Role::Source | Role::StoppedSource => {
                self.announce(self.target().as_ref(), self.announced_members().as_ref())
            }
            Role::Retired => {
                // Without an owner, the mark outlives the Etcd.
                let patch = json!({ "metadata": { "annotations": { names::RETIRED: "true" }, "ownerReferences": null } });
                let outdated = self.0.iter().filter(|it| {
                    !is_retired(&it.metadata) || it.metadata.owner_references.is_some()
                });
                outdated.map(|it| (*it, patch.clone())).collect()
            }
        }
    }

    fn announce(
        &self,
        target: Option<&Identity>,
        members: Option<&Shared>,
    ) -> Vec<(&'a Lease, Value)> {
        let target = target.map(|it| format!("{}/{}/{}", it.namespace, it.name, it.uid));
        let outdated = self.0.iter().filter(|it| {
            annotation(&it.metadata, names::MOVE_TARGET) != target.as_ref()
                || read(Mark::Announced, it).as_ref() != members
        });
        let patches = outdated.map(|lease| {
            let mut patch = Mark::Announced.patch(members);
            patch["metadata"]["annotations"][names::MOVE_TARGET] = json!(target);
            patch["metadata"]["resourceVersion"] = json!(lease.metadata.resource_version);
            (*lease, patch)
        });
        patches.collect()
    }
}
