//! Searches every state that the upgrade engine can get into, breadth first, against an environment
//! that crashes the engine, takes members down and brings them back, moves the leader, lets
//! deadlines pass, serves stale observations, spoils snapshots, changes the target, pauses and
//! acknowledges. Every act is checked for safety, every state for liveness; a violation comes with
//! the shortest way to it.

#![allow(
    clippy::panic,
    clippy::print_stdout,
    clippy::needless_pass_by_value,
    reason = "all of it is a test"
)]

mod key;
mod model;
mod search;

use model::{Broken, Budget, Releases, Setup, Way};
use search::explore;

fn budget(spend: impl FnOnce(&mut Budget)) -> Budget {
    let mut budget = Budget::default();
    spend(&mut budget);
    budget
}

/// Runs the search forward and back, prints how large it was, and panics on a violation.
fn search(name: &str, setup: Setup) {
    search_ways(name, &[Way::Up, Way::Down], setup);
}

fn search_ways(name: &str, ways: &[Way], setup: Setup) {
    for way in ways {
        let way = *way;
        let setup = Setup {
            way,
            ..setup.clone()
        };
        let started = std::time::Instant::now();
        let size = explore(&setup).unwrap_or_else(|violation| panic!("{name}: {violation}"));
        let (members, took) = (setup.members, started.elapsed().as_secs_f32());
        println!("{name}, {members} members, {way:?}: {size} states, {took:.1} s");
        assert!(size >= 10, "{name}: the search has not searched");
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
fn the_engine_crashes_and_sees_stale_things() {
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
            broken: Broken::Release,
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

/// What takes longer than any deadline is no failure as long as it has not begun.
#[test]
fn volumes_are_slow_and_others_are_at_work() {
    for members in [1, 3] {
        let slow = Setup {
            slow: true,
            ..setup(members, budget(|b| b.expire = 2))
        };
        let ways = [Way::Up, Way::Down, Way::Same];
        search_ways("slow volumes", &ways, slow);
        let changes = Setup {
            slow: true,
            ..setup(members, budget(|b| (b.expire, b.flip) = (1, 1)))
        };
        search_ways("slow volumes, changes", &ways, changes);
    }
}

/// Between the patch of a pod and its restart, the old etcd answers as if nothing had happened.
#[test]
fn members_are_restarted_in_place() {
    let faults = [
        (
            Broken::Nothing,
            budget(|b| (b.crash, b.stale, b.fail) = (1, 1, 1)),
        ),
        (Broken::Nothing, budget(|b| (b.expire, b.flip) = (1, 1))),
        (
            Broken::Release,
            budget(|b| (b.crash, b.acknowledge) = (1, 1)),
        ),
    ];
    for (broken, budget) in faults {
        for (members, releases) in [
            (1, Releases::SHIPPED),
            (3, Releases::SHIPPED),
            (1, Releases::WITH_JOB),
            (3, Releases::WITH_JOB),
        ] {
            search(
                "in place",
                Setup {
                    in_place: true,
                    releases,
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
fn a_person_pauses_and_holds() {
    for members in [1, 3] {
        let spend = || budget(|b| (b.pause, b.flip, b.crash) = (2, 1, 1));
        search("pauses", setup(members, spend()));
        search(
            "the last one held",
            Setup {
                hold_last: true,
                ..setup(members, spend())
            },
        );
        let after = Setup {
            pause_after: Some(1),
            ..setup(members, spend())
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
fn alarms_come_and_go() {
    for members in [1, 3] {
        search(
            "alarms",
            setup(members, budget(|b| (b.alarm, b.crash, b.fail) = (2, 1, 1))),
        );
    }
}

/// Nodes are drained, and pods removed: what comes is made from the template of now.
#[test]
fn pods_are_removed_by_others() {
    for members in [1, 3] {
        let spend = budget(|b| (b.evict, b.flip, b.crash) = (1, 1, 1));
        search("removed pods", setup(members, spend));
    }
}

#[test]
fn pods_are_evicted_while_the_upgrade_is_paused_or_held() {
    for releases in [Releases::SHIPPED, Releases::WITH_JOB] {
        for (members, hold_last) in [(1, false), (3, false), (3, true)] {
            let spend = budget(|b| (b.evict, b.pause, b.flip) = (1, 1, 1));
            let stopped = Setup {
                releases,
                hold_last,
                backup: false,
                ..setup(members, spend)
            };
            search_ways("evictions, stopped", &[Way::Up], stopped);
        }
    }
}

#[test]
fn the_image_is_wrong_or_missing_and_the_image_vector_changes() {
    for members in [1, 3] {
        let spend = budget(|b| (b.image_vector, b.evict, b.flip, b.crash) = (2, 1, 1, 1));
        let wrong = Setup {
            broken: Broken::Image,
            backup: false,
            ..setup(members, spend)
        };
        search_ways("wrong image", &[Way::Up], wrong);
    }
}

#[test]
fn evictions_move_members_to_a_version_that_does_not_start() {
    for members in [1, 3] {
        let spend = budget(|b| (b.evict, b.flip) = (2, 1));
        let bad = Setup {
            broken: Broken::Release,
            backup: false,
            ..setup(members, spend)
        };
        search_ways("evictions, bad version", &[Way::Up], bad);
    }
}

#[test]
fn admission_rewrites_the_new_image() {
    for members in [1, 3] {
        let spend = budget(|b| (b.flip, b.crash, b.acknowledge) = (1, 1, 1));
        let rewritten = Setup {
            broken: Broken::Admission,
            ..setup(members, spend)
        };
        search_ways("rewritten image", &[Way::Up], rewritten);
    }
}

/// From 3.6 on, a member of the series before reads the data only after etcd's own downgrade job.
#[test]
fn the_way_back_takes_a_downgrade_job() {
    let spends = [
        budget(|_| ()),
        budget(|b| (b.flip, b.crash) = (2, 1)),
        budget(|b| (b.flip, b.fail, b.expire) = (1, 1, 1)),
        budget(|b| (b.flip, b.evict) = (2, 1)),
    ];
    let alone = Setup {
        releases: Releases::WITH_JOB,
        ..setup(
            1,
            budget(|b| (b.flip, b.fail, b.expire, b.evict, b.pause) = (1, 1, 1, 1, 1)),
        )
    };
    search("a downgrade job, alone", alone);
    for members in [1, 3] {
        for spend in &spends {
            let with_job = Setup {
                releases: Releases::WITH_JOB,
                ..setup(members, spend.clone())
            };
            search("a downgrade job", with_job);
        }
        let bad = Setup {
            releases: Releases::WITH_JOB,
            broken: Broken::Release,
            ..setup(members, budget(|b| (b.flip, b.acknowledge) = (1, 1)))
        };
        search("a downgrade job, bad version", bad);
    }
}

const ROLLS: [Way; 3] = [Way::Same, Way::UpAndTemplate, Way::DownAndTemplate];

#[test]
fn another_template_undisturbed() {
    for members in [1, 3, 5] {
        for late in [false, true] {
            let plain = setup(members, Budget::default());
            search_ways("another template", &ROLLS, Setup { late, ..plain });
        }
    }
}

#[test]
fn the_template_changes_at_any_time() {
    for members in [1, 3] {
        let spend = budget(|b| (b.template, b.crash, b.stale) = (2, 1, 1));
        let ways = [Way::Up, Way::Down, Way::Same];
        search_ways("changing templates", &ways, setup(members, spend));
        let late = Setup {
            late: true,
            ..setup(members, budget(|b| (b.template, b.flip) = (2, 1)))
        };
        search_ways("templates, and members created late", &ways, late);
    }
    let five = setup(5, budget(|b| b.template = 1));
    search_ways("changing templates", &ROLLS, five);
}

#[test]
fn the_template_changes_while_members_fail() {
    for members in [1, 3] {
        let spend = budget(|b| (b.template, b.fail, b.expire) = (1, 2, 1));
        search_ways("another template, failing", &ROLLS, setup(members, spend));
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
        search_ways("bad template", &ROLLS, bad);
    }
}

/// What is asked for is the cure: members that are down stay so until they get it, all of them
/// maybe.
#[test]
fn the_old_template_does_not_start_any_more() {
    for members in [1, 3] {
        let worn = Setup {
            broken: Broken::Template(0),
            ..setup(members, budget(|b| (b.crash, b.fail, b.expire) = (1, 3, 1)))
        };
        search_ways("worn template", &[Way::Same], worn);
    }
}

#[test]
fn a_template_is_rolled_out_while_a_person_pauses_and_holds() {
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
            let ways = [Way::Up, Way::Same];
            search_ways("templates, held", &ways, held);
        }
    }
}

#[test]
fn a_template_is_rolled_out_with_alarms_and_other_data() {
    for members in [1, 3] {
        let spend = budget(|b| (b.template, b.alarm, b.diverge, b.acknowledge) = (1, 1, 1, 1));
        search_ways("templates, alarms", &ROLLS, setup(members, spend));
    }
}

#[test]
fn everything_at_once() {
    let most = budget(|b| (b.fail, b.flip, b.leader, b.expire) = (1, 1, 1, 1));
    search(
        "everything but the snapshot",
        Setup {
            backup: false,
            ..setup(3, most)
        },
    );
}

#[test]
fn everything_at_once_and_templates() {
    let spends = [
        budget(|b| (b.flip, b.template, b.stale) = (1, 1, 1)),
        budget(|b| (b.flip, b.template, b.fail) = (1, 1, 1)),
    ];
    for spend in spends {
        let late = Setup {
            backup: false,
            late: true,
            ..setup(3, spend)
        };
        search_ways("everything, with templates", &ROLLS, late);
    }
}

/// Tens of millions of states. What is above searches parts of it on every run.
#[test]
#[ignore = "takes an hour and 8 GiB: run it after a change of the rules"]
fn everything_at_once_at_length() {
    let at_once = budget(|b| (b.fail, b.flip, b.template, b.stale) = (1, 1, 1, 1));
    let late = Setup {
        backup: false,
        late: true,
        ..setup(3, at_once)
    };
    search_ways("everything, with templates", &ROLLS, late);
    let in_time = budget(|b| (b.fail, b.flip, b.template, b.expire) = (1, 1, 1, 1));
    for broken in [Broken::Release, Broken::Template(1)] {
        let bad = Setup {
            backup: false,
            broken,
            ..setup(3, in_time.clone())
        };
        search_ways("everything, and it does not start", &ROLLS, bad);
    }
}
