//! Searches all orders of Secret writes, volume refreshes and restarts. The task keeps nothing in memory, so the search
//! covers a crash at every step.

use std::collections::BTreeSet;

use super::*;

const CLIENT_WAIT: SignedDuration = SignedDuration::from_mins(5);

/// Each `Phase` is the one whose content that copy has.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct World {
    rotation: Rotation,
    now: Timestamp,
    secret: Phase,
    /// The mounted files, from which etcd reads its certificate, and the bundle that etcd has read at its start.
    members: [(Phase, Phase); 3],
    application: Phase,
}

impl World {
    fn is_verified(&self) -> bool {
        let phase = self.rotation.phase;
        let passes = |(mounted, loaded): &(Phase, Phase)| {
            let accepts = |it: &Probe| {
                mounted.signer() == phase.signer() && loaded.trusted().contains(&it.presents)
            };
            phase
                .probes()
                .iter()
                .all(|it| accepts(it) == it.is_accepted)
        };
        self.secret == phase && self.members.iter().all(passes)
    }

    fn successors(&self, step: Step) -> Vec<Self> {
        let mut all = vec![
            Self {
                secret: self.rotation.phase,
                ..self.clone()
            },
            Self {
                application: self.secret,
                ..self.clone()
            },
        ];
        for (member, (mounted, loaded)) in self.members.into_iter().enumerate() {
            for changed in [(self.secret, loaded), (mounted, mounted)] {
                let mut next = self.clone();
                next.members[member] = changed;
                all.push(next);
            }
        }
        match step {
            Step::AwaitClients(now) => all.push(Self {
                now,
                application: self.secret,
                ..self.clone()
            }),
            Step::Advance(rotation) if self.is_verified() => all.push(Self {
                rotation,
                ..self.clone()
            }),
            Step::Advance(_) | Step::Done => {}
        }
        all
    }
}

#[test]
fn all_parties_trust_each_other_throughout_and_the_old_ca_is_dropped() {
    let (mut open, mut seen, mut finished) = (vec![World::default()], BTreeSet::new(), 0);
    while let Some(world) = open.pop() {
        if !seen.insert(world.clone()) {
            continue;
        }
        let parties = [
            &world.members[..],
            &[
                (world.application, world.application),
                (world.secret, world.secret),
            ],
        ]
        .concat();
        for (presented, _) in &parties {
            assert!(
                parties
                    .iter()
                    .all(|it| it.1.trusted().contains(&presented.signer())),
                "{world:?}"
            );
        }
        let step = world.rotation.step("task", CLIENT_WAIT, world.now);
        if step == Step::Done {
            assert_eq!(world.members, [(Phase::DropOld, Phase::DropOld); 3]);
            assert_ne!(
                world.rotation.step("another", CLIENT_WAIT, world.now),
                Step::Done
            );
            finished += 1;
        } else {
            let successors = world.successors(step);
            assert!(successors.iter().any(|it| *it != world), "stuck: {world:?}");
            open.extend(successors);
        }
    }
    assert!(finished > 0);
}
