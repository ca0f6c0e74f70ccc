//! One comparison case: an Etcd or a copy task, and the objects rendered for it.

use std::collections::BTreeMap;
use std::path::Path;

use druid_api::names::CONFIG_CHECKSUM;
use druid_api::{Etcd, EtcdCopyBackupsTask};
use druid_operator_core::images::ImageVector;
use druid_operator_core::render::{
    self, CopySpec, Difference, HostPaths, Provider, Release, RenderInputs, Settings, Spec,
    SpecErrors, deviations,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::{Found, GoldensError, Report, listed, object};

/// The case directories, each with the image set that it was rendered with.
pub(super) const FOLDERS: [(&str, Release); 4] = [
    ("gate-off", Release::Base),
    ("gate-on", Release::Next),
    ("gate-off-copy", Release::Base),
    ("gate-on-copy", Release::Next),
];

/// The golden files' placeholders for UIDs and cluster IPs.
const UID: &str = "UID";
const ADDRESS: &str = "CLUSTERIP";

/// Objects by kind and name.
pub type Objects = BTreeMap<String, Value>;

/// A case as it was rendered, by etcd-druid and by us.
#[derive(Clone, Debug, Default)]
pub struct Case {
    /// The case's directory.
    pub name: String,
    /// etcd-druid's objects, as the API server stored them.
    pub theirs: Objects,
    /// druid's objects.
    pub ours: Objects,
    /// Objects of druid that may be absent from etcd-druid's output.
    pub occasional: Objects,
    /// The objects that druid renders when it reproduces etcd-druid's defaults and known misreadings of the spec.
    pub imitated: Objects,
}

/// Reads and renders a case.
pub(super) fn read(name: String, directory: &Path, release: Release) -> Result<Case, GoldensError> {
    let mut case = Case {
        name,
        ..Case::default()
    };
    let (mut etcd, mut task) = (None, None);
    for path in listed(directory)? {
        if path.extension().is_none_or(|it| it != "yaml") {
            continue;
        }
        let object = object(&path)?;
        match object["kind"].as_str() {
            Some("Etcd") => etcd = Some(object),
            Some("EtcdCopyBackupsTask") => task = Some(object),
            Some(_) | None => {
                case.theirs.insert(object_key(&object), object);
            }
        }
    }
    match (etcd, task) {
        (Some(etcd), _) => of_etcd(&mut case, etcd, release)?,
        (None, Some(task)) => of_task(&mut case, task, release)?,
        (None, None) => {
            return Err(GoldensError::Case {
                case: case.name,
                why: "the case contains no Etcd or EtcdCopyBackupsTask".to_owned(),
            });
        }
    }
    Ok(case)
}

fn object_key(object: &Value) -> String {
    let text = |it: &Value| it.as_str().unwrap_or("?").to_owned();
    let (kind, name) = (&object["kind"], &object["metadata"]["name"]);
    format!("{}/{}", text(kind), text(name))
}

impl Case {
    pub(super) fn compare(mut self, report: &mut Report) {
        report.cases += 1;
        for (name, there) in std::mem::take(&mut self.theirs) {
            let (name, there) = (&name, &there);
            let ours = self.ours.remove(name).or(self.occasional.remove(name));
            report.objects += 1;
            let differences = match &ours {
                None => vec![Difference {
                    path: String::new(),
                    theirs: Some(json!("an object")),
                    ours: None,
                }],
                Some(ours) => render::compare(there, &as_stored(ours)),
            };
            for difference in differences {
                self.judge(name, difference, report);
            }
        }
        for name in std::mem::take(&mut self.ours).into_keys() {
            let difference = Difference {
                path: String::new(),
                theirs: None,
                ours: Some(json!("an object")),
            };
            self.judge(&name, difference, report);
        }
    }

    /// Marks a kind as optional, because etcd-druid v0.37.1 does not create it for this case.
    fn mark_optional(&mut self, kind: &str) {
        let ours = std::mem::take(&mut self.ours);
        let (newer, ours) = ours
            .into_iter()
            .partition(|(name, _)| name.starts_with(kind));
        self.ours = ours;
        self.occasional.extend::<Objects>(newer);
    }

    /// Returns whether a difference disappears when druid imitates etcd-druid.
    pub fn is_imitated(&self, name: &str, difference: &Difference) -> bool {
        let object = self.imitated.get(name).map(as_stored);
        let value = object.and_then(|it| it.pointer(&difference.path).cloned());
        value.is_some() && value == difference.theirs
    }

    /// Records a difference. It is intended if it matches a listed deviation or the imitation of etcd-druid.
    fn judge(&self, name: &str, difference: Difference, report: &mut Report) {
        let kind = name.split('/').next().unwrap_or_default();
        let mut listed = deviations::FIELDS.iter();
        let listed = listed.find(|it| it.is(kind, &difference));
        if listed.is_some() || self.is_imitated(name, &difference) {
            let path = listed.map_or(difference.path.as_str(), |it| it.path);
            let meant = format!("{kind} {path}");
            *report.meant.entry(meant).or_default() += 1;
        } else {
            report.differences.push(Found {
                case: self.name.clone(),
                object: name.to_owned(),
                difference,
            });
        }
    }
}

fn parsed<T: DeserializeOwned>(case: &str, mut object: Value) -> Result<T, GoldensError> {
    object["metadata"]["uid"] = json!(UID);
    serde_json::from_value(object).map_err(|error| GoldensError::Case {
        case: case.to_owned(),
        why: error.to_string(),
    })
}

fn images(case: &str, release: Release) -> Result<render::Images, GoldensError> {
    let vector = ImageVector::default();
    vector.images(release).map_err(|error| GoldensError::Case {
        case: case.to_owned(),
        why: error.to_string(),
    })
}

/// Models the Secrets at capture time: `local-secret` sets a host path, and `absent*` Secrets did not exist.
fn host_paths(secret: Option<&str>) -> HostPaths {
    let mut paths = HostPaths::default();
    match secret {
        None => {}
        Some(name) if name.starts_with("absent") => {}
        Some(name) => {
            let path = (name == "local-secret").then(|| "/var/lib/golden-buckets".to_owned());
            paths.by_secret.insert(name.to_owned(), path);
        }
    }
    paths
}

fn of_etcd(case: &mut Case, etcd: Value, release: Release) -> Result<(), GoldensError> {
    let etcd: Etcd = parsed(&case.name, etcd)?;
    let spec = Spec::parse(&etcd).map_err(|problems| GoldensError::Case {
        case: case.name.clone(),
        why: problems.to_string(),
    })?;
    if spec.suspended {
        return Ok(());
    }
    let images = images(&case.name, release)?;
    let store = spec.pods.as_ref().ok().and_then(|it| it.store.as_ref());
    let inputs = RenderInputs {
        release,
        images: &images,
        live_images: &images,
        settings: &Settings::default(),
        host_paths: &host_paths(store.and_then(render::Store::secret)),
    };
    case.ours = rendered(&spec, &inputs);
    case.imitated = imitated(&spec, &inputs);
    add(&mut case.occasional, render::compaction_job(&spec, &inputs));
    if store.is_some_and(is_by_identity) || lacks_client_certificate(&etcd) {
        case.mark_optional("StatefulSet/");
    }
    Ok(())
}

/// Renders the objects of an Etcd with etcd-druid's configuration file and its checksum.
fn imitated(spec: &Spec, inputs: &RenderInputs<'_>) -> Objects {
    let spec = deviations::as_etcd_druid_reads(spec);
    let config_map = deviations::without_added_defaults(render::config_map(&spec, inputs.release));

    let mut objects = rendered(&spec, inputs);
    insert(&mut objects, &config_map);
    if let Some(set) = objects.get_mut(&format!("StatefulSet/{}", spec.identity.name)) {
        set["spec"]["template"]["metadata"]["annotations"][CONFIG_CHECKSUM] =
            json!(render::checksum(&config_map));
    }
    objects
}

/// Returns whether a store uses workload identity. etcd-druid v0.37.1 created no pods in that case.
fn is_by_identity(store: &render::Store) -> bool {
    matches!(store.provider, Provider::Cloud { secret: None, .. })
}

/// Returns whether client TLS has no `clientTLSSecretRef`. The API server rejects etcd-druid's StatefulSet in that case.
fn lacks_client_certificate(etcd: &Etcd) -> bool {
    let Some(tls) = &etcd.spec.etcd.client_url_tls else {
        return false;
    };
    tls.client_secret().is_none()
}

/// Renders all objects of an Etcd except its Jobs.
pub fn rendered(spec: &Spec, inputs: &RenderInputs<'_>) -> Objects {
    let mut objects = Objects::new();
    let rendered = render::objects(spec, inputs);
    if let Some(runtime) = rendered.runtime {
        insert(&mut objects, &runtime.service_account);
        insert(&mut objects, &runtime.role);
        insert(&mut objects, &runtime.role_binding);
        if let Some(services) = &runtime.services {
            insert(&mut objects, &services.disruption_budget);
            insert(&mut objects, &services.client_service);
            insert(&mut objects, &services.peer_service);
        }
        for lease in runtime.member_leases.iter().chain(&runtime.snapshot_leases) {
            insert(&mut objects, lease);
        }
    }
    insert(&mut objects, &rendered.config_map);
    add(&mut objects, rendered.stateful_set.map(Some));
    objects
}

fn of_task(case: &mut Case, task: Value, release: Release) -> Result<(), GoldensError> {
    let task: EtcdCopyBackupsTask = parsed(&case.name, task)?;
    // An invalid task has no Job.
    let Ok(spec) = CopySpec::parse(&task) else {
        return Ok(());
    };
    let mut paths = host_paths(spec.source.store.secret());
    paths
        .by_secret
        .extend(host_paths(spec.target.store.secret()).by_secret);
    let job = render::copy_job(&spec, &images(&case.name, release)?, &[], &paths);
    add(&mut case.ours, job.map(Some));
    if [&spec.source, &spec.target]
        .into_iter()
        .any(|it| is_by_identity(&it.store))
    {
        case.mark_optional("Job/");
    }
    Ok(())
}

/// Adds an object if it was rendered successfully.
fn add<T: Serialize>(objects: &mut Objects, object: Result<Option<T>, SpecErrors>) {
    if let Ok(Some(object)) = object {
        insert(objects, &object);
    }
}

fn insert<T: Serialize>(objects: &mut Objects, object: &T) {
    // These types always serialize to JSON.
    let object = serde_json::to_value(object).unwrap_or_default();
    objects.insert(object_key(&object), object);
}

/// Converts a rendered object to the stored form that the golden files use.
pub fn as_stored(rendered: &Value) -> Value {
    let mut object = rendered.clone();
    render::stored::fill(&mut object);
    given_by_the_cluster(&mut object);
    object
}

/// Adds the fields that the API server assigns, with the golden files' placeholders.
fn given_by_the_cluster(object: &mut Value) {
    let name = object["metadata"]["name"].clone();
    let kind = object["kind"].clone();
    let Some(spec) = object.get_mut("spec") else {
        return;
    };
    match kind.as_str() {
        Some("Service") => {
            let address = spec.get("clusterIP").cloned();
            let address = address.unwrap_or_else(|| json!(ADDRESS));
            spec["clusterIPs"] = json!([address]);
            spec["clusterIP"] = address;
            spec["ipFamilies"] = json!(["IPv4"]);
            spec["ipFamilyPolicy"] = json!("SingleStack");
        }
        Some("Job") => {
            let uid = "batch.kubernetes.io/controller-uid";
            spec["selector"] = json!({ "matchLabels": { uid: UID } });
            let labels = &mut spec["template"]["metadata"]["labels"];
            labels[uid] = json!(UID);
            labels["controller-uid"] = json!(UID);
            labels["batch.kubernetes.io/job-name"] = name.clone();
            labels["job-name"] = name;
        }
        Some(_) | None => {}
    }
}
