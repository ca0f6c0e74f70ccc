//! `cargo xtask manifests` and `cargo xtask deploy`: generate the manifests and install the operator.
#![expect(clippy::print_stdout, reason = "command output")]

use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::time::Instant;

use clap::ValueEnum;
use serde_json::Value;
use xtask::command::{Profile, build_druid};
use xtask::root;

use crate::deploy::{self, Build, CONFIG_MAP, NAME, NAMESPACE};
use crate::target::{self, Target};
use crate::{etcd, image};

/// How long the operator may take to be ready.
const READY: &str = "--timeout=120s";

#[derive(Debug, clap::Args)]
pub struct Deploy {
    /// Upgrade Etcds to etcd 3.5.27 (on) or roll them back to 3.4.34 (off) [default: unchanged, initially unset]
    #[arg(long, value_name = "on|off")]
    gate: Option<Gate>,
    /// Install the Helm chart in charts/druid instead of the manifests
    ///
    /// An existing installation keeps its installation method.
    #[arg(long)]
    chart: bool,
    #[command(flatten)]
    images: Images,
    #[command(flatten)]
    cluster: target::Options,
}

#[derive(Debug, clap::Args)]
pub struct Images {
    /// Build druid without optimization if no image exists yet
    #[arg(long)]
    debug: bool,
    /// Build the images from this druid binary
    #[arg(long, value_name = "FILE", hide = true)]
    druid: Option<PathBuf>,
}

impl Images {
    /// Builds the images from this druid binary.
    pub fn of_binary(druid: PathBuf) -> Self {
        Self {
            debug: false,
            druid: Some(druid),
        }
    }

    /// Returns the image archive, and builds it if it is missing. `--druid` builds a temporary archive in `scratch`.
    fn archive(&self, scratch: &Path) -> Result<PathBuf, Box<dyn Error>> {
        if let Some(druid) = &self.druid {
            let archive = scratch.join("druid.tar");
            image::druid(druid, &image::RELEASES, &archive)?;
            return Ok(archive);
        }
        let archive = image::default_archive();
        if !archive.exists() {
            let profile = if self.debug {
                Profile::Dev
            } else {
                Profile::Release
            };
            image::druid(
                &build_druid(profile)?,
                &etcd::DEVELOPMENT_RELEASES,
                &archive,
            )?;
        }
        Ok(archive)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Gate {
    On,
    Off,
}

/// Writes the generated CRDs and manifests.
pub fn manifests() -> Result<ExitCode, Box<dyn Error>> {
    for (path, text) in deploy::manifests()? {
        let file = root().join(&path);
        if let Some(directory) = file.parent() {
            std::fs::create_dir_all(directory)?;
        }
        std::fs::write(file, text)?;
        println!("{path}");
    }
    Ok(ExitCode::SUCCESS)
}

#[derive(Debug)]
pub struct Installed {
    /// Whether the operator was already installed.
    pub there: bool,
    /// The previous value of the feature gate, or `None` if it was unset.
    pub gate: Option<bool>,
    pub build: Build,
    pub by: Installer,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Installer {
    /// kubectl, the manifests of `deploy/`.
    Manifests,
    /// Helm, the chart of `charts/druid`.
    Chart,
}

impl Installer {
    pub fn chart(chart: bool) -> Self {
        if chart { Self::Chart } else { Self::Manifests }
    }
}

/// Installs or updates the operator.
pub fn run(options: &Deploy) -> Result<ExitCode, Box<dyn Error>> {
    let start = Instant::now();
    let cluster = &options.cluster.target();
    // Fail before building anything if the cluster is not up.
    cluster.kubectl()?;
    let gate = options.gate.map(|gate| gate == Gate::On);
    let mut installed = None;
    let by = Installer::chart(options.chart);
    if !install(cluster, by, &options.images, gate, &mut installed)? {
        return Ok(ExitCode::FAILURE);
    }
    let before = installed.and_then(|it| it.gate);
    let gate = gate.or(before);
    let word = match gate {
        Some(true) => "on",
        Some(false) => "off",
        None => "not set",
    };
    println!(
        "{NAMESPACE}/{NAME}: ready after {:.1} s, UpgradeEtcdVersion is {word}",
        start.elapsed().as_secs_f64()
    );
    print_next_steps(cluster, gate);
    Ok(ExitCode::SUCCESS)
}

/// Installs or updates the operator. Returns `false` and prints diagnostics if it does not become ready.
///
/// `by` applies only to a new installation. A `gate` of `None` keeps the current value. `done` receives the previous
/// state before the first change.
pub fn install(
    cluster: &Target,
    by: Installer,
    images: &Images,
    gate: Option<bool>,
    done: &mut Option<Installed>,
) -> Result<bool, Box<dyn Error>> {
    let scratch = tempfile::tempdir()?;
    let (build, archive) = cluster.build(|| images.archive(scratch.path()))?;
    if let Some(archive) = archive
        && loaded(cluster)?.as_deref() != Some(&build.stamp)
    {
        cluster.load(&archive)?;
        println!("{}: loaded", archive.display());
    }
    let map = get(cluster, "configmap", CONFIG_MAP)?;
    let before = map.as_ref().and_then(deploy::gate_of);
    let gate = gate.or(before);
    let by = installed_by(cluster)?.unwrap_or(by);
    let installed = done.insert(Installed {
        there: map.is_some(),
        gate: before,
        build,
        by,
    });
    match by {
        Installer::Manifests => apply(cluster, &deploy::objects(gate, Some(&installed.build))?)?,
        Installer::Chart => upgrade(cluster, gate, &installed.build)?,
    }
    rolled_out(cluster)
}

/// Sets the feature gate of an installed operator without waiting for the rollout.
pub fn switch(
    cluster: &Target,
    gate: Option<bool>,
    installed: &Installed,
) -> Result<(), Box<dyn Error>> {
    match installed.by {
        Installer::Chart => upgrade(cluster, gate, &installed.build),
        Installer::Manifests => {
            let mut objects = deploy::objects(gate, Some(&installed.build))?;
            objects.retain(|it| it["kind"] == "Deployment" || it["metadata"]["name"] == CONFIG_MAP);
            apply(cluster, &objects)
        }
    }
}

/// Installs or upgrades the Helm release. Other values of an existing release are kept.
fn upgrade(cluster: &Target, gate: Option<bool>, build: &Build) -> Result<(), Box<dyn Error>> {
    let mut helm = cluster.helm()?;
    helm.args(["upgrade", "--install", NAME]);
    helm.arg(root().join(deploy::CHART));
    helm.args(["--namespace", NAMESPACE, "--create-namespace"]);
    helm.args(["--reset-then-reuse-values", "--values=-"]);
    let values = deploy::values(gate, Some(build)).to_string();
    Ok(xtask::command::feed(&mut helm, values.as_bytes())?)
}

/// Removes everything that [`install`] creates.
pub fn uninstall(cluster: &Target, by: Installer) -> Result<(), Box<dyn Error>> {
    if by == Installer::Chart {
        let mut helm = cluster.helm()?;
        helm.args(["uninstall", NAME, "--namespace", NAMESPACE]);
        xtask::command::output(helm.args(["--ignore-not-found", "--wait"]))?;
    }
    // Helm does not delete the CRDs and the namespace.
    let mut kubectl = cluster.kubectl()?;
    kubectl.args(["delete", "--ignore-not-found", "--timeout=90s"]);
    kubectl.arg("--filename=-");
    feed(kubectl, &deploy::objects(false, None)?)
}

fn print_next_steps(cluster: &Target, gate: Option<bool>) {
    let (kubectl, flags) = (cluster.typed(), cluster.flags());
    if let Some(environment) = cluster.environment() {
        println!("  {environment}");
    }
    println!("  {kubectl} apply -f deploy/example.yaml");
    println!("  {kubectl} get etcds --all-namespaces -o wide --watch");
    println!("  {kubectl} --namespace {NAMESPACE} logs deployment/{NAME} --follow");
    let other = if gate == Some(false) { "on" } else { "off" };
    println!("  cargo xtask deploy{flags} --gate {other}");
}

/// Reads an object in the operator's namespace.
fn get(cluster: &Target, kind: &str, name: &str) -> Result<Option<Value>, Box<dyn Error>> {
    let mut kubectl = cluster.kubectl()?;
    kubectl.args(["--namespace", NAMESPACE, "get", kind, name]);
    kubectl.args([
        "--ignore-not-found",
        "--output=json",
        "--request-timeout=20s",
    ]);
    let text = xtask::command::output(&mut kubectl)?;
    if text.trim().is_empty() {
        return Ok(None);
    }
    Ok(Some(serde_json::from_str(&text)?))
}

/// Returns how the existing operator was installed.
fn installed_by(cluster: &Target) -> Result<Option<Installer>, Box<dyn Error>> {
    let deployment = get(cluster, "deployment", NAME)?;
    Ok(deployment.map(|it| {
        let by = &it["metadata"]["labels"]["app.kubernetes.io/managed-by"];
        Installer::chart(by == "Helm")
    }))
}

/// Returns the stamp of the build that the operator runs.
fn loaded(cluster: &Target) -> Result<Option<String>, Box<dyn Error>> {
    let deployment = get(cluster, "deployment", NAME)?.unwrap_or_default();
    let annotations = &deployment["spec"]["template"]["metadata"]["annotations"];
    Ok(annotations["checksum/image"].as_str().map(str::to_owned))
}

/// Applies objects with server-side apply.
pub fn apply(cluster: &Target, objects: &[Value]) -> Result<(), Box<dyn Error>> {
    let mut kubectl = cluster.kubectl()?;
    kubectl.args(["apply", "--server-side", "--force-conflicts"]);
    kubectl.args(["--field-manager=xtask", "--filename=-"]);
    feed(kubectl, objects)
}

fn feed(mut kubectl: Command, objects: &[Value]) -> Result<(), Box<dyn Error>> {
    // For a `List`, kubectl would fetch and parse the schemas of the whole API.
    let all: Vec<_> = objects.iter().map(Value::to_string).collect();
    Ok(xtask::command::feed(&mut kubectl, all.concat().as_bytes())?)
}

/// Waits for the operator's rollout, and prints pods, Events and logs if it fails.
fn rolled_out(cluster: &Target) -> Result<bool, Box<dyn Error>> {
    let deployment = format!("deployment/{NAME}");
    let ask = |args: &[&str]| -> Result<Command, Box<dyn Error>> {
        let mut kubectl = cluster.kubectl()?;
        kubectl.args(["--namespace", NAMESPACE]).args(args);
        Ok(kubectl)
    };
    let mut wait = ask(&["rollout", "status", &deployment, READY])?;
    if xtask::command::run(wait.stdout(Stdio::null()))?.success() {
        await_old_pods_deleted(cluster)?;
        return Ok(true);
    }
    for args in [
        &["get", "pods", "--output=wide"][..],
        &["get", "events", "--sort-by=.lastTimestamp"],
        &["logs", &deployment, "--tail=20"],
    ] {
        xtask::command::run(&mut ask(args)?)?;
    }
    println!("{NAMESPACE}/{NAME}: not ready");
    Ok(false)
}

/// Waits until the previous operator pods are gone. A terminating pod may still be the leader and act on its old
/// configuration. Member pods that it creates with an unavailable image would remain stuck.
fn await_old_pods_deleted(cluster: &Target) -> Result<(), Box<dyn Error>> {
    let mut kubectl = cluster.kubectl()?;
    kubectl.args(["--namespace", NAMESPACE, "get", "pods", "--output=json"]);
    kubectl.arg(format!("--selector=app.kubernetes.io/name={NAME}"));
    let pods: Value = serde_json::from_str(&xtask::command::output(&mut kubectl)?)?;
    let mut wait = cluster.kubectl()?;
    wait.args(["--namespace", NAMESPACE, "wait", "--for=delete"]);
    wait.arg("--timeout=60s");
    let mut leaving = false;
    for pod in pods["items"].as_array().into_iter().flatten() {
        let metadata = &pod["metadata"];
        if let (Some(name), Some(_)) = (
            metadata["name"].as_str(),
            metadata["deletionTimestamp"].as_str(),
        ) {
            leaving = true;
            wait.arg(format!("pod/{name}"));
        }
    }
    if leaving {
        xtask::command::output(&mut wait)?;
    }
    Ok(())
}
