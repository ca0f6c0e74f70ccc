//! Reaches members whose pods the operator does not see: those of a source cluster, and externally managed ones.

use druid_etcd::{Client, Login, TlsConfig};
use druid_operator_core::etcds::departed::departed_members;
use druid_operator_core::render::Spec;
use druid_upgrade::etcd::cluster::{Answer, Observation, Process};
use druid_upgrade::etcd::member::MemberName;
use k8s_openapi::api::coordination::v1::Lease;
use kube::ResourceExt as _;

use crate::etcds::Context;
use crate::etcds::members::clients::{MemberClients, NoClient, client_tls, login};
use crate::relay::MemberClient;

pub(super) struct ClientsByUrl {
    pub(super) clients: MemberClients,
    /// The members for which no client can be created, with the reason.
    pub(super) unusable: Vec<(MemberName, Answer)>,
}

/// Creates a client for each member and its URL, with the certificates and passwords of the Etcd's own sidecars.
pub(super) async fn clients_by_url(
    context: &Context,
    spec: &Spec,
    members: Vec<(MemberName, String)>,
) -> ClientsByUrl {
    let tls = client_tls(&context.apis, spec).await;
    let login = login(&context.apis, spec).await;

    let mut clients = Vec::new();
    let mut unusable = Vec::new();
    for (name, url) in members {
        match tls
            .as_ref()
            .map(|tls| client_for(&url, tls.as_ref(), login.as_ref()))
        {
            Ok(Ok(client)) => clients.push((name, client)),
            Ok(Err(error)) => unusable.push((name, Answer::Silent(error.to_string()))),
            Err(error) => unusable.push((name, Answer::Silent(error.to_string()))),
        }
    }
    ClientsByUrl { clients, unusable }
}

fn client_for(
    url: &str,
    tls: Option<&TlsConfig>,
    login: Option<&Login>,
) -> Result<MemberClient, NoClient> {
    Ok(Client::new(url.parse()?, tls)?.with_login(login).into())
}

/// Returns the client URL of each externally managed member, including those whose addresses have left the spec.
pub(super) fn external_members(spec: &Spec, leases: &[Lease]) -> Vec<(MemberName, String)> {
    let has_tls = spec.pods.iter().any(|pods| pods.client_tls.is_some());
    let scheme = if has_tls { "https" } else { "http" };
    let with_url = |member: String| {
        let address = spec.address_of(&member)?;
        let url = format!("{scheme}://{address}:{}", spec.ports.client);
        Some((MemberName(member), url))
    };

    let departed = departed_members(spec, leases);
    let departed = departed.iter().map(|lease| lease.name_any());
    spec.members()
        .chain(departed)
        .filter_map(with_url)
        .collect()
}

/// Without its pod, a member counts as running, and only its response shows its health.
pub(super) fn assume_running(seen: &mut Observation, member: MemberName) {
    let process = Process::Running {
        incarnation: 0,
        member_template: seen.template.clone(),
    };
    seen.processes.insert(member, process);
}
