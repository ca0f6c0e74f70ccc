//! CEL validation rules at the root of an Etcd, where they can read its metadata and status.

use crate::schema::{Rule, rule};

/// The common prefix of the Etcd's member names.
macro_rules! member_prefix {
    () => {
        "(has(self.spec.memberNamePrefix) ? self.spec.memberNamePrefix + '-' : '') + \
         self.metadata.name + '-'"
    };
}

/// If `$is_set`, the field `$name` of every entry in `$list` starts with the member prefix.
macro_rules! names_have_prefix {
    ($is_set:literal, $list:literal, $name:literal) => {
        concat!(
            "!(",
            $is_set,
            ") || ",
            $list,
            ".all(m, m.",
            $name,
            ".startsWith(",
            member_prefix!(),
            "))"
        )
    };
}

/// If `$is_set`, the field `$name` of every entry in `$list` ends with an ordinal below `spec.replicas`.
macro_rules! ordinals_in_range {
    ($is_set:literal, $list:literal, $name:literal) => {
        concat!(
            "!(",
            $is_set,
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

/// No scale operation with one of these reasons is in progress.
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

/// `$field` of `bootstrapWithExistingCluster` does not change while the members are joining.
macro_rules! immutable_while_joining {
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

/// `$check` holds for `bootstrapWithExistingCluster`, unless the field `$tls` or managed certificates enable TLS.
macro_rules! source_without_tls {
    ($tls:literal, $check:literal) => {
        concat!(
            "!has(self.spec.etcd.bootstrapWithExistingCluster) || has(self.spec.etcd.",
            $tls,
            ") || (has(self.spec.tls) && has(self.spec.tls.managed) && self.spec.tls.managed) || \
             self.spec.etcd.bootstrapWithExistingCluster.",
            $check
        )
    };
}

pub(crate) const ROOT_RULES: [Rule; 17] = [
    rule(
        "additionalAdvertisePeerURLs member names must start with the Etcd resource name followed by a dash",
        names_have_prefix!(
            "has(self.spec.etcd.additionalAdvertisePeerURLs)",
            "self.spec.etcd.additionalAdvertisePeerURLs",
            "memberName"
        ),
    ),
    rule(
        "additionalAdvertisePeerURLs member name index must be less than replicas",
        ordinals_in_range!(
            "has(self.spec.etcd.additionalAdvertisePeerURLs)",
            "self.spec.etcd.additionalAdvertisePeerURLs",
            "memberName"
        ),
    ),
    rule(
        "additionalAdvertisedURLs.peerURLs member names must start with the Etcd resource name followed by a dash",
        names_have_prefix!(
            "has(self.spec.etcd.additionalAdvertisedURLs) && \
             has(self.spec.etcd.additionalAdvertisedURLs.peerURLs)",
            "self.spec.etcd.additionalAdvertisedURLs.peerURLs.members",
            "name"
        ),
    ),
    rule(
        "additionalAdvertisedURLs.peerURLs member name index must be less than replicas",
        ordinals_in_range!(
            "has(self.spec.etcd.additionalAdvertisedURLs) && \
             has(self.spec.etcd.additionalAdvertisedURLs.peerURLs)",
            "self.spec.etcd.additionalAdvertisedURLs.peerURLs.members",
            "name"
        ),
    ),
    rule(
        "additionalAdvertisedURLs.clientURLs member names must start with the Etcd resource name followed by a dash",
        names_have_prefix!(
            "has(self.spec.etcd.additionalAdvertisedURLs) && \
             has(self.spec.etcd.additionalAdvertisedURLs.clientURLs)",
            "self.spec.etcd.additionalAdvertisedURLs.clientURLs.members",
            "name"
        ),
    ),
    rule(
        "additionalAdvertisedURLs.clientURLs member name index must be less than replicas",
        ordinals_in_range!(
            "has(self.spec.etcd.additionalAdvertisedURLs) && \
             has(self.spec.etcd.additionalAdvertisedURLs.clientURLs)",
            "self.spec.etcd.additionalAdvertisedURLs.clientURLs.members",
            "name"
        ),
    ),
    rule(
        "etcd.spec.etcd.bootstrapWithExistingCluster.members cannot be modified while the bootstrap is in progress",
        immutable_while_joining!("members"),
    ),
    rule(
        "etcd.spec.etcd.bootstrapWithExistingCluster.clientEndpoints cannot be modified while the bootstrap is in progress",
        immutable_while_joining!("clientEndpoints"),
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
            member_prefix!(),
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
    // etcd-druid has these two rules on `spec.etcd`, where they cannot read `spec.tls`.
    rule(
        "when peerUrlTls is not enabled, all bootstrapWithExistingCluster member peer URLs must use http://",
        source_without_tls!(
            "peerUrlTls",
            "members.all(m, m.peerUrls.all(u, u.startsWith('http://')))"
        ),
    )
    .reported_for(".spec.etcd"),
    rule(
        "when clientUrlTls is not enabled, all bootstrapWithExistingCluster clientEndpoints must use http://",
        source_without_tls!(
            "clientUrlTls",
            "clientEndpoints.all(u, u.startsWith('http://'))"
        ),
    )
    .reported_for(".spec.etcd"),
];
