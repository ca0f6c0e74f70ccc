//! An in-memory API server for one namespace, with the features that the operator uses.

use std::collections::{BTreeMap, BTreeSet};

use druid_operator_core::etcds::state;
use druid_operator_core::render::stored;
use jiff::Timestamp;
use serde_json::{Map, Value, json};

/// The plural resource name and the object name.
pub(super) type Key = (String, String);

#[derive(Default)]
pub(super) struct Server {
    pub(super) objects: BTreeMap<Key, Value>,
    /// Cached JSON of the objects that were read since their last change.
    texts: BTreeMap<Key, String>,
    pub(super) version: u64,
    /// The published Events.
    pub(super) events: Vec<String>,
    /// The Etcds with a pending watch event.
    pub(super) changed: BTreeSet<String>,
    /// The subset of `changed` whose event concerns an object that not every reconcile reads.
    pub(super) drifted: BTreeSet<String>,
    /// Whether the Etcd CRD is etcd-druid's, which prunes our fields.
    pub(super) prunes: bool,
    /// The requests that RBAC denies the operator, by method and resource.
    pub(super) denied: Vec<(http::Method, &'static str)>,
    /// The requests that always fail with 409 Conflict, by method and resource.
    pub(super) conflicting: Vec<(http::Method, &'static str)>,
    /// The tolerations that a mutating webhook sets whenever a StatefulSet is applied.
    pub(super) webhook_tolerations: Option<Value>,
    /// Whether a mutating webhook appends a digest to the images of StatefulSets.
    pub(super) appends_digests: bool,
}

#[derive(Debug)]
pub(super) struct Request {
    pub(super) method: http::Method,
    pub(super) kind: String,
    pub(super) name: Option<String>,
    pub(super) status: bool,
    pub(super) apply: bool,
    pub(super) dry_run: bool,
    pub(super) labels: Vec<(String, String)>,
    pub(super) body: Value,
}

impl Request {
    pub(super) fn new(method: http::Method, uri: &http::Uri, apply: bool, body: Value) -> Self {
        let mut path = uri.path().split('/').skip_while(|it| *it != "namespaces");
        let mut next = || path.nth(0).map(str::to_owned);
        let _ = (next(), next());
        let (kind, name, sub) = (next().unwrap_or_default(), next(), next());
        let query = uri.query().unwrap_or_default().replace("%3D", "=");
        let query = query.replace("%2C", ",").replace("%2F", "/");
        // A stored Event has its selectable fields as labels.
        let parameter = if kind == "events" {
            "fieldSelector="
        } else {
            "labelSelector="
        };
        let selector = query.split('&').find_map(|it| it.strip_prefix(parameter));
        let pairs = selector.unwrap_or_default().split(',');
        let pairs = pairs.filter_map(|it| it.split_once('='));
        Self {
            method,
            kind,
            name,
            status: sub.as_deref() == Some("status"),
            apply,
            dry_run: query.contains("dryRun"),
            labels: pairs.map(|(k, v)| (k.to_owned(), v.to_owned())).collect(),
            body,
        }
    }

    pub(super) fn is_write(&self) -> bool {
        self.method != http::Method::GET && self.kind != "events" && !self.dry_run
    }
}

/// An error response.
pub(super) type Rejection = (u16, &'static str);

impl Server {
    pub(super) fn get(&self, kind: &str, name: &str) -> Option<&Value> {
        self.objects.get(&(kind.to_owned(), name.to_owned()))
    }

    pub(super) fn all(&self, kind: &str) -> impl Iterator<Item = (&String, &Value)> {
        let of_kind = self
            .objects
            .range((kind.to_owned(), String::new())..)
            .take_while(move |((of, _), _)| of == kind);
        of_kind.map(|((_, name), object)| (name, object))
    }

    /// Modifies an object on behalf of a controller or a user.
    pub(super) fn edit(
        &mut self,
        kind: &str,
        name: &str,
        now: Timestamp,
        edit: impl FnOnce(&mut Value),
    ) {
        let key = (kind.to_owned(), name.to_owned());
        if let Some(mut object) = self.objects.get(&key).cloned() {
            edit(&mut object);
            self.put(key, object, now);
        }
    }

    /// Rejects a request that is denied or always conflicts.
    pub(super) fn admit(&self, request: &Request) -> Result<(), Rejection> {
        let matches = |it: &(http::Method, &str)| it.0 == request.method && it.1 == request.kind;
        if self.denied.iter().any(matches) {
            Err((403, "Forbidden"))
        } else if self.conflicting.iter().any(matches) {
            Err((409, "Conflict"))
        } else {
            Ok(())
        }
    }

    /// Handles a GET request.
    pub(super) fn read(&mut self, request: &Request) -> Result<String, Rejection> {
        if let Some(name) = &request.name {
            return self.text((request.kind.clone(), name.clone()));
        }
        let chosen = self.all(&request.kind).filter(|(_, it)| {
            let labels = &it["metadata"]["labels"];
            request
                .labels
                .iter()
                .rev()
                .all(|(k, v)| labels[k] == v.as_str())
        });
        let keys: Vec<_> = chosen
            .map(|(name, _)| (request.kind.clone(), name.clone()))
            .collect();
        let items = keys
            .into_iter()
            .map(|it| self.text(it))
            .collect::<Result<Vec<_>, _>>()?;
        Ok(format!(
            r#"{{"kind":"List","apiVersion":"v1","metadata":{{}},"items":[{}]}}"#,
            items.join(",")
        ))
    }

    fn text(&mut self, key: Key) -> Result<String, Rejection> {
        let object = self.objects.get(&key).ok_or((404, "NotFound"))?;
        Ok(self
            .texts
            .entry(key)
            .or_insert_with(|| object.to_string())
            .clone())
    }

    /// Handles any request other than GET.
    pub(super) fn write(&mut self, request: Request, now: Timestamp) -> Result<Value, Rejection> {
        let Request { kind, body, .. } = request;
        if kind == "events" {
            self.events.push(body["message"].to_string());
            return Ok(body);
        }
        let Some(name) = request.name else {
            let name = body["metadata"]["name"].as_str().unwrap_or_default();
            let key = (kind, name.to_owned());
            if self.objects.contains_key(&key) {
                return Err((409, "AlreadyExists"));
            }
            return Ok(self.put(key, body, now));
        };
        let key = (kind, name);
        let there = self.objects.get(&key).cloned();
        if request.apply {
            if is_for_another(&body["metadata"], there.as_ref()) {
                return Err((409, "Conflict"));
            }
            let mut object = there.clone().unwrap_or_else(|| json!({}));
            merge(&mut object, &body, false);
            stored::fill(&mut object);
            self.mutate(&key, &mut object);
            // The immutable fields of a StatefulSet.
            let claims = |it: &Value| it["spec"]["volumeClaimTemplates"].clone();
            if there.is_some_and(|it| claims(&it) != claims(&object)) {
                return Err((422, "Invalid"));
            }
            return Ok(self.put(key, object, now));
        }
        let mut object = there.ok_or((404, "NotFound"))?;
        let (version, uid) = match request.method {
            http::Method::DELETE => {
                let only = &body["preconditions"];
                (&only["resourceVersion"], &only["uid"])
            }
            _ => (&body["metadata"]["resourceVersion"], &Value::Null),
        };
        let is =
            |wanted: &Value, field: &str| wanted.is_null() || *wanted == object["metadata"][field];
        if !is(version, "resourceVersion") || !is(uid, "uid") {
            return Err((409, "Conflict"));
        }
        if request.method == http::Method::DELETE {
            self.delete(&key, now);
            return Ok(object);
        }
        let mut change = body;
        if let Value::Object(fields) = &mut change {
            fields.retain(|it, _| it == "metadata" || (it == "status") == request.status);
        }
        if key.0 == "pods" {
            patch_images(&mut object, &mut change);
        }
        merge(&mut object, &change, true);
        self.mutate(&key, &mut object);
        if request.dry_run {
            if self.prunes && key.0 == "etcds" {
                prune(&mut object);
            }
            return Ok(object);
        }
        Ok(self.put(key, object, now))
    }

    fn mutate(&self, key: &Key, object: &mut Value) {
        if let ("statefulsets", Some(tolerations)) = (key.0.as_str(), &self.webhook_tolerations) {
            object["spec"]["template"]["spec"]["tolerations"] = tolerations.clone();
        }
        if key.0 == "statefulsets" && self.appends_digests {
            let containers = &mut object["spec"]["template"]["spec"]["containers"];
            for container in containers.as_array_mut().unwrap() {
                let name = without_digest(container["image"].as_str().unwrap());
                container["image"] = json!(format!("{name}@sha256:00"));
            }
        }
    }

    /// Deletes an object. Pods and objects with finalizers are removed later.
    pub(super) fn delete(&mut self, key: &Key, now: Timestamp) {
        let Some(mut object) = self.objects.get(key).cloned() else {
            return;
        };
        let finalizers = object["metadata"]["finalizers"].as_array();
        if key.0 == "pods" || finalizers.is_some_and(|it| !it.is_empty()) {
            if object["metadata"]["deletionTimestamp"].is_null() {
                object["metadata"]["deletionTimestamp"] = json!(now.to_string());
                self.put(key.clone(), object, now);
            }
        } else {
            self.remove(key, now);
        }
    }

    /// Removes an object and deletes its dependents.
    pub(super) fn remove(&mut self, key: &Key, now: Timestamp) {
        let Some(object) = self.objects.remove(key) else {
            return;
        };
        self.version += 1;
        self.notify(key, &object);
        let uid = &object["metadata"]["uid"];
        let owned = |it: &Value| {
            let owners = it["metadata"]["ownerReferences"].as_array();
            owners.into_iter().flatten().any(|it| it["uid"] == *uid)
        };
        let its: Vec<_> = self.objects.iter().filter(|(_, it)| owned(it)).collect();
        let its: Vec<Key> = its.into_iter().map(|(key, _)| key.clone()).collect();
        for key in its {
            self.delete(&key, now);
        }
    }

    pub(super) fn put(&mut self, key: Key, mut object: Value, now: Timestamp) -> Value {
        if self.prunes && key.0 == "etcds" {
            prune(&mut object);
        }
        let before = self.objects.get(&key);
        let metadata = object["metadata"].as_object_mut().expect("metadata");
        match before {
            None => {
                let uid = format!("{}-{}-{}", key.0, key.1, self.version);
                metadata.insert("uid".to_owned(), json!(uid));
                metadata.insert("generation".to_owned(), json!(1));
                metadata.insert("creationTimestamp".to_owned(), json!(now.to_string()));
                metadata.insert("name".to_owned(), json!(key.1));
                metadata.insert("namespace".to_owned(), json!("n"));
            }
            Some(before) => {
                let version = before["metadata"]["resourceVersion"].clone();
                metadata.insert("resourceVersion".to_owned(), version);
                if *before == object {
                    return object;
                }
                if before["spec"] != object["spec"] {
                    let generation = before["metadata"]["generation"].as_i64().unwrap_or(1);
                    object["metadata"]["generation"] = json!(generation + 1);
                }
            }
        }
        let silent = before.is_some_and(|before| match key.0.as_str() {
            "leases" => true,
            "etcdopstasks" => before["status"]["state"] == object["status"]["state"],
            "etcds" => {
                before["spec"] == object["spec"]
                    && before["metadata"]["annotations"] == object["metadata"]["annotations"]
                    && before["metadata"]["deletionTimestamp"]
                        == object["metadata"]["deletionTimestamp"]
            }
            _ => false,
        });
        self.version += 1;
        self.texts.remove(&key);
        object["metadata"]["resourceVersion"] = json!(self.version.to_string());
        if !silent {
            self.notify(&key, &object);
        }
        let finalizers = object["metadata"]["finalizers"].as_array();
        let goes = !object["metadata"]["deletionTimestamp"].is_null() && key.0 != "pods";
        let free = finalizers.is_none_or(Vec::is_empty);
        if goes && free {
            self.objects.insert(key.clone(), object.clone());
            self.remove(&key, now);
        } else {
            self.objects.insert(key, object.clone());
        }
        object
    }

    fn notify(&mut self, key: &Key, object: &Value) {
        if object["metadata"]["labels"]["app.kubernetes.io/component"] == state::COMPONENT {
            return;
        }
        let part_of = object["metadata"]["labels"]["app.kubernetes.io/part-of"].as_str();
        let etcd = match key.0.as_str() {
            "etcds" => Some(key.1.as_str()),
            "etcdopstasks" => object["spec"]["etcdName"].as_str(),
            _ => part_of,
        };
        self.changed.extend(etcd.map(str::to_owned));
        if !["etcds", "etcdopstasks", "statefulsets", "pods"].contains(&key.0.as_str()) {
            self.drifted.extend(etcd.map(str::to_owned));
        }
    }
}

pub(super) fn without_digest(image: &str) -> &str {
    image.split_once('@').map_or(image, |(name, _)| name)
}

fn prune(etcd: &mut Value) {
    for (parent, field) in [
        ("spec", "upgrade"),
        ("spec", "bootstrap"),
        ("spec", "tls"),
        ("spec", "imagePullSecrets"),
        ("status", "bootstrap"),
        ("status", "upgrade"),
        ("status", "observedSpec"),
        ("status", "version"),
    ] {
        if let Some(Value::Object(parent)) = etcd.get_mut(parent) {
            parent.remove(field);
        }
    }
}

/// Returns whether the applied UID or resource version conflicts with the stored object. The resource version is
/// ignored on creation.
fn is_for_another(applied: &Value, there: Option<&Value>) -> bool {
    let Some(there) = there else {
        return applied.get("uid").is_some();
    };
    ["uid", "resourceVersion"].iter().any(|field| {
        let key = applied.get(field);
        key.is_some_and(|it| *it != there["metadata"][field])
    })
}

/// Moves the images from a strategic merge patch into the pod.
fn patch_images(pod: &mut Value, patch: &mut Value) {
    let spec = patch
        .as_object_mut()
        .and_then(|it| it.remove("spec"))
        .unwrap_or_default();
    for list in ["containers", "initContainers"] {
        for (at, container) in spec[list].as_array().into_iter().flatten().enumerate() {
            pod["spec"][list][at]["image"] = container["image"].clone();
        }
    }
}

/// Merges one object into another. If `removes` is set, null deletes a field.
fn merge(into: &mut Value, from: &Value, removes: bool) {
    let (Value::Object(into), Value::Object(from)) = (&mut *into, from) else {
        into.clone_from(from);
        return;
    };
    for (name, value) in from {
        if removes && value.is_null() {
            into.remove(name);
        } else if value.is_object() {
            let inner = into
                .entry(name.clone())
                .or_insert_with(|| Value::Object(Map::new()));
            if !inner.is_object() {
                *inner = Value::Object(Map::new());
            }
            merge(inner, value, removes);
        } else {
            into.insert(name.clone(), value.clone());
        }
    }
}
