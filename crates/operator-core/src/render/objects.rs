//! All objects of an Etcd, in creation order.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{ConfigMap, Service, ServiceAccount};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::rbac::v1::{Role, RoleBinding};

use super::access::{role, role_binding, service_account};
use super::config_map::config_map;
use super::disruption_budget::disruption_budget;
use super::inputs::RenderInputs;
use super::lease::{member_leases, snapshot_leases};
use super::ownership::detach;
use super::problem::SpecErrors;
use super::service::{client_service, peer_service};
use super::spec::Spec;
use super::stateful_set::stateful_set;

#[derive(Clone, Debug, PartialEq)]
pub struct Objects {
    /// `None` if runtime components are disabled.
    pub runtime: Option<Runtime>,
    pub config_map: ConfigMap,
    pub stateful_set: Result<StatefulSet, SpecErrors>,
}

/// The objects that the pods depend on.
#[derive(Clone, Debug, PartialEq)]
pub struct Runtime {
    pub service_account: ServiceAccount,
    pub role: Role,
    pub role_binding: RoleBinding,
    pub member_leases: Vec<Lease>,
    /// Empty without a backup store.
    pub snapshot_leases: Vec<Lease>,
    /// `None` for externally managed members.
    pub services: Option<Services>,
}

/// The objects that select the pods.
#[derive(Clone, Debug, PartialEq)]
pub struct Services {
    pub disruption_budget: PodDisruptionBudget,
    pub client_service: Service,
    pub peer_service: Service,
}

impl Objects {
    /// Protects all objects from the garbage collector; see [`detach`].
    pub fn detach(&mut self) {
        let mut all = vec![&mut self.config_map.metadata];
        all.extend(self.stateful_set.iter_mut().map(|it| &mut it.metadata));
        if let Some(it) = &mut self.runtime {
            all.extend([
                &mut it.service_account.metadata,
                &mut it.role.metadata,
                &mut it.role_binding.metadata,
            ]);
            all.extend(
                it.member_leases
                    .iter_mut()
                    .chain(&mut it.snapshot_leases)
                    .map(|it| &mut it.metadata),
            );
            if let Some(it) = &mut it.services {
                all.extend([
                    &mut it.disruption_budget.metadata,
                    &mut it.client_service.metadata,
                    &mut it.peer_service.metadata,
                ]);
            }
        }
        all.into_iter().for_each(detach);
    }
}

pub fn objects(spec: &Spec, inputs: &RenderInputs<'_>) -> Objects {
    let runtime = || Runtime {
        service_account: service_account(spec, inputs.settings),
        role: role(spec),
        role_binding: role_binding(spec),
        member_leases: member_leases(spec),
        snapshot_leases: snapshot_leases(spec),
        services: spec.has_pods().then(|| Services {
            disruption_budget: disruption_budget(spec),
            client_service: client_service(spec),
            peer_service: peer_service(spec),
        }),
    };
    Objects {
        runtime: spec.runtime_components.then(runtime),
        config_map: config_map(spec, inputs.release),
        stateful_set: stateful_set(spec, inputs),
    }
}
