//! Removes the fields with which a recreated object would be rejected, garbage-collected or left without its volume.

use serde_json::{Value, json};
use thiserror::Error;

use super::{crd, ownership};
use crate::decode::remove;
use crate::key::{API_SERVICES, CRDS};

const SERVER_METADATA: [&str; 7] = [
    "creationTimestamp",
    "deletionGracePeriodSeconds",
    "deletionTimestamp",
    "generation",
    "resourceVersion",
    "selfLink",
    "uid",
];
const ANNOTATIONS: &str = "/metadata/annotations";

/// Something that the user has to do or decide.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ExportWarning {
    #[error("the workload will run again; remove it from the export if it must run only once")]
    RunsAgain,
    #[error(
        "the workload has finished and was omitted, so the next deployment runs it again; remove it from your manifests if it must run only once"
    )]
    RunsAtNextDeployment,
    #[error(
        "the object was omitted, because its status shows a finished task that would run again; if you need it, export it by name"
    )]
    FinishedTask,
    #[error(
        "the PVC stays Pending until PersistentVolume {0} exists and has no spec.claimRef.uid; the backup does not contain the volume's data"
    )]
    Volume(String),
    #[error(
        "the CRD does not serve the stored version {0}; set served: true for that version, or convert the manifest"
    )]
    UnservedVersion(String),
    #[error(
        "the Service gets new node ports, and a load balancer may get a new address; update its clients"
    )]
    NodePorts,
    #[error(
        "the token is bound to the old ServiceAccount, so the Secret gets a new one; update its clients"
    )]
    Token,
    #[error(
        "the object was already being deleted; select an earlier revision to include its dependents"
    )]
    Terminating,
    #[error(
        "v1 rejects spec.preserveUnknownFields; replace it by a schema with x-kubernetes-preserve-unknown-fields"
    )]
    LegacyDefinition,
}

pub(super) fn prepare(resource: &str, object: &mut Value) -> Vec<ExportWarning> {
    let mut warnings = Vec::from_iter(prepare_resource(resource, object));
    if object["metadata"]["deletionTimestamp"].is_string() {
        warnings.push(ExportWarning::Terminating);
    }

    if !may_store_status(resource, object) {
        remove(object, "", &["status"]);
    }
    remove(object, "/metadata", &SERVER_METADATA);
    ownership::pack(object);
    if object["metadata"]["annotations"] == json!({}) {
        remove(object, "/metadata", &["annotations"]);
    }
    warnings
}

/// The status of a custom resource is ordinary data unless its CRD has the status subresource. The CRD need not be in the
/// export, so only a write to that subresource counts as evidence. If the evidence is missing, the API server ignores the
/// status of the new object.
fn may_store_status(resource: &str, object: &Value) -> bool {
    let is_custom = resource.contains('/') && ![CRDS, API_SERVICES].contains(&resource);
    let managers = object["metadata"]["managedFields"].as_array();
    let mut managers = managers.into_iter().flatten();

    is_custom && !managers.any(|entry| entry["subresource"] == "status")
}

fn prepare_resource(resource: &str, object: &mut Value) -> Option<ExportWarning> {
    match resource {
        CRDS => {
            crd::convert_to_v1(object);
            let is_legacy = object["spec"]["preserveUnknownFields"] == true;
            return is_legacy.then_some(ExportWarning::LegacyDefinition);
        }
        // Both versions have the same fields.
        API_SERVICES => object["apiVersion"] = "apiregistration.k8s.io/v1".into(),
        "services" => return prepare_service(object),
        "jobs" => {
            if object["spec"]["manualSelector"] != true {
                remove(object, "/spec", &["selector"]);
                for labels in ["/metadata/labels", "/spec/template/metadata/labels"] {
                    remove(
                        object,
                        labels,
                        &["controller-uid", "batch.kubernetes.io/controller-uid"],
                    );
                }
            }
            let is_active = object["spec"]["suspend"] != true;
            return is_active.then_some(ExportWarning::RunsAgain);
        }
        "pods" => {
            remove(
                object,
                "/spec",
                &[
                    "ephemeralContainers",
                    "overhead",
                    "preemptionPolicy",
                    "priority",
                ],
            );
            if !is_set_by_client(object, "nodeName") {
                remove(object, "/spec", &["nodeName"]);
            }
            return (object["spec"]["restartPolicy"] != "Always")
                .then_some(ExportWarning::RunsAgain);
        }
        "persistentvolumeclaims" => {
            remove(
                object,
                ANNOTATIONS,
                &[
                    "pv.kubernetes.io/bind-completed",
                    "pv.kubernetes.io/bound-by-controller",
                    "volume.kubernetes.io/selected-node",
                ],
            );
            return Some(ExportWarning::Volume(
                object["spec"]["volumeName"].as_str()?.to_owned(),
            ));
        }
        "persistentvolumes" => remove(object, "/spec/claimRef", &["resourceVersion", "uid"]),
        "secrets" if object["type"] == "kubernetes.io/service-account-token" => {
            remove(object, ANNOTATIONS, &["kubernetes.io/service-account.uid"]);
            remove(object, "/data", &["token"]);
            return Some(ExportWarning::Token);
        }
        _ => {}
    }
    None
}

/// Another Service may have received the allocated addresses and ports. Those that a client has chosen are kept.
fn prepare_service(service: &mut Value) -> Option<ExportWarning> {
    if service["spec"]["clusterIP"] != "None" && !is_set_by_client(service, "clusterIP") {
        remove(service, "/spec", &["clusterIP", "clusterIPs"]);
    }
    if !is_set_by_client(service, "healthCheckNodePort") {
        remove(service, "/spec", &["healthCheckNodePort"]);
    }
    let mut warning = None;
    for (index, port) in service["spec"]["ports"]
        .as_array()?
        .clone()
        .iter()
        .enumerate()
    {
        let field = format!(
            r#"ports/k:{{"port":{},"protocol":{}}}/f:nodePort"#,
            port["port"], port["protocol"]
        );
        if port["nodePort"].is_number() && !is_set_by_client(service, &field) {
            remove(service, &format!("/spec/ports/{index}"), &["nodePort"]);
            warning = Some(ExportWarning::NodePorts);
        }
    }
    warning
}

/// A field of the spec that the API server has allocated, or the scheduler has bound, has no field manager. If the object
/// records no managers, any field may be from a client.
fn is_set_by_client(object: &Value, field: &str) -> bool {
    let pointer = format!("/fieldsV1/f:spec/f:{field}");
    let managers = object["metadata"]["managedFields"].as_array();
    managers.is_none_or(|all| all.iter().any(|it| it.pointer(&pointer).is_some()))
}
