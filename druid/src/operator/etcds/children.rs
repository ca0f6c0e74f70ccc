//! The objects of an Etcd: made, and kept, what they are rendered to be.

use druid_core::operator::render::{
    Difference, Identity, Objects, applicable, before_apply, is_its_own, stored,
};
use druid_core::operator::status::operation::{Code, Component, Failure};
use futures_util::future::join_all;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{ConfigMap, Service, ServiceAccount};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::rbac::v1::{Role, RoleBinding};
use kube::api::{ApiResource, DynamicObject, ObjectMeta};
use kube::{Resource, ResourceExt as _};
use serde::Serialize;
use serde_json::Value;
use thiserror::Error;

use super::apis::{Apis, MANAGER};

#[derive(Clone, Debug)]
pub(super) struct Child {
    pub(super) component: Component,
    pub(super) kind: ApiResource,
    pub(super) name: String,
    pub(super) rendered: Value,
    /// Apply the object even if it does not differ, so that mutating webhooks run again.
    pub(super) rewrite: bool,
}

fn child<K>(component: Component, object: &K) -> Result<Child, serde_json::Error>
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

/// All of them, as they are rendered, the pods last.
pub(super) fn children(objects: &Objects) -> Result<Vec<Child>, serde_json::Error> {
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

/// The kinds that an Etcd has objects of.
pub(super) fn kinds() -> [(Component, ApiResource); 8] {
    [
        (
            Component::StatefulSet,
            ApiResource::erase::<StatefulSet>(&()),
        ),
        (Component::ConfigMap, ApiResource::erase::<ConfigMap>(&())),
        (Component::ClientService, ApiResource::erase::<Service>(&())),
        (
            Component::PodDisruptionBudget,
            ApiResource::erase::<PodDisruptionBudget>(&()),
        ),
        (Component::MemberLease, ApiResource::erase::<Lease>(&())),
        (
            Component::RoleBinding,
            ApiResource::erase::<RoleBinding>(&()),
        ),
        (Component::Role, ApiResource::erase::<Role>(&())),
        (
            Component::ServiceAccount,
            ApiResource::erase::<ServiceAccount>(&()),
        ),
    ]
}

/// What has to be there before an object: a binding wants its Role, and pods want all that they read
/// when they start. What is written or looked at while they run comes after them.
fn stage(component: Component) -> u8 {
    match component {
        Component::MemberLease | Component::SnapshotLease | Component::PodDisruptionBudget => 3,
        Component::StatefulSet => PODS,
        Component::RoleBinding => 1,
        Component::ServiceAccount
        | Component::Role
        | Component::ClientService
        | Component::PeerService
        | Component::ConfigMap => 0,
    }
}

/// The stage of the pods.
const PODS: u8 = 2;
/// So many requests at once, as in an observation. Each takes a connection to the API server, which then stays.
const AT_ONCE: usize = 3;

/// The Etcd whose objects they are, as a reconcile has seen it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Owner<'a> {
    pub(super) etcd: &'a Identity,
    pub(super) set: Option<&'a StatefulSet>,
}

/// The StatefulSet has changed since it was observed, and is not written. It says which release and how many members
/// there are: what an operator writes late, after another one has taken over, would take those back.
#[derive(Debug, Error, PartialEq, Eq)]
#[error("the StatefulSet has changed meanwhile")]
pub(super) struct Outdated;

/// Makes all of them what they are rendered to be, the pods only if what they need is there. Returns
/// what failed.
pub(super) async fn sync(
    apis: &Apis,
    owner: Owner<'_>,
    all: &[Child],
) -> Result<Vec<Failure>, Outdated> {
    staged(all, 3, |it| one(apis, owner, it)).await
}

/// Makes the pods of an Etcd that has none yet, and what they need, with as few requests as that takes:
/// the sooner they start when many Etcds are made at once. Nothing else is done. Returns what failed.
pub(super) async fn begin(
    apis: &Apis,
    owner: Owner<'_>,
    all: &[Child],
) -> Result<Vec<Failure>, Outdated> {
    staged(all, PODS, |it| new(apis, owner, it)).await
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
        for some in these.chunks(AT_ONCE) {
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

/// Makes one of them that is most probably not there. What is there is looked at first.
async fn new(apis: &Apis, owner: Owner<'_>, child: &Child) -> Result<Option<Failure>, Outdated> {
    let (kind, name, rendered) = (&child.kind, &child.name, child.rendered.clone());
    let applied = apis.apply(&owner.etcd.namespace, kind, name, rendered, None);
    match applied.await {
        Ok(()) => Ok(None),
        Err(_) => one(apis, owner, child).await,
    }
}

/// Makes one of them what it is rendered to be. No request if it is.
pub(super) async fn one(
    apis: &Apis,
    owner: Owner<'_>,
    child: &Child,
) -> Result<Option<Failure>, Outdated> {
    let (namespace, kind, name) = (&owner.etcd.namespace, &child.kind, &child.name);
    let failed = |cause| Ok(Some(child.failure(namespace, Code::Sync, cause)));
    let there = match apis.child(namespace, kind, name).await {
        Ok(there) => there,
        Err(error) => return Ok(Some(child.failure(namespace, Code::Get, error.to_string()))),
    };
    let (mut first, mut rendered) = (None, child.rendered.clone());
    if let Some(there) = &there {
        if let Err(foreign) = is_its_own(&there.metadata, owner.etcd) {
            return failed(foreign.to_string());
        }
        if there.metadata.deletion_timestamp.is_some() {
            return failed("it is being deleted".to_owned());
        }
        match drift(rendered, there) {
            Ok(Drift { differences, .. }) if differences.is_empty() && !child.rewrite => {
                return Ok(None);
            }
            Ok(Drift {
                differences,
                applied,
                ..
            }) if differences.is_empty() => rendered = applied,
            Ok(Drift {
                there,
                applied,
                differences: drift,
            }) => {
                first = before_apply(&applied, &there, &drift);
                rendered = applied;
                let what: Vec<_> = drift.iter().take(5).map(|it| it.path.as_str()).collect();
                let (kind, fields) = (&kind.kind, what.join(" "));
                tracing::info!(
                    namespace,
                    name,
                    kind,
                    fields,
                    "brought to what it should be"
                );
            }
            Err(error) => return failed(error.to_string()),
        }
    }
    let there = there.map(|it| it.metadata);
    let is_set = child.component == Component::StatefulSet;
    if is_set {
        let version = |it: &ObjectMeta| (it.uid.clone(), it.generation);
        if there.as_ref().map(version) != owner.set.map(|it| version(&it.metadata)) {
            return Err(Outdated);
        }
        if let Some(there) = &there {
            rendered["metadata"]["resourceVersion"] = there.resource_version.clone().into();
        }
    }
    if let Some(patch) = first
        && let Err(error) = apis.change(namespace, kind, name, &patch).await
    {
        return failed(error.to_string());
    }
    let uid = there.and_then(|it| it.uid);
    let applied = apis.apply(namespace, kind, name, rendered, uid.as_deref());
    match applied.await {
        Ok(()) => Ok(None),
        Err(error) if is_set && error.status() == Some(409) => Err(Outdated),
        Err(error) => failed(error.to_string()),
    }
}

impl Child {
    fn failure(&self, namespace: &str, code: fn(Component) -> Code, cause: String) -> Failure {
        let (kind, name) = (&self.kind.kind, &self.name);
        tracing::warn!(
            namespace,
            name,
            kind,
            cause,
            "an object is not as it should be"
        );
        Failure {
            code: code(self.component),
            message: format!("{kind} {namespace}/{name}"),
            cause,
        }
    }
}

/// How an object differs from what it is to be.
struct Drift {
    there: Value,
    /// What is to be applied.
    applied: Value,
    differences: Vec<Difference>,
}

fn drift(rendered: Value, there: &DynamicObject) -> Result<Drift, serde_json::Error> {
    let there = serde_json::to_value(there)?;
    let applied = applicable(rendered, &there);
    let differences = stored::drift(&applied, &there, MANAGER)?;
    Ok(Drift {
        there,
        applied,
        differences,
    })
}

#[cfg(test)]
mod tests {
    use druid_core::operator::images::ImageVector;
    use druid_core::operator::render::{
        HostPaths, Release, RenderInputs, Settings, Spec, objects, owner_labels,
    };
    use kube::Client;
    use kube::api::{Api, Patch, PatchParams};
    use serde_json::json;

    use super::*;
    use crate::operator::object_key::ObjectKey;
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

    /// A client of a real API server, in which these namespaces are made.
    async fn client_with(namespaces: &[&str]) -> Client {
        // Another test may have done so.
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let cluster = tokio::task::spawn_blocking(Cluster::shared).await.unwrap();
        for namespace in namespaces {
            cluster.kubectl(&["create", "namespace", namespace]);
        }
        kube_api::client(&cluster).await
    }

    fn without_set(etcd: &Identity) -> Owner<'_> {
        Owner { etcd, set: None }
    }

    /// All objects of an Etcd.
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
    async fn an_object_of_somebody_else_stays_as_it_is_whatever_its_kind() {
        let client = client_with(&["foreign", "free"]).await;
        let apis = Apis::new(client.clone(), "test", None);
        let etcd = identity("foreign", "default");
        let all = all_of(&etcd);
        assert_eq!(
            all.len(),
            Component::ALL.len() + 1,
            "two Leases of snapshots"
        );
        for child in &all {
            let api = Api::<DynamicObject>::namespaced_with(client.clone(), "foreign", &child.kind);
            let mut theirs: DynamicObject = serde_json::from_value(child.rendered.clone()).unwrap();
            (theirs.metadata.labels, theirs.metadata.owner_references) = (None, None);
            let theirs = api.create(&<_>::default(), &theirs).await.unwrap();
            for applied in [
                new(&apis, without_set(&etcd), child).await,
                one(&apis, without_set(&etcd), child).await,
            ] {
                let failed = applied.unwrap().unwrap();
                assert_eq!(failed.code, Code::Sync(child.component));
                assert!(
                    failed.cause.starts_with("somebody else made it"),
                    "{failed:?}"
                );
            }
            assert_eq!(api.get(&child.name).await.unwrap(), theirs);
        }
        // Where nobody has anything, all of them are made, and are then its own.
        let etcd = identity("free", "default");
        let all = all_of(&etcd);
        for _ in 0..2 {
            assert!(
                begin(&apis, without_set(&etcd), &all)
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
        // Who manages which field is held in memory only while an object is compared.
        let key = ObjectKey {
            namespace: etcd.namespace,
            name: etcd.name,
        };
        let set = apis.stateful_set(&key).await.unwrap().unwrap();
        let lease = &apis.leases(&key).await.unwrap()[0];
        assert!(set.managed_fields().is_empty() && lease.managed_fields().is_empty());
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_stateful_set_is_written_only_by_who_has_seen_it_as_it_is() {
        let client = client_with(&["late"]).await;
        let apis = Apis::new(client.clone(), "test", None);
        let etcd = identity("late", "main");
        let child = all_of(&etcd).pop().unwrap();
        let write = async |replicas: u8, set: Option<&StatefulSet>| {
            let mut child = child.clone();
            child.rendered["spec"]["replicas"] = json!(replicas);
            let written = one(&apis, Owner { etcd: &etcd, set }, &child).await;
            written.map(|failed| assert!(failed.is_none(), "{failed:?}"))
        };
        let api = Api::<StatefulSet>::namespaced(client, "late");
        write(1, None).await.unwrap();
        let first = api.get("main").await.unwrap();
        assert_eq!(write(3, None).await, Err(Outdated));

        // What its controller says of it changes nothing that was decided by.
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
    async fn ports_and_selector_of_a_service_are_put_right_whatever_somebody_did() {
        let client = client_with(&[SPACE]).await;
        let apis = Apis::new(client.clone(), "test", None);
        let etcd = identity(SPACE, "main");
        for (name, headless) in [("main-client", false), ("main-peer", true)] {
            let wanted = service(name, headless);
            let heal = async || one(&apis, without_set(&etcd), &wanted).await.unwrap();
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
                // Then nothing is written any more.
                assert_eq!(heal().await.map(|it| it.cause), None, "{what}");
                let still = read(&client, name).await;
                let version = |it: &Value| it["metadata"]["resourceVersion"].clone();
                assert_eq!(version(&still), version(&healed), "{what}");
            }
        }
    }
}
