//! `kubectl druid create`.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use druid_api::Etcd;
use druid_common::text;
use druid_operator_core::etcds::Releases;
use druid_operator_core::status::Lookup;
use druid_upgrade::etcd::version::Minor;
use druid_util::lines::{Line, Lines};
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{ConfigMap, Node};
use k8s_openapi::api::storage::v1::StorageClass;
use kube::Api;
use kube::api::ListParams;

use super::args::{CreateArgs, Format};
use super::connect::Cluster;
use super::error::KubectlError;
use super::output::{INTERRUPTED, eprint_line, say, show};
use super::reconciliation::{follow, print_progress};
use crate::logic::create::{
    CreateOptions, ExistingData, ImageSource, ImagesUnknown, Refusal, Topology, image_source,
    keep_min_domains, manifest, read_releases, require_same, require_unused_store, select_version,
    specified_version,
};
use crate::logic::{Documents, Reconciliation, ReconciliationState};

/// The name that the Helm chart and the manifests use.
const OPERATOR_DEPLOYMENT: &str = "druid";

pub(super) async fn run(cluster: &Cluster, args: &CreateArgs) -> Result<ExitCode, KubectlError> {
    let (cluster, name) = cluster.for_etcd(&args.name);
    let options = args.options(&cluster.namespace);

    if args.dry_run {
        let version = version(&cluster, args, &options).await?;
        let etcd = build(&options, version, topology(&cluster).await)?;
        let format = match args.output {
            Format::Json => Format::Json,
            Format::Text | Format::Yaml => Format::Yaml,
        };
        show(&etcd, format, Lines::default);
        return Ok(ExitCode::SUCCESS);
    }

    let (etcd, message) = match cluster.readable(&name).await {
        Ok(existing) => confirm_existing(args, &options, &existing)?,
        Err(KubectlError::NoEtcd { .. }) => Box::pin(create(&cluster, args, &options)).await?,
        Err(error) => return Err(error),
    };
    if args.output == Format::Text {
        // The Etcd exists even if stdout is closed.
        let _ = say(message);
    } else {
        message.lines().for_each(eprint_line);
        show(&etcd, args.output, Lines::default);
    }

    if args.wait {
        tokio::select! {
            result = wait(&cluster, &name, args.timeout.0) => result?,
            _ = tokio::signal::ctrl_c() => return Ok(INTERRUPTED.into()),
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns the manifest, and the message for the user.
async fn create(
    cluster: &Cluster,
    args: &CreateArgs,
    options: &CreateOptions,
) -> Result<(Etcd, Lines), KubectlError> {
    let version = version(cluster, args, options).await?;
    let etcd = build(options, version, topology(cluster).await)?;

    // This check comes first, because it names a missing namespace, in which every Secret would be missing too.
    cluster.require_storable(&etcd).await?;
    check_secrets(cluster, options).await?;
    check_store(cluster, &etcd).await?;
    check_storage_class(cluster, options).await;

    cluster.create_etcd(&etcd).await?;
    Ok((etcd, options.summary(version)))
}

/// Like [`create`], for an Etcd that an earlier run may have created.
fn confirm_existing(
    args: &CreateArgs,
    options: &CreateOptions,
    existing: &Etcd,
) -> Result<(Etcd, Lines), KubectlError> {
    // The same command must still succeed after the operator has received a newer image.
    let version = args.members.etcd_version.or(specified_version(existing));
    let mut etcd = manifest(options, version, None)?.etcd;
    keep_min_domains(&mut etcd, existing);
    require_same(existing, &etcd)?;

    let message = Line::new(format_args!(
        "Etcd {}/{} already exists with this spec; nothing was changed.",
        options.namespace, options.name
    ));
    Ok((etcd, message.into()))
}

/// Builds the manifest, and prints its warnings.
fn build(
    options: &CreateOptions,
    version: Option<Minor>,
    topology: Option<Topology>,
) -> Result<Etcd, Refusal> {
    let manifest = manifest(options, version, topology)?;
    for warning in &manifest.warnings {
        eprint_line(format_args!("warning: {warning}"));
    }
    Ok(manifest.etcd)
}

/// Returns `None` if the Nodes cannot be listed, which the role `edit` does not allow.
async fn topology(cluster: &Cluster) -> Option<Topology> {
    let api = Api::<Node>::all(cluster.client.clone());
    let nodes = Box::pin(cluster.listed("list the Nodes", &api, ListParams::default())).await;
    Some(Topology::from_nodes(&nodes.ok()?))
}

/// Selects `spec.upgrade.version`, and reports existing PVCs. Returns `None` to keep the version of their data.
async fn version(
    cluster: &Cluster,
    args: &CreateArgs,
    options: &CreateOptions,
) -> Result<Option<Minor>, Refusal> {
    let requested = args.members.etcd_version;
    let existing = existing_data(cluster, options).await;
    if let Some(existing) = &existing {
        existing.notice(requested).lines().for_each(eprint_line);
    }
    let keeps_version = existing.is_some() && requested.is_none();

    let releases = operator_releases(cluster, &args.operator.operator_namespace).await;
    match (releases, requested) {
        (Ok(releases), _) => {
            // This also refuses an operator whose sidecar lacks features of the manifest.
            let selected = select_version(&releases, requested)?;
            Ok(if keeps_version { None } else { Some(selected) })
        }
        // A tenant usually may not read the operator's namespace.
        (Err(cause), Some(version)) => {
            eprint_line(format_args!(
                "warning: cannot check that the operator has an image of etcd {version}: {cause}"
            ));
            Ok(Some(version))
        }
        (Err(_), None) if keeps_version => Ok(None),
        (Err(cause), None) => Err(Refusal::VersionUnknown(cause)),
    }
}

async fn existing_data(cluster: &Cluster, options: &CreateOptions) -> Option<ExistingData> {
    match Box::pin(cluster.pvcs()).await {
        Ok(pvcs) => ExistingData::find(options, &pvcs),
        // Creating an Etcd does not require the permission to list PVCs.
        Err(cause) => {
            eprint_line(format_args!(
                "warning: cannot check for the PVCs of an earlier Etcd, whose data would get the new Etcd's version: {cause}"
            ));
            None
        }
    }
}

async fn operator_releases(cluster: &Cluster, namespace: &str) -> Result<Releases, ImagesUnknown> {
    let request_failed = |error: KubectlError| ImagesUnknown::Request(error.to_string());

    let deployments = cluster.of::<Deployment>(Some(namespace));
    let get = deployments.get_opt(OPERATOR_DEPLOYMENT);
    let found = cluster.request("get the operator's Deployment", get).await;
    let Some(operator) = found.map_err(request_failed)? else {
        let name = format!("{namespace}/{OPERATOR_DEPLOYMENT}");
        return Err(ImagesUnknown::NoDeployment(name));
    };
    let ImageSource::ConfigMap { name, key } = image_source(&operator)? else {
        return read_releases(None);
    };

    let config_maps = cluster.of::<ConfigMap>(Some(namespace));
    let get = config_maps.get(&name);
    let found = cluster.request("get the operator's ConfigMap", get).await;
    let data = found.map_err(request_failed)?.data.unwrap_or_default();

    let file = data.get(&key).ok_or(ImagesUnknown::NotInConfigMap)?;
    let file = text::kubernetes_yaml(file)
        .map_err(|error| ImagesUnknown::InvalidYaml(error.to_string()))?;
    read_releases(Some(&file))
}

/// This is only a warning, because a PVC also binds to an existing volume of a class that has no object.
async fn check_storage_class(cluster: &Cluster, options: &CreateOptions) {
    let Some(name) = &options.storage_class else {
        return;
    };

    let api = Api::<StorageClass>::all(cluster.client.clone());
    // The role `edit` may not read a StorageClass.
    if let Ok(None) = cluster
        .request("get the StorageClass", api.get_opt(name))
        .await
    {
        eprint_line(format_args!(
            "warning: StorageClass {name} does not exist, so no volume is provisioned; list the classes with `kubectl get \
             storageclasses`. To correct the name, delete the Etcd, delete the unbound PVCs, and create the Etcd again"
        ));
    }
}

async fn check_secrets(cluster: &Cluster, options: &CreateOptions) -> Result<(), Refusal> {
    let names = [options.store_secret(), options.encryption_secret.clone()];

    let mut secrets = BTreeMap::new();
    for name in names.into_iter().flatten() {
        let secret = match cluster.secret(&name).await {
            Lookup::Found(secret) => Some(secret),
            Lookup::Missing => None,
            // Creating an Etcd does not require access to Secrets, and the operator reports a missing one.
            Lookup::Unknown(cause) => {
                eprint_line(format_args!("warning: Secret {name} is unchecked: {cause}"));
                continue;
            }
        };
        secrets.insert(name, secret);
    }
    options.check_secrets(&secrets)
}

async fn check_store(cluster: &Cluster, etcd: &Etcd) -> Result<(), Refusal> {
    let api = cluster.of::<Etcd>(Some(&cluster.namespace));
    match Box::pin(cluster.listed("list the Etcds", &api, ListParams::default())).await {
        Ok(others) => require_unused_store(etcd, &others),
        // Creating an Etcd does not require the permission to list them, and the sidecars report a second writer.
        Err(cause) => {
            eprint_line(format_args!(
                "warning: cannot check whether another Etcd uses the store: {cause}"
            ));
            Ok(())
        }
    }
}

/// Waits until the Etcd is ready and backed up, and prints each change of its state.
async fn wait(cluster: &Cluster, name: &str, timeout: Duration) -> Result<(), KubectlError> {
    let key = (cluster.namespace.clone(), name.to_owned());
    let mut rows = [Reconciliation::triggered(&key)];

    let mut documents = Documents::default();
    let print_change = |rows: &[Reconciliation]| {
        print_progress(&mut documents, rows);
        Ok(())
    };
    let state_of = ReconciliationState::of_new_etcd;
    // The wait fails only if `print_change` does, and the row has the result.
    let _ = follow(cluster, &mut rows, timeout, state_of, print_change).await;

    let [row] = rows;
    if row.is_failed() {
        return Err(KubectlError::NotReady {
            namespace: row.namespace,
            name: row.name,
            state: row.says,
        });
    }
    Ok(())
}
