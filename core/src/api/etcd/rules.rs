//! What has to hold of an Etcd as a whole.

use crate::api::schema::{Rule, rule};

/// What the names of its members begin with.
macro_rules! own {
    () => {
        "(has(self.spec.memberNamePrefix) ? self.spec.memberNamePrefix + '-' : '') + \
         self.metadata.name + '-'"
    };
}

/// Of the entries in `$list`, if `$there`: their `$name`s are those of members.
macro_rules! named {
    ($there:literal, $list:literal, $name:literal) => {
        concat!(
            "!(",
            $there,
            ") || ",
            $list,
            ".all(m, m.",
            $name,
            ".startsWith(",
            own!(),
            "))"
        )
    };
}

/// The same: there are to be as many members.
macro_rules! numbered {
    ($there:literal, $list:literal, $name:literal) => {
        concat!(
            "!(",
            $there,
            ") || ",
            $list,
            ".all(m, int(m.",
            $name,
            ".substring(m.",
            $name,
            ".lastIndexOf('-') + 1)) < self.spec.replicas)"
        )
    };
}

/// No operation on the members is under way for one of these reasons.
macro_rules! no_scaling {
    ($reasons:literal) => {
        concat!(
            "!has(self.status) || !has(self.status.conditions) || \
             !self.status.conditions.exists(c, c.type == 'ScaleOperationComplete' && \
             c.status == 'False' && c.reason in [",
            $reasons,
            "])"
        )
    };
}

/// The members have joined the cluster that they were to join, or `$field` of it stays as it is.
macro_rules! joined {
    ($field:literal) => {
        concat!(
            "!has(self.spec.etcd.bootstrapWithExistingCluster) || \
             !has(oldSelf.spec.etcd.bootstrapWithExistingCluster) || \
             self.spec.etcd.bootstrapWithExistingCluster.",
            $field,
            " == oldSelf.spec.etcd.bootstrapWithExistingCluster.",
            $field,
            " || !has(self.status) || !has(self.status.conditions) || \
             !self.status.conditions.exists(c, c.type == 'BootstrappedWithExistingCluster' && \
             c.status == 'False')"
        )
    };
}

pub(in crate::api) const ROOT_RULES: [Rule; 15] = [
    rule(
        "additionalAdvertisePeerURLs member names must start with the Etcd resource name followed by a dash",
        named!(
            "has(self.spec.etcd.additionalAdvertisePeerURLs)",
            "self.spec.etcd.additionalAdvertisePeerURLs",
            "memberName"
        ),
    ),
    rule(
        "additionalAdvertisePeerURLs member name index must be less than replicas",
        numbered!(
            "has(self.spec.etcd.additionalAdvertisePeerURLs)",
            "self.spec.etcd.additionalAdvertisePeerURLs",
            "memberName"
        ),
    ),
    rule(
        "additionalAdvertisedURLs.peerURLs member names must start with the Etcd resource name followed by a dash",
        named!(
            "has(self.spec.etcd.additionalAdvertisedURLs) && \
             has(self.spec.etcd.additionalAdvertisedURLs.peerURLs)",
            "self.spec.etcd.additionalAdvertisedURLs.peerURLs.members",
            "name"
        ),
    ),
    rule(
        "additionalAdvertisedURLs.peerURLs member name index must be less than replicas",
        numbered!(
            "has(self.spec.etcd.additionalAdvertisedURLs) && \
             has(self.spec.etcd.additionalAdvertisedURLs.peerURLs)",
            "self.spec.etcd.additionalAdvertisedURLs.peerURLs.members",
            "name"
        ),
    ),
    rule(
        "additionalAdvertisedURLs.clientURLs member names must start with the Etcd resource name followed by a dash",
        named!(
            "has(self.spec.etcd.additionalAdvertisedURLs) && \
             has(self.spec.etcd.additionalAdvertisedURLs.clientURLs)",
            "self.spec.etcd.additionalAdvertisedURLs.clientURLs.members",
            "name"
        ),
    ),
    rule(
        "additionalAdvertisedURLs.clientURLs member name index must be less than replicas",
        numbered!(
            "has(self.spec.etcd.additionalAdvertisedURLs) && \
             has(self.spec.etcd.additionalAdvertisedURLs.clientURLs)",
            "self.spec.etcd.additionalAdvertisedURLs.clientURLs.members",
            "name"
        ),
    ),
    rule(
        "etcd.spec.etcd.bootstrapWithExistingCluster.members cannot be modified while the bootstrap is in progress",
        joined!("members"),
    ),
    rule(
        "etcd.spec.etcd.bootstrapWithExistingCluster.clientEndpoints cannot be modified while the bootstrap is in progress",
        joined!("clientEndpoints"),
    ),
    rule(
        "bootstrapWithExistingCluster.members[*].name must be unique",
        "!has(self.spec.etcd.bootstrapWithExistingCluster) || \
         self.spec.etcd.bootstrapWithExistingCluster.members.all(m, \
         self.spec.etcd.bootstrapWithExistingCluster.members.exists_one(other, \
         other.name == m.name))",
    ),
    rule(
        "bootstrapWithExistingCluster.members[*].name must not collide with a target member (must not start with the target Etcd's member-name prefix)",
        concat!(
            "!has(self.spec.etcd.bootstrapWithExistingCluster) || \
             !self.spec.etcd.bootstrapWithExistingCluster.members.exists(m, m.name.startsWith(",
            own!(),
            "))"
        ),
    ),
    rule(
        "Cannot scale out while a scale-in or bootstrap members removal is in progress.",
        concat!(
            "oldSelf.spec.replicas == 0 || self.spec.replicas <= oldSelf.spec.replicas || ",
            no_scaling!("'ScalingIn', 'BootstrapMembersRemoval'")
        ),
    ),
    rule(
        "Cannot scale in while a scale-out or bootstrap members removal operation is in progress.",
        concat!(
            "self.spec.replicas == 0 || self.spec.replicas >= oldSelf.spec.replicas || ",
            no_scaling!("'ScalingOut', 'BootstrapMembersRemoval'")
        ),
    ),
    rule(
        "Cannot scale to 0 replicas while a scale-in or bootstrap members removal is in progress.",
        concat!(
            "self.spec.replicas > 0 || oldSelf.spec.replicas == 0 || ",
            no_scaling!("'ScalingIn', 'BootstrapMembersRemoval'")
        ),
    ),
    rule(
        "Cannot remove bootstrap members while scale-in or scale-out is in progress.",
        concat!(
            "!has(self.spec.etcd.bootstrapWithExistingCluster) || \
             !has(oldSelf.spec.etcd.bootstrapWithExistingCluster) || \
             self.spec.etcd.bootstrapWithExistingCluster.members == \
             oldSelf.spec.etcd.bootstrapWithExistingCluster.members || ",
            no_scaling!("'ScalingIn', 'ScalingOut'")
        ),
    ),
    rule(
        "Cannot unset bootstrapWithExistingCluster while scale-in or scale-out is in progress.",
        concat!(
            "has(self.spec.etcd.bootstrapWithExistingCluster) || \
             !has(oldSelf.spec.etcd.bootstrapWithExistingCluster) || ",
            no_scaling!("'ScalingIn', 'ScalingOut'")
        ),
    ),
];
