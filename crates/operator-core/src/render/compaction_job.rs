//! The Job that compacts the latest full snapshot and its delta snapshots into a new full snapshot.

use druid_util::quantity::Quantity;
use k8s_openapi::api::batch::v1::{Job, JobSpec};
use k8s_openapi::api::core::v1::{
    Container, EmptyDirVolumeSource, PodSpec, PodTemplateSpec, ResourceRequirements, Volume,
    VolumeMount,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as Written;

use super::inputs::RenderInputs;
use super::job_pod::{can_hold_credentials, is_portable, job_pod, store_egress_labels};
use super::meta;
use super::problem::SpecErrors;
use super::security;
use super::sidecar::{self, Arguments, CREDENTIALS};
use super::spec::{Pods, Spec};
use super::stateful_set::pod_settings;
use super::store::{self, Provider, Role, Store, host_volume, mount, secret_volume};

pub const COMPACTION_CONTAINER: &str = "compact-backup";
/// The component label of the Job and its pod.
pub const COMPACTION_COMPONENT: &str = "etcd-snapshot-compaction-job";

const WORKSPACE: &str = "etcd-workspace-dir";
const BUCKETS: &str = "host-storage";

/// The program in the sidecar's image.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Compactor {
    Druid,
    /// The image may be etcd-backup-restore.
    Unknown,
}

impl Compactor {
    fn default_memory(self) -> Quantity {
        match self {
            // Enough for four million keys, which is about twice the Kubernetes objects that fill the default quota.
            Self::Druid => Quantity::binary(256 << 20),
            // etcd-backup-restore replays the deltas in an embedded etcd.
            Self::Unknown => Quantity::binary(3 << 30),
        }
    }
}

/// Renders the Job for any image. Returns `None` without a backup store or snapshot Leases, and fails if the store's
/// configuration is invalid.
pub fn compaction_job(spec: &Spec, inputs: &RenderInputs<'_>) -> Result<Option<Job>, SpecErrors> {
    let pods = spec.pods.as_ref().map_err(Clone::clone)?;
    let members = pod_settings(spec, pods, inputs.settings);
    compaction_job_beside(&members, Compactor::Unknown, spec, inputs)
}

/// Like [`compaction_job`], for the stored pod template of the members, which admission may have changed.
pub(crate) fn compaction_job_beside(
    members: &PodTemplateSpec,
    compactor: Compactor,
    spec: &Spec,
    inputs: &RenderInputs<'_>,
) -> Result<Option<Job>, SpecErrors> {
    let pods = spec.pods.as_ref().map_err(Clone::clone)?;
    let Some(store) = &pods.store else {
        return Ok(None);
    };
    if !spec.runtime_components {
        return Ok(None);
    }
    let identity = &spec.identity;
    let mut metadata = meta::of_etcd(identity, identity.compaction_job(), COMPACTION_COMPONENT);
    let labels = metadata.labels.get_or_insert_default();
    labels.extend(store_egress_labels());

    let seconds = inputs.settings.compaction_deadline.0.as_secs();
    let deadline = i64::try_from(seconds).unwrap_or(i64::MAX);
    let pod = PodSpec {
        active_deadline_seconds: Some(deadline),
        containers: vec![container(spec, pods, store, compactor, inputs)],
        restart_policy: Some("Never".to_owned()),
        security_context: Some(security::of_pod(pods.user)),
        termination_grace_period_seconds: Some(60),
        volumes: Some(volumes(pods, store, inputs)?),
        ..PodSpec::default()
    };
    Ok(Some(Job {
        spec: Some(JobSpec {
            active_deadline_seconds: Some(deadline),
            backoff_limit: Some(0),
            completions: Some(1),
            template: job_pod(members, labels.clone(), pod),
            ..JobSpec::default()
        }),
        metadata,
        ..Job::default()
    }))
}

fn container(
    spec: &Spec,
    pods: &Pods,
    store: &Store,
    compactor: Compactor,
    inputs: &RenderInputs<'_>,
) -> Container {
    let mut mounts = vec![mount(WORKSPACE, "/var/etcd/data")];
    mounts.extend(store_mount(store, pods));
    let is_shared = |mount: &&VolumeMount| credential_volumes(pods).any(|it| it.name == mount.name);
    mounts.extend(
        pods.backup_additions
            .mounts
            .iter()
            .filter(is_shared)
            .cloned(),
    );
    let mut env = sidecar::environment(Some(store));
    let added = pods.backup_additions.env.iter();
    env.extend(added.filter(|it| is_portable(it)).cloned());
    let mut container = Container {
        args: Some(arguments(spec, pods, store, inputs)),
        env: Some(env),
        image: Some(sidecar::image(pods, inputs.live_images)),
        image_pull_policy: Some("IfNotPresent".to_owned()),
        name: COMPACTION_CONTAINER.to_owned(),
        resources: Some(with_default_requests(&pods.compaction.resources, compactor)),
        security_context: Some(security::of_container(pods.user)),
        volume_mounts: Some(mounts),
        ..Container::default()
    };
    if let Some(encryption) = &pods.encryption {
        encryption.add_to(&mut container, Role::Target);
    }
    container
}

fn with_default_requests(
    given: &ResourceRequirements,
    compactor: Compactor,
) -> ResourceRequirements {
    let amount = |written: &Written| written.0.parse::<Quantity>().ok().map(Quantity::nanos);
    let mut requests = given.requests.clone().unwrap_or_default();

    for (name, default) in [
        ("cpu", Quantity::milli(600)),
        ("memory", compactor.default_memory()),
    ] {
        let request = requests
            .entry(name.to_owned())
            .or_insert_with(|| Written(default.to_string()));

        // The API server rejects a request above its limit.
        if let Some(limit) = given.limits.as_ref().and_then(|limits| limits.get(name))
            && amount(limit) < amount(request)
        {
            request.clone_from(limit);
        }
    }

    ResourceRequirements {
        requests: Some(requests),
        limits: given.limits.clone(),
        claims: None,
    }
}

fn arguments(spec: &Spec, pods: &Pods, store: &Store, inputs: &RenderInputs<'_>) -> Vec<String> {
    let identity = &spec.identity;
    let mut all = Arguments::new("compact");
    all.flag("data-dir", "/var/etcd/data/compaction.etcd");
    all.flag(
        "restoration-temp-snapshots-dir",
        "/var/etcd/data/compaction.restoration.temp",
    );
    all.flag("snapstore-temp-directory", "/var/etcd/data/tmp");
    all.flag(
        "metrics-scrape-wait-duration",
        inputs.settings.metrics_scrape_wait,
    );
    all.flag("enable-snapshot-lease-renewal", true);
    all.flag("full-snapshot-lease-name", identity.full_snapshot_lease());
    all.flag("delta-snapshot-lease-name", identity.delta_snapshot_lease());
    all.flag("embedded-etcd-quota-bytes", spec.config.quota);
    all.flag_if("etcd-defrag-timeout", pods.sidecar.defragmentation_timeout);
    all.flag_if("etcd-snapshot-timeout", pods.sidecar.snapshot_timeout);
    all.flag("storage-provider", store.provider.name());
    all.flag("store-prefix", &store.prefix);
    all.flag_if("store-container", store.container.as_ref());
    all.flag_if("store-endpoint-override", store.endpoint.as_ref());
    all.flag_if("store-sse-kms-key-id", store.kms_key.as_ref());
    all.0
}

/// Returns the store's volume mount. The Job mounts a Local store even if no bucket is set.
fn store_mount(store: &Store, pods: &Pods) -> Option<VolumeMount> {
    match &store.provider {
        Provider::Unset | Provider::Ecs { .. } => None,
        Provider::Local { .. } => {
            let buckets = security::home(pods.user);
            let bucket = store.container.as_ref();
            let path = bucket.map_or_else(|| buckets.to_owned(), |it| format!("{buckets}/{it}"));
            Some(mount(BUCKETS, path))
        }
        Provider::Cloud { cloud, secret } => {
            let path = cloud.mounted_at(Role::Target);
            secret.as_ref().map(|_| mount(CREDENTIALS, path))
        }
    }
}

fn volumes(
    pods: &Pods,
    store: &Store,
    inputs: &RenderInputs<'_>,
) -> Result<Vec<Volume>, SpecErrors> {
    let mut volumes = vec![Volume {
        name: WORKSPACE.to_owned(),
        empty_dir: Some(EmptyDirVolumeSource::default()),
        ..Volume::default()
    }];
    match &store.provider {
        Provider::Unset | Provider::Ecs { .. } => {}
        Provider::Local { secret } => {
            let (secret, bucket) = (secret.as_deref(), store.container.as_deref());
            let path = inputs.host_paths.bucket(secret, bucket, store::ETCD.secret);
            volumes.push(host_volume(BUCKETS, path.map_err(SpecErrors::one)?));
        }
        // With the default mode, every user in the pod can read the Secret.
        Provider::Cloud { secret, .. } => {
            let secret = secret.as_ref();
            volumes.extend(secret.map(|it| secret_volume(CREDENTIALS, it, None)));
        }
    }
    volumes.extend(pods.encryption.as_ref().map(|it| it.volume(Role::Target)));
    volumes.extend(credential_volumes(pods).cloned());
    Ok(volumes)
}

/// Returns the user's volumes from which the sidecar may read a token or a CA bundle.
fn credential_volumes(pods: &Pods) -> impl Iterator<Item = &Volume> {
    pods.volumes.iter().filter(|volume| {
        can_hold_credentials(volume)
            && pods
                .backup_additions
                .mounts
                .iter()
                .any(|it| it.name == volume.name)
    })
}
