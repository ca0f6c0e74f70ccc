//! Creates the objects that an Etcd owns, and corrects their drift from the rendered state.
//!
//! An object with another owner is not changed.

use druid_operator_core::render::{
    Difference, HostPaths, Identity, NetworkPolicies, Objects, applicable, before_apply,
    check_ownership, stored,
};
use druid_operator_core::status::operation::{Code, Component, Failure};
use futures_util::future::join_all;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{ConfigMap, Service, ServiceAccount, Volume};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::rbac::v1::{Role, RoleBinding};
use kube::api::{ApiResource, DynamicObject, ObjectMeta};
use kube::{Resource, ResourceExt as _};
use serde::{Deserialize as _, Serialize};
use serde_json::Value;

use crate::etcds::apis::{Apis, MANAGER};
use crate::etcds::error::Outdated;
use crate::etcds::observe::view::EtcdView;
use crate::host_path_owner::reserve;

#[derive(Clone, Debug)]
pub(crate) struct Child {
    pub(crate) component: Component,
    pub(crate) kind: ApiResource,
    pub(crate) name: String,
    pub(crate) rendered: Value,
    /// Apply the object even if it does not differ, so that mutating webhooks run again.
    pub(crate) rewrite: bool,
}

pub(super) fn child<K>(component: Component, object: &K) -> Result<Child, serde_json::Error>
where
    K: Resource<DynamicType = ()> + Serialize,
{
    Ok(Child {
        component,
        kind: ApiResource::erase::<K>(&()),
        name: object.name_any(),
        rendered: serde_json::to_value(object)?,
        rewrite: false,
    })
}

/// Lists the rendered objects, with the StatefulSet last.
pub(crate) fn children(objects: &Objects) -> Result<Vec<Child>, serde_json::Error> {
    let mut all = Vec::new();
    if let Some(runtime) = &objects.runtime {
        all.push(child(Component::ServiceAccount, &runtime.service_account)?);
        all.push(child(Component::Role, &runtime.role)?);
        all.push(child(Component::RoleBinding, &runtime.role_binding)?);
        for lease in &runtime.member_leases {
            all.push(child(Component::MemberLease, lease)?);
        }
        for lease in &runtime.snapshot_leases {
            all.push(child(Component::SnapshotLease, lease)?);
        }
    }
    if let Some(services) = objects.runtime.as_ref().and_then(|it| it.services.as_ref()) {
        all.push(child(
            Component::PodDisruptionBudget,
            &services.disruption_budget,
        )?);
        all.push(child(Component::ClientService, &services.client_service)?);
        all.push(child(Component::PeerService, &services.peer_service)?);
    }
    all.push(child(Component::ConfigMap, &objects.config_map)?);
    if let Ok(set) = &objects.stateful_set {
        all.push(child(Component::StatefulSet, set)?);
    }
    Ok(all)
}

/// Returns the kinds of objects that an Etcd owns.
pub(crate) fn kinds(policies: &NetworkPolicies) -> Vec<ApiResource> {
    let mut kinds = vec![
        ApiResource::erase::<StatefulSet>(&()),
        ApiResource::erase::<ConfigMap>(&()),
        ApiResource::erase::<Service>(&()),
        ApiResource::erase::<PodDisruptionBudget>(&()),
        ApiResource::erase::<Lease>(&()),
        ApiResource::erase::<RoleBinding>(&()),
        ApiResource::erase::<Role>(&()),
        ApiResource::erase::<ServiceAccount>(&()),
    ];
    if *policies != NetworkPolicies::Unmanaged {
        kinds.push(ApiResource::erase::<NetworkPolicy>(&()));
    }
    kinds
}

/// Returns the stage in which a component is applied. A binding requires its Role, and pods require everything that
/// they read at startup or that protects them. Objects that only running pods use come last.
fn stage(component: Component) -> u8 {
    match component {
        Component::MemberLease | Component::SnapshotLease | Component::PodDisruptionBudget => 3,
        Component::StatefulSet => STATEFUL_SET_STAGE,
        Component::RoleBinding => 1,
        Component::ServiceAccount
        | Component::Role
        | Component::ClientService
        | Component::PeerService
        | Component::NetworkPolicy
        | Component::ConfigMap => 0,
    }
}

const STATEFUL_SET_STAGE: u8 = 2;
/// The same concurrency as an observation. Each concurrent request opens a connection, which then stays open.
const CONCURRENT_REQUESTS: usize = 3;

/// The owning Etcd, and its StatefulSet as this reconcile observed it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Owner<'a> {
    pub(crate) etcd: &'a Identity,
    pub(crate) set: Option<&'a StatefulSet>,
    pub(crate) host_paths: &'a HostPaths,
}

pub(crate) fn owner<'a>(view: &'a EtcdView<'_>) -> Owner<'a> {
    Owner {
        etcd: &view.spec().identity,
        set: view.stateful_set(),
        host_paths: &view.desired.host_paths,
    }
}

/// Applies all objects in stages, and stops after a stage that fails. Returns the failures.
pub(crate) async fn sync(
    apis: &Apis,
    owner: Owner<'_>,
    all: &[Child],
) -> Result<Vec<Failure>, Outdated> {
    staged(all, 3, |it| sync_one(apis, owner, it)).await
}

/// Creates only the StatefulSet and its prerequisites, with as few requests as possible, so that pods start sooner when
/// many Etcds are created at once. Returns the failures.
pub(crate) async fn bootstrap(
    apis: &Apis,
    owner: Owner<'_>,
    all: &[Child],
) -> Result<Vec<Failure>, Outdated> {
    staged(all, STATEFUL_SET_STAGE, |it| create_one(apis, owner, it)).await
}

/// Applies a new etcd version to the StatefulSet and then to the ConfigMap. Returns the failures.
///
/// The StatefulSet determines the version, so the next reconcile completes an interrupted change. In between, each
/// version accepts the other's configuration.
pub(crate) async fn sync_version(
    apis: &Apis,
    owner: Owner<'_>,
    all: &[Child],
) -> Result<Vec<Failure>, Outdated> {
    let mut failures = Vec::new();
    for component in [Component::StatefulSet, Component::ConfigMap] {
        for child in all.iter().filter(|child| child.component == component) {
            failures.extend(sync_one(apis, owner, child).await?);
        }
    }
    Ok(failures)
}

async fn staged<'a, F>(
    all: &'a [Child],
    last: u8,
    each: impl Fn(&'a Child) -> F,
) -> Result<Vec<Failure>, Outdated>
where
    F: Future<Output = Result<Option<Failure>, Outdated>>,
{
    let mut failures = Vec::new();
    for number in 0..=last {
        let these = all.iter().filter(|it| stage(it.component) == number);
        let these: Vec<_> = these.collect();
        for some in these.chunks(CONCURRENT_REQUESTS) {
            for result in join_all(some.iter().copied().map(&each)).await {
                failures.extend(result?);
            }
        }
        if !failures.is_empty() {
            break;
        }
    }
    Ok(failures)
}

/// Creates an object without reading it first. Falls back to [`sync_one`] if that fails, as it does if the object
/// exists.
async fn create_one(
    apis: &Apis,
    owner: Owner<'_>,
    child: &Child,
) -> Result<Option<Failure>, Outdated> {
    if let Err(failure) = reserve_host_paths(apis, owner, child).await {
        return Ok(Some(failure));
    }

    let (kind, name, rendered) = (&child.kind, &child.name, child.rendered.clone());
    let applied = apis.apply(&owner.etcd.namespace, kind, name, rendered, None);
    match applied.await {
        Ok(()) => Ok(None),
        Err(_) => sync_one(apis, owner, child).await,
    }
}

/// Reads an object, and applies it if it has drifted or must be rewritten.
pub(crate) async fn sync_one(
    apis: &Apis,
    owner: Owner<'_>,
    child: &Child,
) -> Result<Option<Failure>, Outdated> {
    if let Err(failure) = reserve_host_paths(apis, owner, child).await {
        return Ok(Some(failure));
    }

    let (namespace, kind, name) = (&owner.etcd.namespace, &child.kind, &child.name);
    let failed = |cause| Ok(Some(child.failure(namespace, Code::Sync, cause)));
    let existing = match apis.child(namespace, kind, name).await {
        Ok(existing) => existing,
        Err(error) => return Ok(Some(child.failure(namespace, Code::Get, error.to_string()))),
    };
    let (mut first, mut rendered) = (None, child.rendered.clone());
    if let Some(existing) = &existing {
        if let Err(foreign) = check_ownership(&existing.metadata, owner.etcd) {
            return failed(foreign.to_string());
        }
        if existing.metadata.deletion_timestamp.is_some() {
            return failed("it is being deleted".to_owned());
        }
        match drift(rendered, existing) {
            Ok(Drift { differences, .. }) if differences.is_empty() && !child.rewrite => {
                return Ok(None);
            }
            Ok(Drift {
                differences,
                applied,
                ..
            }) if differences.is_empty() => rendered = applied,
            Ok(Drift {
                existing,
                applied,
                differences: drift,
            }) => {
                first = before_apply(&applied, &existing, &drift);
                rendered = applied;
                let what: Vec<_> = drift.iter().take(5).map(|it| it.path.as_str()).collect();
                let (kind, fields) = (&kind.kind, what.join(" "));
                tracing::info!(namespace, name, kind, fields, "updating the object");
            }
            Err(error) => return failed(error.to_string()),
        }
    }
    let existing = existing.map(|it| it.metadata);
    let is_set = child.component == Component::StatefulSet;
    if is_set {
        let version = |it: &ObjectMeta| (it.uid.clone(), it.generation);
        if existing.as_ref().map(version) != owner.set.map(|it| version(&it.metadata)) {
            return Err(Outdated);
        }
    }
    // A task can raise the budget at any time.
    let is_conditional = is_set || child.component == Component::PodDisruptionBudget;
    if is_conditional && let Some(existing) = &existing {
        rendered["metadata"]["resourceVersion"] = existing.resource_version.clone().into();
    }
    if let Some(patch) = first
        && let Err(error) = apis.change(namespace, kind, name, &patch).await
    {
        return failed(error.to_string());
    }
    let uid = existing.and_then(|it| it.uid);
    let applied = apis.apply(namespace, kind, name, rendered, uid.as_deref());
    match applied.await {
        Ok(()) => Ok(None),
        Err(error) if is_conditional && error.is_conflict() => Err(Outdated),
        Err(error) => failed(error.to_string()),
    }
}

/// Precedes every write of an object, so that no pod template gets the host path of another namespace.
async fn reserve_host_paths(apis: &Apis, owner: Owner<'_>, child: &Child) -> Result<(), Failure> {
    let Some(volumes) = child.rendered.pointer("/spec/template/spec/volumes") else {
        return Ok(());
    };
    let namespace = &owner.etcd.namespace;
    let failure = |cause: String| child.failure(namespace, Code::Sync, cause);

    let volumes =
        Vec::<Volume>::deserialize(volumes).map_err(|error| failure(error.to_string()))?;
    let reserved = reserve(&apis.client, owner.host_paths, namespace, &volumes);
    reserved.await.map_err(|error| failure(error.to_string()))
}

impl Child {
    fn failure(&self, namespace: &str, code: fn(Component) -> Code, cause: String) -> Failure {
        let (kind, name) = (&self.kind.kind, &self.name);
        tracing::warn!(namespace, name, kind, cause, "failed to sync an object");
        Failure {
            code: code(self.component),
            message: format!("{kind} {namespace}/{name}"),
            cause,
        }
    }
}

/// The differences between an existing object and its rendered state.
struct Drift {
    existing: Value,
    /// The object to apply.
    applied: Value,
    differences: Vec<Difference>,
}

fn drift(rendered: Value, existing: &DynamicObject) -> Result<Drift, serde_json::Error> {
    let existing = serde_json::to_value(existing)?;
    let applied = applicable(rendered, &existing);
    let differences = stored::drift(&applied, &existing, MANAGER)?;
    Ok(Drift {
        existing,
        applied,
        differences,
    })
}

#[cfg(test)]
mod tests {
    use std::sync::LazyLock;

    use druid_operator_core::images::ImageVector;
    use druid_operator_core::render::{
        HostPaths, Release, RenderInputs, Settings, Spec, objects, owner_labels,
    };
    use kube::Client;
    use kube::api::{Api, Patch, PatchParams};
    use serde_json::json;

    use super::*;
    use crate::object_key::ObjectKey;
    use test_support::cluster::Cluster;
    use test_support::kube_api;

    const SPACE: &str = "services-healed";

    fn service(name: &str, headless: bool) -> Child {
        let mut object: Service = serde_json::from_value(json!({
            "metadata": { "name": name, "namespace": SPACE, "labels": owner_labels("main") },
            "spec": {
                "type": "ClusterIP", "sessionAffinity": "None",
                "selector": { "app": "etcd", "part-of": "main" },
                "ports": [
                    { "name": "client", "port": 2379, "protocol": "TCP", "targetPort": 2379 },
                    { "name": "server", "port": 2380, "protocol": "TCP", "targetPort": 2380 },
                ],
            },
        }))
        .unwrap();
        if let Some(spec) = object.spec.as_mut().filter(|_| headless) {
            spec.cluster_ip = Some("None".to_owned());
        }
        child(Component::ClientService, &object).unwrap()
    }

    async fn read(client: &Client, name: &str) -> Value {
        let api = Api::<Service>::namespaced(client.clone(), SPACE);
        serde_json::to_value(api.get(name).await.unwrap()).unwrap()
    }

    async fn edit(client: &Client, name: &str, patch: &Patch<Value>) {
        let api = Api::<Service>::namespaced(client.clone(), SPACE);
        let params = PatchParams {
            field_manager: Some("somebody".to_owned()),
            ..PatchParams::default()
        };
        api.patch(name, &params, patch).await.unwrap();
    }

    fn identity(namespace: &str, name: &str) -> Identity {
        Identity {
            name: name.to_owned(),
            namespace: namespace.to_owned(),
            uid: "uid-of-the-etcd".to_owned(),
        }
    }

    /// Creates these namespaces in a real API server, and returns a client.
    async fn client_with(namespaces: &[&str]) -> Client {
        // Another test may have installed the provider already.
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let cluster = tokio::task::spawn_blocking(Cluster::shared).await.unwrap();
        for namespace in namespaces {
            cluster.kubectl(&["create", "namespace", namespace]);
        }
        kube_api::client(&cluster).await
    }

    fn without_set(etcd: &Identity) -> Owner<'_> {
        static HOST_PATHS: LazyLock<HostPaths> = LazyLock::new(HostPaths::default);
        Owner {
            etcd,
            set: None,
            host_paths: &HOST_PATHS,
        }
    }

    /// Returns all objects of an Etcd.
    fn all_of(etcd: &Identity) -> Vec<Child> {
        let etcd = serde_json::from_value(json!({
            "metadata": { "name": etcd.name, "namespace": etcd.namespace, "uid": etcd.uid },
            "spec": { "replicas": 1, "labels": {}, "etcd": {}, "backup": {
                "store": { "provider": "Local", "container": "bucket", "prefix": "p" },
            } },
        }));
        let spec = Spec::parse(&etcd.unwrap()).unwrap();
        let images = ImageVector::default().images(Release::Base).unwrap();
        let inputs = RenderInputs {
            release: Release::Base,
            images: &images,
            live_images: &images,
            settings: &Settings::default(),
            host_paths: &HostPaths::default(),
        };
        children(&objects(&spec, &inputs)).unwrap()
    }

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "tools: an API server"]
    async fn a_foreign_object_of_any_kind_is_left_unchanged() {
        let client = client_with(&["foreign", "free"]).await;
        let apis = Apis::new(client.clone(), "test", None);
        let etcd = identity("foreign", "default");
        let all = all_of(&etcd);
        assert_eq!(
            all.len(),
            Component::ALL.len(),
            "two Leases of snapshots, and no NetworkPolicy"
        );
        for child in &all {
            let api = Api::<DynamicObject>::namespaced_with(client.clone(), "foreign", &child.kind);
            let mut theirs: DynamicObject = serde_json::from_value(child.rendered.clone()).unwrap();
            (theirs.metadata.labels, theirs.metadata.owner_references) = (None, None);
            let theirs = api.create(&<_>::default(), &theirs).await.unwrap();
            for applied in [
                create_one(&apis, without_set(&etcd), child).await,
                sync_one(&apis, without_set(&etcd), child).await,
            ] {
                let failed = applied.unwrap().unwrap();
                assert_eq!(failed.code, Code::Sync(child.component));
                assert!(
                    failed.cause.starts_with("it was not created for this Etcd"),
                    "{failed:?}"
                );
            }
            assert_eq!(api.get(&child.name).await.unwrap(), theirs);
        }
        // In an empty namespace all objects are created, and then count as owned.
        let etcd = identity("free", "default");
        let all = all_of(&etcd);
        for _ in 0..2 {
            assert!(
                bootstrap(&apis, without_set(&etcd), &all)
                    .await
                    .unwrap()
                    .is_empty()
            );
            assert!(
                sync(&apis, without_set(&etcd), &all)
                    .await
                    .unwrap()
                    .is_empty()
            );
        }
        // `managedFields` are held in memory only during the comparison.
        let key = ObjectKey {
            namespace: etcd.namespace,
            name: etcd.name,
        };
        let set = apis.stateful_set(&key).await.unwrap().unwrap();
        let lease = &apis.leases(&key).await.unwrap()[0];
        assert!(set.managed_fields().is_empty() && lease.managed_fields().is_empty());
    }

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "tools: an API server"]
    async fn a_stateful_set_write_requires_a_current_observation() {
        let client = client_with(&["late"]).await;
        let apis = Apis::new(client.clone(), "test", None);
        let etcd = identity("late", "main");
        let child = all_of(&etcd).pop().unwrap();
        let write = async |replicas: u8, set: Option<&StatefulSet>| {
            let mut child = child.clone();
            child.rendered["spec"]["replicas"] = json!(replicas);
            let written = sync_one(
                &apis,
                Owner {
                    set,
                    ..without_set(&etcd)
                },
                &child,
            )
            .await;
            written.map(|failed| assert!(failed.is_none(), "{failed:?}"))
        };
        let api = Api::<StatefulSet>::namespaced(client, "late");
        write(1, None).await.unwrap();
        let first = api.get("main").await.unwrap();
        assert_eq!(write(3, None).await, Err(Outdated));

        // A status update does not invalidate the observation.
        let status = Patch::Merge(json!({ "status": { "replicas": 1 } }));
        let params = PatchParams::default();
        api.patch_status("main", &params, &status).await.unwrap();
        write(3, Some(&first)).await.unwrap();
        let second = api.get("main").await.unwrap();
        assert_eq!(write(5, Some(&first)).await, Err(Outdated));
        assert_eq!(api.get("main").await.unwrap(), second);

        api.delete("main", &<_>::default()).await.unwrap();
        assert_eq!(write(5, Some(&second)).await, Err(Outdated));
        assert_eq!(api.get_opt("main").await.unwrap(), None);
    }

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "tools: an API server"]
    async fn drift_in_service_ports_and_selector_is_corrected() {
        let client = client_with(&[SPACE]).await;
        let apis = Apis::new(client.clone(), "test", None);
        let etcd = identity(SPACE, "main");
        for (name, headless) in [("main-client", false), ("main-peer", true)] {
            let wanted = service(name, headless);
            let heal = async || sync_one(&apis, without_set(&etcd), &wanted).await.unwrap();
            assert_eq!(heal().await.map(|it| it.cause), None);
            let first = read(&client, name).await;
            let ports = |list: Value| Patch::Merge(json!({ "spec": { "ports": list } }));
            let port = |name: &str, port: u16| json!({ "name": name, "port": port });
            for (what, patch) in [
                (
                    "a number",
                    ports(json!([port("client", 2399), port("server", 2380)])),
                ),
                (
                    "a name",
                    ports(json!([port("clients", 2379), port("server", 2380)])),
                ),
                (
                    "numbers exchanged",
                    ports(json!([port("client", 2380), port("server", 2379)])),
                ),
                ("one gone", ports(json!([port("server", 2380)]))),
                (
                    "one before",
                    ports(json!([
                        port("other", 1),
                        port("client", 2379),
                        port("server", 2380),
                    ])),
                ),
                (
                    "a label more",
                    Patch::Merge(json!({ "spec": { "selector": { "empty": "it" } } })),
                ),
                (
                    "all at once",
                    Patch::Merge(json!({ "spec": {
                        "selector": { "empty": "it", "app": "other", "part-of": null },
                        "ports": [port("server", 2379), port("x", 2380)],
                        "sessionAffinity": "ClientIP",
                    } })),
                ),
            ] {
                edit(&client, name, &patch).await;
                assert_eq!(heal().await.map(|it| it.cause), None, "{what}");
                let healed = read(&client, name).await;
                for field in [
                    "ports",
                    "selector",
                    "clusterIP",
                    "clusterIPs",
                    "sessionAffinity",
                ] {
                    let (is, was) = (&healed["spec"][field], &first["spec"][field]);
                    assert_eq!(is, was, "{what}: {field} of {name}");
                }
                // The next reconcile writes nothing.
                assert_eq!(heal().await.map(|it| it.cause), None, "{what}");
                let still = read(&client, name).await;
                let version = |it: &Value| it["metadata"]["resourceVersion"].clone();
                assert_eq!(version(&still), version(&healed), "{what}");
            }
        }
    }
}
