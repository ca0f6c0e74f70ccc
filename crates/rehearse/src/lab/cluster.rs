//! The temporary cluster: its directory, members and template.

use std::collections::BTreeMap;
use std::fmt;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use druid_common::files::volume::VolumeSpace;
use druid_etcd::data_dir::database_of;
use druid_etcd::shim::Shim;
use druid_etcd_format::settings::{CLUSTER_TOKEN, EtcdSettings};
use druid_upgrade::etcd::cluster::Process;
use druid_upgrade::etcd::member::MemberName;
use druid_upgrade::etcd::member_template::MemberTemplate;
#[cfg(test)]
use druid_upgrade::etcd::member_template::TemplateHash;
use druid_upgrade::etcd::size::read_allowance;
use druid_upgrade::etcd::version::{Minor, Version};
use nix::sys::signal::Signal;
use thiserror::Error;
use tokio::time::{Instant, sleep};

use super::binaries::{Binaries, BinaryError};
use super::config::{Config, InitialClusterState};
use super::events::{Event, EventKind, Events};
use super::seed::{Seed, SeedError, Seeded};
use super::snapshot::Snapshots;
use super::sockets::{self, initial_cluster};
use super::supervisor::{Image, MemberError, Plan, Shared, StopMode, Supervisor};
use super::workdir::WorkDir;
use super::{lock, probe};
use crate::service::Service;

/// The number of members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Size {
    /// No fault tolerance and no mixed-version phase.
    One,
    /// Tolerates one member failure.
    Three,
    /// Tolerates two member failures.
    Five,
}

#[derive(Debug, PartialEq, Eq, Error)]
#[error("unsupported cluster size `{0}`; choose 1, 3 or 5")]
pub(crate) struct ParseSizeError(String);

impl Size {
    pub(crate) fn count(self) -> usize {
        match self {
            Self::One => 1,
            Self::Three => 3,
            Self::Five => 5,
        }
    }

    fn founders(self) -> Vec<MemberName> {
        let name = |number| MemberName(format!("etcd-{number}"));
        (0..self.count()).map(name).collect()
    }
}

impl FromStr for Size {
    type Err = ParseSizeError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "1" => Ok(Self::One),
            "3" => Ok(Self::Three),
            "5" => Ok(Self::Five),
            other => Err(ParseSizeError(other.to_owned())),
        }
    }
}

impl fmt::Display for Size {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.count().fmt(f)
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Spec {
    pub(crate) members: Size,
    /// The initial version of the members and the template.
    pub(crate) version: Version,
    pub(crate) binaries: Binaries,
    /// How this binary re-executes itself as a shim.
    pub(crate) shim: Shim,
    /// The parent of the lab directory. Default: the system's temporary directory.
    pub(crate) parent: Option<PathBuf>,
    /// The fault `bad-image`: a version that exits on startup.
    pub(crate) broken: Option<Version>,
    pub(crate) settings: EtcdSettings<'static>,
    pub(crate) stop_mode: StopMode,
    /// The backup to restore. `None` starts an empty cluster.
    pub(crate) seed: Option<Seed>,
}

#[derive(Debug, Error)]
pub(crate) enum LabError {
    #[error(transparent)]
    Binary(#[from] BinaryError),
    /// The directory cannot be created or written.
    #[error("{path}: {source}; set --dir to a writable directory")]
    Directory { path: PathBuf, source: io::Error },
    /// There is not enough free disk space.
    #[error("{path}: the disk is full; free {} MiB, or set --dir to a directory on another disk", need >> 20)]
    DiskFull {
        path: PathBuf,
        /// The bytes that the members require to start.
        need: u64,
    },
    #[error(
        "{member} exited at startup: {last_words}; run its etcd binary manually to investigate"
    )]
    MemberEnds {
        member: MemberName,
        last_words: String,
    },
    /// The members run but did not form a cluster.
    #[error("the members were not healthy within {} s: {silent}; is this machine overloaded?", after.as_secs())]
    NotFormed { after: Duration, silent: String },
    #[error("member {member} does not exist in the rehearsal cluster")]
    NoSuchMember { member: MemberName },
    #[error("member {member} already exists in the rehearsal cluster; choose another name")]
    NameTaken { member: MemberName },
    /// The initial restore failed.
    #[error(transparent)]
    Seed(SeedError),
    #[error(transparent)]
    Member(#[from] MemberError),
}

/// A member whose name is free, and that has not joined yet.
#[derive(Debug)]
pub(crate) struct NewMember {
    name: MemberName,
}

impl NewMember {
    /// Returns the peer URL for `MemberAdd`.
    pub(crate) fn peer_url(&self) -> String {
        sockets::peer_url(&self.name)
    }
}

/// A running cluster. Dropping it kills every process and removes the directory.
#[derive(Debug)]
pub(crate) struct Lab {
    spec: Spec,
    shared: Shared,
    members: BTreeMap<MemberName, Supervisor>,
    /// Processes that the platform does not manage.
    strays: Mutex<BTreeMap<MemberName, Supervisor>>,
    snapshots: Snapshots,
    seeded: Option<Seeded>,
    /// Declared last, so that the directory is removed after all writers have stopped.
    dir: WorkDir,
}

/// The timeout for the bootstrap of an empty cluster.
const FORMING: Duration = Duration::from_secs(30);
/// Two preallocated WAL segments, the database and some headroom.
const DISK_PER_MEMBER: u64 = 160 << 20;

/// The directory of a lab, with the backup restored. No member runs yet, so any etcd version can follow.
#[derive(Debug)]
pub(crate) struct Site {
    dir: WorkDir,
    seeded: Option<Seeded>,
}

impl Site {
    /// The arguments are those of the [`Spec`] that will start on the site.
    pub(crate) async fn prepare(
        members: Size,
        parent: Option<&Path>,
        seed: Option<Seed>,
    ) -> Result<Self, LabError> {
        let parent = parent.map_or_else(std::env::temp_dir, Path::to_owned);
        let dir = directory(members, &parent)?;
        let Some(seed) = seed else {
            return Ok(Self { dir, seeded: None });
        };

        let planted = seed.plant(dir, members.founders(), CLUSTER_TOKEN).await;
        let (dir, seeded) = planted.map_err(|error| unseeded(members, &parent, error))?;
        Ok(Self {
            dir,
            seeded: Some(seeded),
        })
    }

    /// Returns the cluster version in the restored full snapshot.
    pub(crate) fn backup_version(&self) -> Option<Minor> {
        self.seeded.as_ref()?.replayed.base.cluster_version
    }
}

impl Lab {
    /// Starts the members on a new site, and waits until each is healthy.
    #[cfg(test)]
    pub(crate) async fn start(spec: Spec) -> Result<Self, LabError> {
        Self::start_at(spec, None).await
    }

    /// Starts the members, and waits until each is healthy. Prepares a site unless the caller has done so.
    pub(crate) async fn start_at(spec: Spec, site: Option<Site>) -> Result<Self, LabError> {
        let program = spec.binaries.resolve(spec.version).await?;
        let image = Image {
            member_template: MemberTemplate::plain(spec.version),
            program,
        };
        let site = match site {
            Some(site) => site,
            None => Site::prepare(spec.members, spec.parent.as_deref(), spec.seed.clone()).await?,
        };

        let lab = Self::boot(spec, &image, site)?;
        lab.formed().await?;
        Ok(lab)
    }

    fn boot(spec: Spec, image: &Image, site: Site) -> Result<Self, LabError> {
        let Site { dir, seeded } = site;
        let founders = spec.members.founders();
        let mut lab = Self {
            shared: Shared {
                template: Arc::new(Mutex::new(image.clone())),
                processes: Arc::default(),
                events: Events::default(),
                service: Service::default(),
            },
            members: BTreeMap::new(),
            strays: Mutex::default(),
            snapshots: Snapshots::new(dir.path().to_owned()),
            seeded,
            spec,
            dir,
        };
        let cluster = initial_cluster(&founders);
        for name in founders {
            let plan = lab.plan(&name, &cluster, InitialClusterState::New)?;
            let supervisor = Supervisor::start(plan, image.clone(), lab.shared.clone());
            lab.members.insert(name, supervisor);
        }
        Ok(lab)
    }

    /// Creates the member's directory and configuration.
    fn plan(
        &self,
        name: &MemberName,
        cluster: &str,
        joins: InitialClusterState,
    ) -> Result<Plan, LabError> {
        let home = self.dir.path().join(&name.0);
        // The directory already exists if the member was restored.
        fs::create_dir_all(&home).map_err(|error| unwritable(&home, error))?;

        let data = home.join("data");
        let config = Config::new(name, &data, cluster, joins, self.spec.settings)
            .map_err(|error| unwritable(&home, error.into()))?;
        let stop_mode = match self.spec.members {
            // Clients have no other member to turn to, so a graceful stop would only prolong the outage.
            Size::One => StopMode::Plain,
            Size::Three | Size::Five => self.spec.stop_mode,
        };
        Ok(Plan {
            name: name.clone(),
            shim: self.spec.shim.clone(),
            broken: self.spec.broken,
            stop_mode,
            lab_dir: self.dir().to_owned(),
            client_socket: self.client_socket(name),
            config: Arc::new(Mutex::new(config)),
            config_file: home.join("etcd.yaml"),
            log: home.join("etcd.log"),
            data,
        })
    }

    async fn formed(&self) -> Result<(), LabError> {
        let after = FORMING + self.read_allowance();
        let until = Instant::now() + after;
        loop {
            let mut silent = Vec::new();
            for (name, supervisor) in &self.members {
                self.check_start(name, supervisor)?;
                if !probe::healthy(&self.client_socket(name)).await {
                    silent.push(name.to_string());
                }
            }
            if silent.is_empty() {
                return Ok(());
            }
            if Instant::now() >= until {
                return Err(LabError::NotFormed {
                    after,
                    silent: silent.join(", "),
                });
            }
            sleep(Duration::from_millis(20)).await;
        }
    }

    fn check_start(&self, name: &MemberName, supervisor: &Supervisor) -> Result<(), LabError> {
        let Process::Failing {
            exits, last_words, ..
        } = supervisor.process()
        else {
            return Ok(());
        };
        if last_words
            .to_lowercase()
            .contains("no space left on device")
        {
            return Err(LabError::DiskFull {
                path: self.dir.path().to_owned(),
                need: self.spec.members.count() as u64 * DISK_PER_MEMBER,
            });
        }
        if exits < 2 {
            return Ok(());
        }
        let member = name.clone();
        Err(LabError::MemberEnds { member, last_words })
    }

    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Keeps the directory after the lab shuts down.
    pub(crate) fn keep(&mut self) {
        self.dir.keep();
    }

    pub(crate) fn snapshots(&self) -> &Snapshots {
        &self.snapshots
    }

    /// Returns the result of the initial restore, if any.
    pub(crate) fn seeded(&self) -> Option<&Seeded> {
        self.seeded.as_ref()
    }

    pub(crate) fn events(&self) -> Vec<Event> {
        self.shared.events.all()
    }

    pub(crate) fn service(&self) -> Service {
        self.shared.service.clone()
    }

    /// Returns URLs that do not depend on the working directory, for [`druid_etcd::Endpoint::url_or_socket`].
    pub(crate) fn client_urls(&self) -> BTreeMap<MemberName, String> {
        let url = |name| format!("unix://{}", self.client_socket(name).display());
        let names = self.members.keys();
        names.map(|name| (name.clone(), url(name))).collect()
    }

    pub(super) fn client_socket(&self, name: &MemberName) -> PathBuf {
        self.dir.socket_path(&sockets::client_socket(name))
    }

    pub(crate) fn data_dirs(&self) -> BTreeMap<MemberName, PathBuf> {
        let of = |name: &MemberName| (name.clone(), self.data_dir(name));
        self.members.keys().map(of).collect()
    }

    pub(crate) fn database(&self, name: &MemberName) -> PathBuf {
        database_of(&self.data_dir(name))
    }

    pub(crate) fn data_dir(&self, name: &MemberName) -> PathBuf {
        self.dir().join(&name.0).join("data")
    }

    /// Returns the time to add to a timeout for reading the databases. All of them count, because they share a disk.
    pub(crate) fn read_allowance(&self) -> Duration {
        let files = self
            .members
            .keys()
            .flat_map(|it| self.database(it).metadata());
        read_allowance(files.map(|it| it.len()).sum())
    }

    /// Returns the platform's view of the member processes.
    pub(crate) fn processes(&self) -> BTreeMap<MemberName, Process> {
        self.members
            .iter()
            .map(|(name, supervisor)| (name.clone(), supervisor.process()))
            .collect()
    }

    /// Returns all PIDs, including those of stray members.
    pub(crate) fn pids(&self) -> BTreeMap<MemberName, u32> {
        let strays = lock(&self.strays);
        self.members
            .iter()
            .chain(strays.iter())
            .filter_map(|(name, supervisor)| Some((name.clone(), supervisor.pid()?)))
            .collect()
    }

    /// Returns the template for the next requested restart.
    pub(crate) fn template(&self) -> MemberTemplate {
        lock(&self.shared.template).member_template.clone()
    }

    /// Changes the template except for its version. Restarts no process.
    #[cfg(test)]
    pub(crate) fn ask_for(&self, template: TemplateHash) {
        lock(&self.shared.template).member_template.template = template;
    }

    /// Sets a key in a member's configuration, from its next start on.
    #[cfg(test)]
    pub(crate) fn configure(&self, name: &MemberName, key: &'static str, value: serde_json::Value) {
        let config = &self.members[name].config;
        lock(config).own_keys.insert(key, value);
    }

    /// Changes the template's version. Restarts no process.
    pub(crate) async fn set_template(&self, version: Version) -> Result<(), LabError> {
        if self.template().version == version {
            return Ok(());
        }
        let program = self.spec.binaries.resolve(version).await?;
        {
            let mut image = lock(&self.shared.template);
            image.member_template.version = version;
            image.program = program;
        }
        self.shared.events.push(EventKind::TemplateSet { version });
        Ok(())
    }

    fn member(&self, name: &MemberName) -> Result<&Supervisor, LabError> {
        match self.members.get(name) {
            Some(supervisor) => Ok(supervisor),
            None => Err(LabError::NoSuchMember {
                member: name.clone(),
            }),
        }
    }

    /// See [`Supervisor::restart`].
    pub(crate) async fn restart(
        &self,
        name: &MemberName,
        expected_incarnation: u64,
    ) -> Result<(), LabError> {
        Ok(self.member(name)?.restart(expected_incarnation).await?)
    }

    /// Sends SIGKILL. The supervisor restarts the member.
    pub(crate) fn kill(&self, name: &MemberName) -> Result<(), LabError> {
        self.member(name)?.signal(Signal::SIGKILL);
        Ok(())
    }

    /// Sends SIGSTOP. The member stays in the cluster but does not respond.
    pub(crate) fn pause(&self, name: &MemberName) -> Result<(), LabError> {
        self.member(name)?.signal(Signal::SIGSTOP);
        Ok(())
    }

    /// Sends SIGCONT to a member.
    pub(crate) fn resume(&self, name: &MemberName) -> Result<(), LabError> {
        self.member(name)?.signal(Signal::SIGCONT);
        Ok(())
    }

    /// See [`Supervisor::hold_down`].
    pub(crate) async fn hold_down(&self, name: &MemberName) -> Result<(), LabError> {
        Ok(self.member(name)?.hold_down().await?)
    }

    /// See [`Supervisor::release`].
    #[cfg_attr(not(test), expect(dead_code, reason = "only tests ask for it so far"))]
    pub(crate) async fn release(&self, name: &MemberName) -> Result<(), LabError> {
        Ok(self.member(name)?.release().await?)
    }

    /// See [`Supervisor::flip_byte`].
    pub(crate) async fn flip_byte(&self, name: &MemberName) -> Result<(), LabError> {
        Ok(self.member(name)?.flip_byte().await?)
    }

    /// Names an additional member that the platform does not manage. Add its peer URL to the member list,
    /// then call [`Lab::add_member_process`].
    pub(crate) fn new_member(&self, name: MemberName) -> Result<NewMember, LabError> {
        if self.members.contains_key(&name) || lock(&self.strays).contains_key(&name) {
            return Err(LabError::NameTaken { member: name });
        }
        Ok(NewMember { name })
    }

    /// Starts the member with the template's version, without waiting.
    pub(crate) fn add_member_process(&self, new: NewMember) -> Result<(), LabError> {
        let NewMember { name } = new;
        let cluster = initial_cluster(self.members.keys().chain([&name]));
        let plan = self.plan(&name, &cluster, InitialClusterState::Existing)?;
        let image = lock(&self.shared.template).clone();
        let supervisor = Supervisor::start(plan, image, self.shared.clone());
        lock(&self.strays).insert(name, supervisor);
        Ok(())
    }

    /// Stops every process gracefully, and removes the directory unless it is kept.
    pub(crate) async fn shutdown(self) {
        let strays = std::mem::take(&mut *lock(&self.strays));
        let all: Vec<_> = self.members.values().chain(strays.values()).collect();
        // Stop all members concurrently, so that none waits for a quorum.
        let ends = all.iter().map(|supervisor| supervisor.begin_end());
        for end in ends.collect::<Vec<_>>() {
            let _ = end.await;
        }
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        self.shared.processes.close(Duration::from_secs(2));
    }
}

fn unseeded(members: Size, parent: &Path, error: SeedError) -> LabError {
    if error.is_full_disk() {
        LabError::DiskFull {
            path: parent.to_owned(),
            need: members.count() as u64 * DISK_PER_MEMBER,
        }
    } else {
        LabError::Seed(error)
    }
}

fn directory(members: Size, parent: &Path) -> Result<WorkDir, LabError> {
    let need = members.count() as u64 * DISK_PER_MEMBER;
    // Skip the check if free space is unknown or the file system reports no blocks. A full disk is then detected on
    // write.
    if VolumeSpace::at(parent).is_ok_and(|it| it.total > 0 && it.free < need) {
        let path = parent.to_owned();
        return Err(LabError::DiskFull { path, need });
    }
    WorkDir::new(parent).map_err(|error| unwritable(parent, error))
}

fn unwritable(path: &Path, source: io::Error) -> LabError {
    let path = path.to_owned();
    if source.kind() == io::ErrorKind::StorageFull {
        let need = DISK_PER_MEMBER;
        LabError::DiskFull { path, need }
    } else {
        LabError::Directory { path, source }
    }
}
