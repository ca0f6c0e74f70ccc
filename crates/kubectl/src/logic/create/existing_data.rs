//! The PVCs that an earlier Etcd of the same name has left, and on which the new members will start.
//!
//! Only the operator can read the version of their data. A manifest without a version keeps that version, so `create`
//! states none unless the user requests one.

use druid_operator_core::etcds::volume_check::may_have_data;
use druid_upgrade::etcd::version::Minor;
use druid_util::lines::Lines;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube_core::ResourceExt as _;

use super::CreateOptions;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExistingData {
    pvcs: Vec<String>,
}

impl ExistingData {
    /// Returns `None` if no PVC of the new members may have data. `pvcs` are those of the namespace.
    pub fn find(options: &CreateOptions, pvcs: &[PersistentVolumeClaim]) -> Option<Self> {
        // The volume claim template and the StatefulSet both have the Etcd's name.
        let name = &options.name;
        let member_pvcs: Vec<_> = (0..options.replicas)
            .map(|ordinal| format!("{name}-{name}-{ordinal}"))
            .collect();

        let pvcs: Vec<_> = pvcs
            .iter()
            .filter(|pvc| may_have_data(pvc))
            .map(PersistentVolumeClaim::name_any)
            .filter(|pvc| member_pvcs.contains(pvc))
            .collect();
        if pvcs.is_empty() {
            return None;
        }
        Some(Self { pvcs })
    }

    /// Describes what happens to the data, with the version that the user has requested.
    pub fn notice(&self, requested: Option<Minor>) -> Lines {
        let mut lines = Lines::default();
        lines.add(format_args!(
            "The members start with the data on the existing PVCs: {}.",
            self.pvcs.join(", ")
        ));
        match requested {
            Some(version) => lines.add(format_args!(
                "If that data is of another minor version, the operator then upgrades or rolls back to etcd {version}."
            )),
            None => lines.add(format_args!(
                "spec.upgrade.version is not set, so they keep the minor version of that data, unless the operator's \
                 configuration selects one."
            )),
        }
        lines.add("TLS, authentication and backup encryption follow this command, not that data. Without TLS before, use --no-tls.");
        lines
    }
}
