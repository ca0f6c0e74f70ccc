//! A model checker for the upgrade decision.
//!
//! Each test searches all states that are reachable within a fault budget. The environment can crash the engine, stop
//! and evict members, change the leader, expire timeouts, serve stale observations, fail snapshots, change the target,
//! pause and acknowledge. Every action is checked for safety and every state for liveness. A violation is reported with
//! its shortest trace.

#![allow(
    clippy::panic,
    clippy::print_stdout,
    clippy::needless_pass_by_value,
    reason = "test code"
)]

mod key;
mod model;
mod search;

use model::{Broken, Budget, Change, Setup, Versions};
use search::explore;

fn budget(faults: impl FnOnce(&mut Budget)) -> Budget {
    let mut budget = Budget::default();
    faults(&mut budget);
    budget
}

/// Searches an upgrade and a rollback, prints the number of states, and panics on a violation.
fn search(name: &str, setup: Setup) {
    search_changes(name, &[Change::Up, Change::Down], setup);
}

fn search_changes(name: &str, changes: &[Change], setup: Setup) {
    for change in changes {
        let change = *change;
        let setup = Setup {
            change,
            ..setup.clone()
        };
        let started = std::time::Instant::now();
        let size = explore(&setup).unwrap_or_else(|violation| panic!("{name}: {violation}"));
        let (members, took) = (setup.members, started.elapsed().as_secs_f32());
        println!("{name}, {members} members, {change:?}: {size} states, {took:.1} s");
        assert!(size >= 10, "{name}: the search reached too few states");
    }
}

fn setup(members: usize, budget: Budget) -> Setup {
    Setup {
        members,
        budget,
        ..Setup::default()
    }
}

#[test]
fn undisturbed() {
    for members in [1, 3, 5] {
        search("undisturbed", setup(members, Budget::default()));
    }
}

#[test]
fn engine_crashes_and_observations_are_stale() {
    for members in [1, 3] {
        search(
            "crashes and stale observations",
            setup(
                members,
                budget(|b| (b.crash, b.stale, b.leader) = (2, 1, 1)),
            ),
        );
    }
    search(
        "crashes",
        setup(5, budget(|b| (b.crash, b.leader) = (2, 1))),
    );
}

#[test]
fn the_target_flips() {
    for members in [1, 3] {
        search(
            "flips",
            setup(members, budget(|b| (b.flip, b.crash, b.stale) = (2, 1, 1))),
        );
    }
    search("flips", setup(5, budget(|b| b.flip = 1)));
}

#[test]
fn members_fail_and_recover() {
    for members in [1, 3] {
        search(
            "failing members",
            setup(members, budget(|b| (b.fail, b.flip, b.leader) = (2, 1, 1))),
        );
    }
    search(
        "failing members",
        setup(5, budget(|b| (b.fail, b.crash) = (2, 1))),
    );
}

#[test]
fn the_new_version_does_not_start() {
    for members in [1, 3] {
        let bad = Setup {
            broken: Broken::Version,
            ..setup(
                members,
                budget(|b| (b.crash, b.flip, b.fail, b.acknowledge) = (1, 1, 1, 1)),
            )
        };
        search("bad version", bad);
    }
}

#[test]
fn deadlines_pass() {
    for members in [1, 3] {
        search(
            "deadlines",
            setup(
                members,
                budget(|b| (b.expire, b.crash, b.fail, b.flip) = (2, 1, 1, 1)),
            ),
        );
    }
}

/// A member or a snapshot cannot time out before it has started.
#[test]
fn volumes_are_slow_and_snapshots_are_queued() {
    for members in [1, 3] {
        let slow = Setup {
            slow: true,
            ..setup(members, budget(|b| b.expire = 2))
        };
        let changes = [Change::Up, Change::Down, Change::Same];
        search_changes("slow volumes", &changes, slow);
        let changing = Setup {
            slow: true,
            ..setup(members, budget(|b| (b.expire, b.flip) = (1, 1)))
        };
        search_changes("slow volumes, changes", &changes, changing);
    }
}

/// Between the patch of a pod and its restart, the old etcd process still responds.
#[test]
fn members_are_restarted_in_place() {
    let faults = [
        (
            Broken::Nothing,
            budget(|b| (b.crash, b.stale, b.fail) = (1, 1, 1)),
        ),
        (Broken::Nothing, budget(|b| (b.expire, b.flip) = (1, 1))),
        (
            Broken::Version,
            budget(|b| (b.crash, b.acknowledge) = (1, 1)),
        ),
    ];
    for (broken, budget) in faults {
        for (members, versions) in [
            (1, Versions::SHIPPED),
            (3, Versions::SHIPPED),
            (1, Versions::WITH_JOB),
            (3, Versions::WITH_JOB),
        ] {
            search(
                "in place",
                Setup {
                    in_place: true,
                    versions,
                    broken,
                    ..setup(members, budget.clone())
                },
            );
        }
    }
}

#[test]
fn snapshots_fail() {
    for members in [1, 3] {
        let halted = budget(|b| {
            (b.snapshot, b.reject, b.crash, b.expire, b.acknowledge) = (4, 1, 1, 1, 1);
        });
        search("failing snapshots", setup(members, halted));
        let stale = budget(|b| (b.snapshot, b.reject, b.stale, b.fail) = (2, 1, 1, 1));
        search("stale snapshots", setup(members, stale));
    }
    let none = Setup {
        backup: false,
        ..setup(3, budget(|b| b.crash = 1))
    };
    search("no backup store", none);
}

#[test]
fn user_pauses_and_holds() {
    for members in [1, 3] {
        let faults = || budget(|b| (b.pause, b.flip, b.crash) = (2, 1, 1));
        search("pauses", setup(members, faults()));
        search(
            "last member held",
            Setup {
                hold_last: true,
                ..setup(members, faults())
            },
        );
        let after = Setup {
            pause_after: Some(1),
            ..setup(members, faults())
        };
        search("paused after one", after);
    }
}

#[test]
fn members_diverge() {
    search(
        "divergence",
        setup(
            3,
            budget(|b| (b.diverge, b.crash, b.acknowledge) = (1, 1, 1)),
        ),
    );
}

#[test]
fn links_between_followers_break() {
    let changes = [Change::Up, Change::Down, Change::Same];
    let faults = budget(|b| (b.link, b.expire, b.stale, b.flip) = (1, 1, 1, 1));
    for (members, faults) in [(3, faults), (5, budget(|b| (b.link, b.expire) = (1, 1)))] {
        let without_backup = Setup {
            backup: false,
            ..setup(members, faults)
        };
        search_changes("broken links", &changes, without_backup);
    }
}

#[test]
fn alarms_are_raised_and_cleared() {
    for members in [1, 3] {
        search(
            "alarms",
            setup(members, budget(|b| (b.alarm, b.crash, b.fail) = (2, 1, 1))),
        );
    }
}

/// An evicted pod is recreated from the current template.
#[test]
fn pods_are_evicted() {
    for members in [1, 3] {
        let faults = budget(|b| (b.evict, b.flip, b.crash) = (1, 1, 1));
        search("removed pods", setup(members, faults));
    }
}

#[test]
fn pods_are_evicted_while_the_upgrade_is_paused_or_held() {
    for versions in [Versions::SHIPPED, Versions::WITH_JOB] {
        for (members, hold_last) in [(1, false), (3, false), (3, true)] {
            let faults = budget(|b| (b.evict, b.pause, b.flip) = (1, 1, 1));
            let stopped = Setup {
                versions,
                hold_last,
                backup: false,
                ..setup(members, faults)
            };
            search_changes("evictions, stopped", &[Change::Up], stopped);
        }
    }
}

#[test]
fn the_image_is_wrong_or_missing_and_the_image_vector_changes() {
    for members in [1, 3] {
        let faults = budget(|b| (b.image_vector, b.evict, b.flip, b.crash) = (2, 1, 1, 1));
        let wrong = Setup {
            broken: Broken::Image,
            backup: false,
            ..setup(members, faults)
        };
        search_changes("wrong image", &[Change::Up], wrong);
    }
}

#[test]
fn evictions_move_members_to_a_version_that_does_not_start() {
    for members in [1, 3] {
        let faults = budget(|b| (b.evict, b.flip) = (2, 1));
        let bad = Setup {
            broken: Broken::Version,
            backup: false,
            ..setup(members, faults)
        };
        search_changes("evictions, bad version", &[Change::Up], bad);
    }
}

#[test]
fn admission_rewrites_the_new_image() {
    for members in [1, 3] {
        let faults = budget(|b| (b.flip, b.crash, b.acknowledge) = (1, 1, 1));
        let rewritten = Setup {
            broken: Broken::Admission,
            ..setup(members, faults)
        };
        search_changes("rewritten image", &[Change::Up], rewritten);
    }
}

/// Since 3.6, the previous minor version can read the data only after etcd's downgrade job.
#[test]
fn rollback_requires_the_downgrade_job() {
    let budgets = [
        budget(|_| ()),
        budget(|b| (b.flip, b.crash) = (2, 1)),
        budget(|b| (b.flip, b.fail, b.expire) = (1, 1, 1)),
        budget(|b| (b.flip, b.evict) = (2, 1)),
    ];
    let alone = Setup {
        versions: Versions::WITH_JOB,
        ..setup(
            1,
            budget(|b| (b.flip, b.fail, b.expire, b.evict, b.pause) = (1, 1, 1, 1, 1)),
        )
    };
    search("a downgrade job, alone", alone);
    for members in [1, 3] {
        for faults in &budgets {
            let with_job = Setup {
                versions: Versions::WITH_JOB,
                ..setup(members, faults.clone())
            };
            search("a downgrade job", with_job);
        }
        let bad = Setup {
            versions: Versions::WITH_JOB,
            broken: Broken::Version,
            ..setup(members, budget(|b| (b.flip, b.acknowledge) = (1, 1)))
        };
        search("a downgrade job, bad version", bad);
    }
}

const TEMPLATE_CHANGES: [Change; 3] =
    [Change::Same, Change::UpAndTemplate, Change::DownAndTemplate];

#[test]
fn template_change_undisturbed() {
    for members in [1, 3, 5] {
        for delayed_create in [false, true] {
            let plain = setup(members, Budget::default());
            search_changes(
                "another template",
                &TEMPLATE_CHANGES,
                Setup {
                    delayed_create,
                    ..plain
                },
            );
        }
    }
}

#[test]
fn the_template_changes_at_any_time() {
    for members in [1, 3] {
        let faults = budget(|b| (b.template, b.crash, b.stale) = (2, 1, 1));
        let changes = [Change::Up, Change::Down, Change::Same];
        search_changes("changing templates", &changes, setup(members, faults));
        let delayed_create = Setup {
            delayed_create: true,
            ..setup(members, budget(|b| (b.template, b.flip) = (2, 1)))
        };
        search_changes(
            "templates, and members created late",
            &changes,
            delayed_create,
        );
    }
    let five = setup(5, budget(|b| b.template = 1));
    search_changes("changing templates", &TEMPLATE_CHANGES, five);
}

#[test]
#[ignore = "slow: searches template changes together with failing members, which CI searches separately"]
fn the_template_changes_while_members_fail() {
    for members in [1, 3] {
        let faults = budget(|b| (b.template, b.fail, b.expire) = (1, 2, 1));
        search_changes(
            "another template, failing",
            &TEMPLATE_CHANGES,
            setup(members, faults),
        );
    }
}

#[test]
fn the_new_template_does_not_start() {
    for members in [1, 3] {
        let bad = Setup {
            broken: Broken::Template(1),
            ..setup(
                members,
                budget(|b| (b.template, b.crash, b.fail, b.acknowledge) = (2, 1, 1, 1)),
            )
        };
        search_changes("bad template", &TEMPLATE_CHANGES, bad);
    }
}

/// The new template is the fix: members that fail, possibly all of them, stay down until they get it.
#[test]
fn the_old_template_no_longer_starts() {
    for members in [1, 3] {
        let broken = Setup {
            broken: Broken::Template(0),
            ..setup(members, budget(|b| (b.crash, b.fail, b.expire) = (1, 3, 1)))
        };
        search_changes("broken old template", &[Change::Same], broken);
    }
}

#[test]
fn template_changes_while_the_user_pauses_and_holds() {
    for members in [1, 3] {
        for (hold_last, pause_after) in [(false, None), (true, None), (false, Some(1))] {
            let held = Setup {
                hold_last,
                pause_after,
                ..setup(
                    members,
                    budget(|b| (b.template, b.pause, b.flip) = (1, 1, 1)),
                )
            };
            let changes = [Change::Up, Change::Same];
            search_changes("templates, held", &changes, held);
        }
    }
}

#[test]
fn template_changes_with_alarms_and_diverged_data() {
    for members in [1, 3] {
        let faults = budget(|b| (b.template, b.alarm, b.diverge, b.acknowledge) = (1, 1, 1, 1));
        search_changes(
            "templates, alarms",
            &TEMPLATE_CHANGES,
            setup(members, faults),
        );
    }
}

#[test]
fn all_faults_combined() {
    let faults = budget(|b| (b.fail, b.flip, b.leader, b.expire) = (1, 1, 1, 1));
    search(
        "everything but the snapshot",
        Setup {
            backup: false,
            ..setup(3, faults)
        },
    );
}

#[test]
#[ignore = "slow: searches template and target changes with stale reads or failures in one state space"]
fn all_faults_combined_with_template_changes() {
    let budgets = [
        budget(|b| (b.flip, b.template, b.stale) = (1, 1, 1)),
        budget(|b| (b.flip, b.template, b.fail) = (1, 1, 1)),
    ];
    for faults in budgets {
        let delayed_create = Setup {
            backup: false,
            delayed_create: true,
            ..setup(3, faults)
        };
        search_changes(
            "everything, with templates",
            &TEMPLATE_CHANGES,
            delayed_create,
        );
    }
}

/// Searches tens of millions of states. The other tests cover subsets of them on every run.
#[test]
#[ignore = "takes an hour and 8 GiB: run it after a change of the rules"]
fn all_faults_combined_extended() {
    let at_once = budget(|b| (b.fail, b.flip, b.template, b.stale) = (1, 1, 1, 1));
    let delayed_create = Setup {
        backup: false,
        delayed_create: true,
        ..setup(3, at_once)
    };
    search_changes(
        "everything, with templates",
        &TEMPLATE_CHANGES,
        delayed_create,
    );
    let with_timeouts = budget(|b| (b.fail, b.flip, b.template, b.expire) = (1, 1, 1, 1));
    for broken in [Broken::Version, Broken::Template(1)] {
        let bad = Setup {
            backup: false,
            broken,
            ..setup(3, with_timeouts.clone())
        };
        search_changes("everything, and it does not start", &TEMPLATE_CHANGES, bad);
    }
}
