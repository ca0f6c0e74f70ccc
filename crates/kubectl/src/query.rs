//! `kubectl druid history`, `diff`, `get`, `objects` and `usage`: run a druid command on the backups of an Etcd.
//!
//! The command runs in a temporary pod, so the credentials stay in the cluster, and the command uses neither a member's
//! memory nor its volume. `pod` manages that pod, `agent` runs in it, and `stream` receives the output through exec.

pub(super) mod agent;
mod pod;
mod stream;

use std::process::ExitCode;

use druid_api::Etcd;
use druid_backup_core::changes::BackupEnd;
use druid_operator_core::render::{BackupAccess, QUERY_PROVIDER_CONFIG, QueryPodOptions};
use druid_operator_core::status::Lookup;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::PodTemplateSpec;
use kube::ResourceExt as _;

use self::pod::QueryPod;
use self::stream::Printer;
use crate::args::query::{NamespaceFlag, QueryArgs};
use crate::connect::Cluster;
use crate::error::KubectlError;
use crate::logic::query::lag::{ClusterRevision, Lag};
use crate::logic::query::pod::{fallback_resources, local_store_node, resources};
use crate::logic::query::problem::QueryProblem;
use crate::logic::query::protocol::{PIPED_CONFIG, ProviderConfig, Request};
use crate::logic::{EtcdObject, Name, namesake};
use crate::output::{INTERRUPTED, eprint_line};
use crate::permissions;
use crate::sidecar::MemberAnswers;
use crate::signals::Signals;

/// The exit code of a query that has no result.
const FAILED: u8 = 1;

/// Verbs and resources. An exec over a WebSocket is a `get`, and Kubernetes 1.35 and later also require `create`.
const PERMISSIONS: [(&str, &str); 5] = [
    ("create", "pods"),
    ("get", "pods"),
    ("delete", "pods"),
    ("create", "pods/exec"),
    ("get", "pods/exec"),
];

pub(super) async fn run(cluster: &Cluster, args: &QueryArgs) -> Result<ExitCode, KubectlError> {
    let request = Request {
        provider_config: provider_config(args)?,
        wants_backup_end: args.reports_lag,
    };

    let (cluster, etcd) = find_etcd(cluster, args).await?;
    let name = format!("{}/{}", cluster.namespace, etcd.name_any());
    let Some(members) = member_template(&cluster, &etcd).await? else {
        return Err(QueryProblem::NoStatefulSet { etcd: name }.into());
    };
    let Some(access) = BackupAccess::from_template(&etcd, &members) else {
        return Err(QueryProblem::NoBackupStore { etcd: name }.into());
    };
    require_permissions(&cluster).await?;

    let node = match &args.pod.node {
        None if access.is_local() => find_local_store(&cluster, &etcd).await,
        chosen => chosen.clone(),
    };

    // From here on, a signal must not end the plugin before it has deleted the pod.
    let mut signals = Signals::install().map_err(KubectlError::Signals)?;
    let pod = create_pod(&cluster, &access, node, args).await?;
    eprint_line(format_args!(
        "Reading the backups of Etcd {name} in pod {}",
        pod.name()
    ));

    let command = agent::run_command(query_arguments(&access, args, &request));
    let query = async {
        let mut printer = Printer::new(name.clone(), args.content);
        let (code, members) = tokio::try_join!(pod.run(command, &request, &mut printer), async {
            Ok(query_members(&cluster, &etcd, args).await)
        })?;
        if code != FAILED {
            report_lag(&name, printer.backup_end, &members);
        }
        Ok::<_, KubectlError>(code)
    };
    let result = tokio::select! {
        result = Box::pin(query) => result,
        _ = signals.next() => Ok(INTERRUPTED),
    };

    pod.delete().await;
    result.map(ExitCode::from)
}

/// The plugin must create no pod that it cannot use or delete.
async fn require_permissions(cluster: &Cluster) -> Result<(), QueryProblem> {
    let missing = permissions::missing(cluster, &PERMISSIONS).await;
    if missing.is_empty() {
        return Ok(());
    }
    Err(QueryProblem::Forbidden {
        namespace: cluster.namespace.clone(),
        missing,
    })
}

/// Queries no member unless the command reports the lag of the backup.
async fn query_members(cluster: &Cluster, etcd: &Etcd, args: &QueryArgs) -> MemberAnswers {
    if !args.reports_lag {
        return MemberAnswers::default();
    }
    let etcd = EtcdObject {
        namespace: cluster.namespace.clone(),
        name: etcd.name_any(),
        created: None,
        etcd: Ok(Box::new(etcd.clone())),
    };
    cluster.members(&etcd).await
}

/// Prints to stderr, so that stdout has exactly the output of the query.
fn report_lag(etcd: &str, backup_end: Option<BackupEnd>, members: &MemberAnswers) {
    // A hibernated Etcd has no member to query either.
    let was_queried = members.live.is_some() || !members.unasked.is_empty();
    if !was_queried {
        return;
    }

    let backup = backup_end.map(|end| end.revision.get());
    let cluster = members
        .live
        .as_ref()
        .and_then(ClusterRevision::from_members);
    eprint_line(Lag::between(backup, cluster).message(etcd));
}

fn provider_config(args: &QueryArgs) -> Result<Option<ProviderConfig>, KubectlError> {
    if args.provider_secret.is_some() {
        return Ok(Some(ProviderConfig::Mounted(
            QUERY_PROVIDER_CONFIG.to_owned(),
        )));
    }
    let Some(path) = args.provider_file.clone() else {
        return Ok(None);
    };
    match druid_common::text::read(&path) {
        Ok(text) => Ok(Some(ProviderConfig::Text(text))),
        Err(source) => Err(KubectlError::File { path, source }),
    }
}

/// Returns the connection for the Etcd's namespace, and the Etcd.
async fn find_etcd(
    cluster: &Cluster,
    args: &QueryArgs,
) -> Result<(Cluster, Box<Etcd>), KubectlError> {
    let NamespaceFlag::SelectsObjects(object_namespace) = &args.namespace_flag else {
        let (cluster, name) = cluster.for_etcd(&args.pod.etcd);
        let etcd = cluster.readable(&name).await?;
        return Ok((cluster, etcd));
    };

    let is_qualified = args.pod.etcd.namespace.is_some();
    let (cluster, name) = cluster.at_context_namespace().for_etcd(&args.pod.etcd);
    let cause = match cluster.readable(&name).await {
        Ok(etcd) => {
            if let Some(object_namespace) = object_namespace {
                require_unambiguous(&cluster, &args.pod.etcd, object_namespace).await?;
            }
            return Ok((cluster, etcd));
        }
        Err(KubectlError::NoEtcd { .. }) => "it does not exist".to_owned(),
        // A user whose Role is in the Etcd's namespace gets this response in every other namespace.
        Err(KubectlError::Forbidden { message, .. }) if !is_qualified => message,
        Err(error) => return Err(error),
    };
    Err(KubectlError::from(QueryProblem::EtcdNotFound {
        namespace: cluster.namespace,
        name,
        cause,
        object_namespace: if is_qualified {
            None
        } else {
            object_namespace.clone()
        },
    }))
}

/// Fails if the namespace of `-n` has another Etcd with the same name.
async fn require_unambiguous(
    cluster: &Cluster,
    etcd: &Name,
    object_namespace: &str,
) -> Result<(), KubectlError> {
    let Some(other) = namesake(etcd, &cluster.namespace, object_namespace) else {
        return Ok(());
    };

    let (other_cluster, name) = cluster.for_etcd(&other);
    match other_cluster.etcd(&name).await {
        Ok(_) => Err(KubectlError::from(QueryProblem::AmbiguousEtcd {
            namespace: cluster.namespace.clone(),
            name,
            object_namespace: other_cluster.namespace,
        })),
        // No other command can act on an Etcd that the user may not read.
        Err(KubectlError::NoEtcd { .. } | KubectlError::Forbidden { .. }) => Ok(()),
        Err(error) => Err(error),
    }
}

async fn member_template(
    cluster: &Cluster,
    etcd: &Etcd,
) -> Result<Option<PodTemplateSpec>, KubectlError> {
    let api = cluster.of::<StatefulSet>(Some(&cluster.namespace));
    let name = etcd.name_any();
    let set = cluster
        .request("get the StatefulSet", api.get_opt(&name))
        .await?;
    Ok(set.and_then(|set| set.spec).map(|spec| spec.template))
}

async fn find_local_store(cluster: &Cluster, etcd: &Etcd) -> Option<String> {
    let node = match cluster.pods(&etcd.name_any()).await {
        Lookup::Found(pods) => local_store_node(etcd, &pods),
        Lookup::Missing | Lookup::Unknown(_) => None,
    };
    if node.is_none() {
        eprint_line(
            "warning: found no member's node; if the nodes do not share the Local store, specify --node",
        );
    }
    node
}

async fn create_pod<'a>(
    cluster: &'a Cluster,
    access: &BackupAccess<'_>,
    node: Option<String>,
    args: &QueryArgs,
) -> Result<QueryPod<'a>, KubectlError> {
    let mut options = QueryPodOptions {
        command: agent::wait_command(),
        image: args.pod.image.clone(),
        node,
        resources: resources(args.pod.memory),
        provider_secret: args.provider_secret.clone(),
    };
    match QueryPod::create(cluster, &access.query_pod(&options)).await {
        Err(KubectlError::Query(QueryProblem::PodRejected(_))) => {
            options.resources = fallback_resources(access.sidecar_resources(), args.pod.memory);
            QueryPod::create(cluster, &access.query_pod(&options)).await
        }
        created => created,
    }
}

/// Returns the arguments of `druid` in the pod.
fn query_arguments(access: &BackupAccess<'_>, args: &QueryArgs, request: &Request) -> Vec<String> {
    let mut arguments = vec![args.command.to_owned()];
    arguments.extend(access.store_flags().cloned());

    // druid rejects this flag without a key.
    if args.allow_unauthenticated && access.is_encrypted() {
        arguments.push("--allow-unauthenticated".to_owned());
    }
    if let Some(config) = &request.provider_config {
        let path = match config {
            ProviderConfig::Text(_) => PIPED_CONFIG,
            ProviderConfig::Mounted(path) => path,
        };
        arguments.push(format!("--encryption-provider-config={path}"));
    }

    arguments.extend_from_slice(&args.forwarded);
    arguments
}
