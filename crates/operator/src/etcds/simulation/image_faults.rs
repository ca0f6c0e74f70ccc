//! Seeds that mix upgrades with wrong and missing images, image vector changes, a registry mirror, a full database
//! and evictions. Each seed must reach its target once the printed remedies are applied.

use druid_api::names::ACKNOWLEDGE_HALT;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::json;

use super::{Action, ETCDS, Event, Node, Simulation, search};

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum ImageAction {
    /// The operator restarts with this image as `etcd-wrapper`.
    Base(&'static str),
    /// The operator restarts with this image as `etcd-wrapper-next`.
    Next(&'static str),
    /// Sets `spec.etcd.image`.
    Custom(usize, Option<&'static str>),
    Mirror,
    /// The databases grow to nearly their quota.
    FillDatabases,
}

impl Simulation {
    pub(super) fn perform_image_action(&mut self, action: ImageAction) {
        // Another image of the same version restarts no member.
        let names = ETCDS.map(|it| it.0.to_owned());
        self.cluster().older_pods_stay.extend(names);
        match action {
            ImageAction::Base(image) => {
                self.deployment.base_image = Some(image);
                self.restart();
            }
            ImageAction::Next(image) => {
                self.deployment.next_image = Some(image);
                self.restart();
            }
            ImageAction::Custom(of, image) => {
                self.edit(of, |it| it["spec"]["etcd"]["image"] = json!(image));
            }
            ImageAction::Mirror => self.cluster().registry.has_mirror = true,
            ImageAction::FillDatabases => self.cluster().db_size = 7 << 30,
        }
    }

    /// Acknowledges the halt of an Etcd, if there is one.
    pub(super) fn acknowledge(&self, of: usize) {
        self.edit(of, |it| {
            let attempt = it["status"]["upgrade"]["record"]["attempt"].to_string();
            it["metadata"]["annotations"][ACKNOWLEDGE_HALT] = json!(attempt);
        });
    }

    /// Names correct images, raises the quota if necessary, and acknowledges halts.
    pub(super) fn apply_remedies(&mut self) {
        (self.deployment.base_image, self.deployment.next_image) = (None, None);
        self.restart();
        let is_full = self.cluster().db_size > 1;
        for of in 0..ETCDS.len() {
            self.perform_image_action(ImageAction::Custom(of, None));
            if is_full {
                self.edit(of, |it| it["spec"]["etcd"]["quota"] = json!("12Gi"));
            }
            self.acknowledge(of);
        }
    }
}

/// Faults that a revert has to handle if no image check can run.
const REVERTIBLE: [ImageAction; 5] = [
    ImageAction::Next("etcd:3.5.28-missing"),
    ImageAction::Next("etcd:3.5.29-crashes"),
    ImageAction::Next("etcd:3.5.30"),
    ImageAction::Mirror,
    ImageAction::FillDatabases,
];

/// Faults that only the image check or the preflight keeps away from the members.
const DETECTABLE: [ImageAction; 8] = [
    ImageAction::Next("etcd:3.5.27-contains-3.6.15"),
    ImageAction::Next("etcd:3.5.27-missing"),
    ImageAction::Base("etcd:3.4.34-contains-3.6.15"),
    ImageAction::Base("etcd:3.4.42"),
    ImageAction::Custom(0, Some("custom:3.7.2")),
    ImageAction::Custom(1, Some("custom:3.7.2")),
    ImageAction::Custom(0, Some("custom:3.5.31")),
    ImageAction::Custom(0, Some("custom:latest-contains-3.7.2")),
];

fn events(seed: u64) -> Vec<Event> {
    let mut rng = SmallRng::seed_from_u64(seed);
    let (mut all, mut faults) = (Vec::new(), REVERTIBLE.to_vec());
    if seed % 4 == 1 {
        all.push((0, Action::Node(Node::RunsNoJob)));
    } else {
        faults.extend(DETECTABLE);
    }
    let fault = |rng: &mut SmallRng| Action::Image(*faults.choose(rng).unwrap());
    all.push((0, fault(&mut rng)));
    all.push((1000, Action::Upgrade(usize::from(seed % 5 == 4), true)));
    for _ in 0..rng.random_range(3..7) {
        let of = usize::from(rng.random_ratio(1, 4));
        let action = match rng.random_range(0..11) {
            0..3 => fault(&mut rng),
            3..7 => Action::DeletePod(of, rng.random_range(0..ETCDS[of].1)),
            7 => Action::Upgrade(of, rng.random()),
            8 => Action::Pause(of, rng.random()),
            9 => Action::Edit(of),
            _ => Action::Die(rng.random_range(1..8)),
        };
        let longest = *[500, 3000, 20_000].choose(&mut rng).unwrap();
        all.push((rng.random_range(0..longest), action));
    }
    all
}

#[test]
fn whatever_happens_to_images_the_cluster_serves_and_reaches_its_target() {
    search(0..6, events);
}

#[test]
#[ignore = "slow: simulates ten random sequences of image faults beyond the six that CI runs"]
fn the_cluster_reaches_its_target_with_more_seeds() {
    search(6..16, events);
}
