//! Powers a worker on and off.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Child;

use super::{Storage, Worker};
use crate::cluster::namespaces::{Namespaces, await_worker, seen};
use crate::cluster::network::Network;
use crate::cluster::node::plan::{Plan, file};
use crate::cluster::node::{NodeError, cgroup, ready};
use crate::cluster::process::{Component, Identity};

impl Worker {
    /// Creates the node's disk and powers the node on for the first time.
    pub(crate) fn create(&self, storage: Storage, pause_image: &Path) -> Result<(), NodeError> {
        self.create_disk(storage)?;
        self.load(pause_image)?;
        self.power_on()
    }

    pub fn is_on(&self) -> bool {
        self.namespaces().is_ok()
    }

    pub(crate) fn namespaces(&self) -> Result<Namespaces, NodeError> {
        let record = std::fs::read(self.init_record()).unwrap_or_default();
        let init = serde_json::from_slice(&record).ok();
        let running = init.filter(Identity::is_running).map(Namespaces::of);
        running.ok_or_else(|| NodeError::PoweredOff(self.name.clone()))
    }

    /// Kills all processes of the node without notifying their peers. Its volumes lose all writes that were not synced.
    /// Container images, logs and Local stores are kept.
    pub fn power_off(&self) -> Result<(), NodeError> {
        let _lock = self.lock()?;
        if self.is_on() {
            // No peer may learn of the I/O errors that follow the cut. The cut precedes the kill, because an exiting
            // process can still cause writes.
            Network::disconnect_worker(&self.control_plane, self.index)?;
            self.cut_disk_power()?;
        }
        self.halt()?;
        self.remount_disk()
    }

    /// Boots the node. It becomes `Ready` a few seconds later; see [`Self::await_ready`].
    pub fn power_on(&self) -> Result<(), NodeError> {
        let _lock = self.lock()?;
        if self.is_on() {
            return Ok(());
        }
        self.halt()?;

        // This completes an interrupted power-off, and syncs all changes made to the volumes while the node was off.
        self.remount_disk()?;
        self.boot().inspect_err(|_| drop(self.halt()))
    }

    fn halt(&self) -> Result<(), NodeError> {
        // The link goes first, because the kernel closes the connections of a killed process.
        Network::disconnect_worker(&self.control_plane, self.index)?;
        if let Ok(namespaces) = self.namespaces() {
            namespaces.init().kill(&self.name)?;
        }
        Ok(cgroup::remove(&self.cgroup())?)
    }

    fn boot(&self) -> Result<(), NodeError> {
        let plan = Plan {
            sets_feature_gates: true,
            layout: &self.cluster,
            network: self.network,
            cgroup: &self.cgroup(),
            role: self.role(),
        };
        plan.write()?;
        cgroup::create_nested(self.control_plane.init(), &self.name)?;
        let namespaces = self.create_namespaces()?;
        self.network
            .connect_worker(&self.control_plane, self.index, &namespaces)?;
        let mut containerd = self.spawn(&namespaces, plan.containerd())?;
        let (layout, inside) = (self.layout(), self.role().files(&seen()));
        let awaited = ready::await_containerd(&namespaces, &inside, &layout, || {
            ready::require_running("containerd", &mut containerd, &layout)
        });
        reap(containerd);
        awaited?;
        let images = self.queued_images();
        images.iter().try_for_each(|it| self.load(it))?;
        for image in &images {
            std::fs::remove_file(image).map_err(file(image))?;
        }
        for component in plan.components() {
            reap(self.spawn(&namespaces, component)?);
        }
        Ok(())
    }

    fn create_namespaces(&self) -> Result<Namespaces, NodeError> {
        let flags =
            "--fork --pid --mount --net --uts --ipc --propagation=slave --kill-child=KILL sh -c";
        let script = [include_str!("boot.sh"), "boot", &self.name];
        let unshare = Component {
            name: "node",
            program: "unshare".into(),
            arguments: flags.split(' ').chain(script).map(str::to_owned).collect(),
        };
        let mut outer = self.spawn(&self.control_plane, unshare)?;
        let namespaces = await_worker(&mut outer, &self.layout());
        reap(outer);
        let namespaces = namespaces?;
        let record = serde_json::json!(namespaces.init()).to_string();
        std::fs::write(self.init_record(), record).map_err(file(&self.init_record()))?;
        Ok(namespaces)
    }

    fn spawn(&self, namespaces: &Namespaces, component: Component) -> Result<Child, NodeError> {
        let group = cgroup::system(self.control_plane.init())?;
        // With one thread, an idle Go process does not spin in search of work.
        let prefix = [
            "GOMAXPROCS=1".to_owned(),
            component.program.display().to_string(),
        ];
        let component = Component {
            name: component.name,
            program: "env".into(),
            arguments: prefix.into_iter().chain(component.arguments).collect(),
        };
        let component = namespaces.inside(component, group.as_deref());
        Ok(component.detached(&self.layout())?)
    }

    fn cgroup(&self) -> String {
        format!("{}/{}", cgroup::name(self.control_plane.init()), self.name)
    }

    fn init_record(&self) -> PathBuf {
        self.layout().directory().join("init.json")
    }

    /// Serializes powering the node on and off across threads and processes. `provision.sh` takes the same lock.
    fn lock(&self) -> Result<File, NodeError> {
        let layout = self.layout();
        File::open(layout.directory())
            .and_then(|directory| directory.lock().map(|()| directory))
            .map_err(file(layout.directory()))
    }
}

/// Collects the exit status in the background, so that a power failure leaves no zombies.
fn reap(mut child: Child) {
    std::thread::spawn(move || child.wait());
}
