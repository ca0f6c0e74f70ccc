//! Tests for `initialize`.

use std::time::Duration;

use druid_backup_core::history::History;
use druid_etcd_format::Revision;
use druid_etcd_format::data_dir::summary::DataSummary;
use druid_upgrade::etcd::version::Minor;

use super::*;
use crate::data_loss::DataPolicy;
use crate::history::PeerHistory;
use crate::lease::{self, RunHistory};
use crate::recovery::{Instruction, Memory, Order, OrderProgress};
use crate::replaced_objects::Mismatch;
use crate::set_back::PeerData;
use crate::shared::{Shared, Sharing};

fn revision(number: i64) -> Revision {
    Revision::new(number).unwrap()
}

fn readable(log: OnDemand<Revision>, deep: OnDemand<()>) -> Data {
    Data::Readable {
        database: revision(50),
        log,
        deep,
    }
}

fn broken() -> String {
    "broken".to_owned()
}

/// The first start of a single member without a backup store.
pub(super) fn inputs() -> StartInputs {
    StartInputs {
        volume: Volume::Ours,
        data: Data::Absent,
        rebuilt: OnDemand::Broken(broken()),
        memory: None,
        held: false,
        ran: RunHistory::Never,
        instruction: LeaseInstruction::Nothing,
        store: Store::None,
        backup_history: OnDemand::Found(History::Same),
        cluster: Cluster::Silent,
        others: PeerHistory::NeverRan,
        peers: Some(vec![PeerData::Current; 2]),
        is_multi_member: false,
        sharing: Sharing::default(),
        origin: Origin::New,
        unknown_member: None,
        unlisted_peer: None,
        mode: Mode::Full,
        accept_empty_store: false,
        data_policy: DataPolicy::Protected,
        inherited_data: None,
    }
}

fn all_data() -> Vec<Data> {
    let mut all = vec![
        Data::Absent,
        Data::Incomplete,
        Data::Locked,
        Data::Broken(broken()),
    ];
    let logs = [
        OnDemand::NotYet,
        OnDemand::Found(revision(50)),
        OnDemand::Found(revision(60)),
        OnDemand::Broken(broken()),
    ];
    for log in logs {
        for deep in [
            OnDemand::NotYet,
            OnDemand::Found(()),
            OnDemand::Broken(broken()),
        ] {
            all.push(readable(log.clone(), deep));
        }
    }
    all
}

const CLUSTERS: [Cluster; 10] = [
    Cluster::OtherCluster,
    Cluster::SetBack,
    Cluster::OtherData,
    Cluster::Elsewhere,
    Cluster::NotYet,
    Cluster::Listed,
    Cluster::Added,
    Cluster::NotListed,
    Cluster::Taken,
    Cluster::Silent,
];

/// Returns every combination of data, store, Lease and peer states.
fn all_inputs() -> Vec<StartInputs> {
    let holds = |it| Store::Holds(revision(it));
    let unknown = || "503".to_owned();
    let stores = [
        Store::None,
        Store::NotYet,
        Store::Unknown(unknown()),
        Store::Empty,
        Store::Contested(unknown()),
        holds(50),
        holds(60),
    ];
    let rans = [
        RunHistory::Before,
        RunHistory::Never,
        RunHistory::Unknown(unknown()),
        RunHistory::NotKept,
    ];
    let all_others = [
        PeerHistory::NotYet,
        PeerHistory::NeverRan,
        PeerHistory::Ran("b".into()),
        PeerHistory::Unknown("b".into(), unknown()),
    ];
    let mut all = vec![inputs()];
    let mut vary = |values: &dyn Fn(&StartInputs) -> Vec<StartInputs>| {
        all = all.iter().flat_map(values).collect();
    };
    let each = |inputs: &StartInputs,
                changes: usize,
                change: &dyn Fn(&mut StartInputs, usize)|
     -> Vec<StartInputs> {
        let changed = |it| {
            let mut inputs = inputs.clone();
            change(&mut inputs, it);
            inputs
        };
        (0..changes).map(changed).collect()
    };
    let data = all_data();
    vary(&|it| each(it, data.len(), &|it, n| it.data = data[n].clone()));
    vary(&|it| each(it, stores.len(), &|it, n| it.store = stores[n].clone()));
    vary(&|it| each(it, CLUSTERS.len(), &|it, n| it.cluster = CLUSTERS[n]));
    vary(&|it| each(it, rans.len(), &|it, n| it.ran = rans[n].clone()));
    vary(&|it| each(it, 4, &|it, n| it.others = all_others[n].clone()));
    let rebuilt = [
        OnDemand::NotYet,
        OnDemand::Broken(broken()),
        OnDemand::Found(revision(55)),
    ];
    vary(&|it| each(it, 3, &|it, n| it.rebuilt = rebuilt[n].clone()));
    vary(&|it| {
        each(it, 4, &|it, n| {
            (it.is_multi_member, it.accept_empty_store) = (n & 1 != 0, n & 2 != 0);
        })
    });
    all
}

fn had_data(inputs: &StartInputs) -> bool {
    !matches!(inputs.data, Data::Absent | Data::Incomplete)
}

#[test]
fn invariants_hold_for_every_combination() {
    let all = all_inputs();
    assert_eq!(all.len(), 16 * 7 * 10 * 4 * 4 * 3 * 4);
    for inputs in all {
        let answers = !matches!(inputs.cluster, Cluster::Silent | Cluster::NotYet);
        let new = match decide(&inputs) {
            Ok(Decision::Do(action)) => match action {
                Action::Keep => matches!(inputs.data, Data::Readable { .. }),
                Action::Rebuild => {
                    had_data(&inputs) && inputs.rebuilt == OnDemand::Found(revision(55))
                }
                Action::Restore => {
                    !inputs.is_multi_member && matches!(inputs.store, Store::Holds(_))
                }
                Action::Begin => {
                    let nothing = !had_data(&inputs) && inputs.ran != RunHistory::Before;
                    let first = matches!(inputs.ran, RunHistory::Never | RunHistory::NotKept)
                        && inputs.others == PeerHistory::NeverRan
                        && !answers;
                    matches!(inputs.store, Store::None | Store::Empty)
                        && (nothing || inputs.accept_empty_store)
                        && (!inputs.is_multi_member || nothing && first)
                }
                Action::Follow => inputs.is_multi_member && !had_data(&inputs) && answers,
                Action::Join | Action::Rejoin => inputs.is_multi_member && answers,
                Action::Alone | Action::Clone | Action::StartEmpty => false,
            },
            Ok(Decision::Obey(..)) => false,
            Ok(Decision::Wait(_)) => !had_data(&inputs),
            Ok(Decision::Refuse(_)) => true,
            Err(probe) => match (probe, &inputs.data) {
                (Probe::Log, Data::Readable { log, .. }) => *log == OnDemand::NotYet,
                (Probe::Deep, Data::Readable { deep, .. }) => *deep == OnDemand::NotYet,
                (Probe::Log | Probe::Deep, _) => false,
                (Probe::Rebuilt, _) => inputs.rebuilt == OnDemand::NotYet,
                (Probe::Store, _) => inputs.store == Store::NotYet,
                (Probe::Peers(_), _) => inputs.peers.is_none(),
                (Probe::History(_), _) => inputs.backup_history == OnDemand::NotYet,
                (Probe::Cluster, _) => inputs.cluster == Cluster::NotYet,
                (Probe::Others, _) => inputs.others == PeerHistory::NotYet,
            },
        };
        assert!(new, "{:?} {inputs:?}", decide(&inputs));
    }
}

#[test]
fn validated_data_that_is_not_behind_the_store_is_never_replaced() {
    let whole = readable(OnDemand::Found(revision(60)), OnDemand::Found(()));
    for inputs in all_inputs().into_iter().filter(|it| it.data == whole) {
        let replaced = matches!(decide(&inputs), Ok(Decision::Do(it)) if it != Action::Keep);
        // The running cluster has all the data that these members could have.
        let no_voter = matches!(
            inputs.cluster,
            Cluster::NotListed | Cluster::Elsewhere | Cluster::SetBack
        );
        assert_eq!(replaced, inputs.is_multi_member && no_voter, "{inputs:?}");
    }
}

#[test]
fn single_member_decisions() {
    let holds = |it| Store::Holds(revision(it));
    let fresh = || readable(OnDemand::NotYet, OnDemand::NotYet);
    let log = |it| readable(OnDemand::Found(revision(it)), OnDemand::NotYet);
    let deep = |it| readable(OnDemand::NotYet, it);
    let act = |it| Ok(Decision::Do(it));
    let ask = |it| Ok(Decision::Refuse(it));
    for (data, store, mode, expected) in [
        (fresh(), holds(50), Mode::Sanity, act(Action::Keep)),
        (fresh(), holds(60), Mode::Sanity, Err(Probe::Log)),
        (log(60), holds(60), Mode::Sanity, act(Action::Keep)),
        (log(60), holds(60), Mode::Full, Err(Probe::Deep)),
        (log(59), holds(60), Mode::Full, act(Action::Restore)),
        (fresh(), Store::None, Mode::Sanity, act(Action::Keep)),
        (fresh(), Store::Empty, Mode::Full, Err(Probe::Deep)),
        (
            deep(OnDemand::Found(())),
            Store::Empty,
            Mode::Full,
            act(Action::Keep),
        ),
        (
            deep(OnDemand::Broken(broken())),
            holds(50),
            Mode::Full,
            act(Action::Restore),
        ),
        (Data::Absent, holds(50), Mode::Full, act(Action::Restore)),
        (Data::Absent, Store::Empty, Mode::Full, act(Action::Begin)),
        (
            Data::Incomplete,
            Store::None,
            Mode::Full,
            act(Action::Begin),
        ),
        (
            Data::Broken(broken()),
            Store::None,
            Mode::Full,
            ask(Refusal::NoBackup { broken: broken() }),
        ),
        (
            Data::Broken(broken()),
            Store::Empty,
            Mode::Full,
            ask(Refusal::StoreEmpty { broken: broken() }),
        ),
        (Data::Locked, holds(50), Mode::Sanity, ask(Refusal::Locked)),
    ] {
        let it = StartInputs {
            data,
            store,
            mode,
            ..inputs()
        };
        assert_eq!(decide(&it), expected, "{it:?}");
    }
}

#[test]
fn unreachable_store_is_not_treated_as_empty() {
    let fresh = readable(OnDemand::NotYet, OnDemand::NotYet);
    for data in [Data::Absent, Data::Broken(broken()), fresh] {
        let store = Store::Unknown("503".to_owned());
        let next = decide(&StartInputs {
            data,
            store,
            ..inputs()
        });
        assert!(matches!(
            next,
            Ok(Decision::Refuse(Refusal::StoreUnknown { .. }))
        ));
    }
}

#[test]
fn backups_of_another_history_do_not_replace_the_data() {
    let of = |continued, deep| {
        decide(&StartInputs {
            data: readable(OnDemand::Found(revision(50)), deep),
            store: Store::Holds(revision(60)),
            backup_history: continued,
            ..inputs()
        })
    };
    let whole = || OnDemand::Found(());
    let act = |it| Ok(Decision::Do(it));
    assert_eq!(
        of(OnDemand::NotYet, whole()),
        Err(Probe::History(revision(50)))
    );
    assert_eq!(
        of(OnDemand::Found(History::Same), whole()),
        act(Action::Restore)
    );
    assert_eq!(
        of(OnDemand::Found(History::Other), whole()),
        act(Action::Keep)
    );
    let unproven = of(OnDemand::Found(History::Unknown), whole());
    assert!(matches!(
        unproven,
        Ok(Decision::Refuse(Refusal::UnknownHistory { .. }))
    ));
    let silent = of(OnDemand::Broken("503".to_owned()), whole());
    assert!(matches!(
        silent,
        Ok(Decision::Refuse(Refusal::StoreUnknown { .. }))
    ));
    // If the data is also corrupt, the newer backup is the only copy left.
    let broken = of(OnDemand::Found(History::Other), OnDemand::Broken(broken()));
    assert_eq!(broken, act(Action::Restore));
}

#[test]
fn corrupt_wal_is_rebuilt_unless_the_backup_is_newer() {
    for data in [
        readable(OnDemand::Broken(broken()), OnDemand::Broken(broken())),
        Data::Broken(broken()),
    ] {
        for (store, expected) in [
            (Store::None, Action::Rebuild),
            (Store::Empty, Action::Rebuild),
            (Store::Holds(revision(40)), Action::Rebuild),
            (Store::Holds(revision(55)), Action::Rebuild),
            (Store::Holds(revision(56)), Action::Restore),
        ] {
            let it = StartInputs {
                data: data.clone(),
                rebuilt: OnDemand::Found(revision(55)),
                store,
                ..inputs()
            };
            assert_eq!(decide(&it), Ok(Decision::Do(expected)), "{it:?}");
        }
    }
}

fn one_of_three(
    data: Data,
    store: Store,
    cluster: Cluster,
    ran: RunHistory,
) -> Result<Decision, Probe> {
    decide(&StartInputs {
        data,
        store,
        cluster,
        ran,
        is_multi_member: true,
        mode: Mode::Sanity,
        ..inputs()
    })
}

#[test]
fn multi_member_decisions() {
    let old = || readable(OnDemand::Found(revision(50)), OnDemand::NotYet);
    let holds = || Store::Holds(revision(60));
    let of = one_of_three;
    let silent = Cluster::Silent;
    for (data, store, cluster, ran, expected) in [
        (
            old(),
            holds(),
            Cluster::Listed,
            RunHistory::Before,
            Action::Keep,
        ),
        (old(), holds(), silent, RunHistory::Before, Action::Keep),
        (
            old(),
            holds(),
            Cluster::NotListed,
            RunHistory::Never,
            Action::Join,
        ),
        (
            Data::Absent,
            holds(),
            Cluster::Listed,
            RunHistory::Before,
            Action::Rejoin,
        ),
        (
            Data::Broken(broken()),
            Store::None,
            Cluster::Listed,
            RunHistory::Before,
            Action::Rejoin,
        ),
        (
            Data::Absent,
            holds(),
            Cluster::Added,
            RunHistory::Never,
            Action::Follow,
        ),
        (
            old(),
            holds(),
            Cluster::Elsewhere,
            RunHistory::Before,
            Action::Rejoin,
        ),
        (
            Data::Absent,
            Store::Empty,
            silent,
            RunHistory::Never,
            Action::Begin,
        ),
    ] {
        let next = of(data, store, cluster, ran);
        assert_eq!(next, Ok(Decision::Do(expected)));
    }
}

#[test]
fn member_without_data_or_quorum_does_not_bootstrap() {
    let (of, silent) = (one_of_three, Cluster::Silent);
    for (data, store, ran) in [
        (Data::Absent, Store::Holds(revision(60)), RunHistory::Never),
        (Data::Absent, Store::None, RunHistory::Before),
        (Data::Broken(broken()), Store::Empty, RunHistory::Never),
    ] {
        let next = of(data, store, silent, ran);
        let asks = matches!(next, Ok(Decision::Refuse(Refusal::NoQuorum { .. })));
        assert!(asks, "{next:?}");
    }
    let unread = RunHistory::Unknown("503".to_owned());
    let next = of(Data::Absent, Store::None, silent, unread);
    assert!(matches!(next, Ok(Decision::Wait(Wait::Lease { .. }))));
}

fn instruction(order: Order) -> LeaseInstruction {
    LeaseInstruction::Order(Instruction::new("t", order))
}

#[test]
fn recovery_order_takes_precedence() {
    let data = || readable(OnDemand::NotYet, OnDemand::Found(()));
    let begun = |order| Some(Instruction::new("t", order).begin(order));
    let of = |order, cluster, memory| {
        let it = StartInputs {
            data: data(),
            instruction: instruction(order),
            cluster,
            memory,
            is_multi_member: true,
            ..inputs()
        };
        let decision = decide(&it).unwrap();
        let course = it.skipped_order_progress(&decision);
        (decision, course)
    };
    let task = "t".to_owned();
    assert_eq!(
        of(Order::Hold, Cluster::Listed, None),
        (Decision::Wait(Wait::Held { task }), None)
    );
    for (order, cluster, action) in [
        (Order::Alone, Cluster::Silent, Action::Alone),
        (Order::Restore, Cluster::Silent, Action::Restore),
        (Order::Join, Cluster::Listed, Action::Rejoin),
        (Order::Join, Cluster::Added, Action::Follow),
        (Order::Join, Cluster::NotListed, Action::Join),
    ] {
        let expected = (Decision::Obey(order, action), None);
        assert_eq!(of(order, cluster, None), expected);
        assert_eq!(of(order, cluster, begun(order)), expected);
    }
    for order in [Order::Alone, Order::Restore] {
        // The member stays in the running cluster.
        let (decision, course) = of(order, Cluster::Listed, None);
        assert_eq!(decision, Decision::Do(Action::Keep));
        assert!(matches!(course, Some(OrderProgress::Failed { .. })));
        let (decision, course) = of(order, Cluster::Listed, begun(order));
        assert_eq!(decision, Decision::Refuse(Refusal::InterruptedRecovery));
        assert!(matches!(course, Some(OrderProgress::Failed { .. })));
        let done = begun(order).map(Memory::done);
        let expected = (Decision::Do(Action::Keep), Some(OrderProgress::Done));
        assert_eq!(of(order, Cluster::Silent, done), expected);
    }
    let (decision, course) = of(Order::Join, Cluster::Silent, None);
    assert_eq!(decision, Decision::Refuse(Refusal::NoClusterToJoin));
    assert!(matches!(course, Some(OrderProgress::Failed { .. })));
}

#[test]
fn held_member_waits_for_the_next_instruction() {
    let of = |held, memory| {
        decide(&StartInputs {
            data: readable(OnDemand::NotYet, OnDemand::Found(())),
            instruction: LeaseInstruction::Unknown("503".to_owned()),
            held,
            memory,
            ..inputs()
        })
    };
    let waits = |next| matches!(next, Ok(Decision::Wait(Wait::HoldUnverified { .. })));
    assert_eq!(of(false, None), Ok(Decision::Do(Action::Keep)));
    assert!(waits(of(true, None)));
    let begun = Instruction::new("t", Order::Join).begin(Order::Join);
    assert!(waits(of(false, Some(begun.clone()))));
    assert_eq!(
        of(false, Some(begun.done())),
        Ok(Decision::Do(Action::Keep))
    );
}

#[test]
fn leaving_member_starts_until_removed_and_does_not_rejoin() {
    use lease::Membership::{Leaves, Left, Stays};
    let annotated = |says: lease::Membership| LeaseInstruction::of(&says.patch(None));
    let leaves = annotated(Leaves);
    assert_eq!(leaves, LeaseInstruction::Leave);
    assert_eq!(annotated(Left), LeaseInstruction::Leave);
    assert_eq!(annotated(Stays), LeaseInstruction::Nothing);
    let why = "503".to_owned();
    let unread = LeaseInstruction::Unknown(why.clone());
    for (instruction, cluster, next) in [
        (&leaves, Cluster::Listed, Decision::Do(Action::Keep)),
        (&leaves, Cluster::Silent, Decision::Do(Action::Keep)),
        (&leaves, Cluster::NotListed, Decision::Wait(Wait::Left)),
        (&unread, Cluster::Listed, Decision::Do(Action::Keep)),
        (
            &unread,
            Cluster::NotListed,
            Decision::Wait(Wait::Unlisted { why }),
        ),
    ] {
        let decided = decide(&StartInputs {
            data: readable(OnDemand::NotYet, OnDemand::Found(())),
            instruction: instruction.clone(),
            cluster,
            is_multi_member: true,
            ..inputs()
        });
        assert_eq!(decided, Ok(next));
    }
}

#[test]
fn only_a_short_wait_for_a_starting_peer_is_expected() {
    let starting_peer = Wait::PeerUnknown {
        member: "main-0".to_owned(),
        why: "no DNS record".to_owned(),
    };

    assert!(starting_peer.is_expected(Duration::from_secs(5)));
    assert!(!starting_peer.is_expected(Duration::from_secs(30)));
    assert!(!Wait::Retired.is_expected(Duration::ZERO));
}

#[test]
fn retry_delay_grows_except_during_a_recovery() {
    let (task, why) = ("t".to_owned(), "w".to_owned());
    let (held, lease) = (Wait::Held { task }, Wait::Lease { why });
    let retry_delay =
        |wait: &Wait, seconds| wait.retry_delay(Duration::from_secs(seconds)).as_millis();
    assert_eq!(
        [0, 1, 8, 400].map(|it| retry_delay(&lease, it)),
        [100, 125, 1000, 5000]
    );
    assert_eq!([0, 400].map(|it| retry_delay(&held, it)), [1000, 1000]);
}

#[test]
fn rebuildable_data_is_replaced_only_by_its_own_history() {
    let (reached, newest) = (revision(55), revision(60));
    for (history, expected) in [
        (History::Other, Decision::Do(Action::Rebuild)),
        (
            History::Unknown,
            Decision::Refuse(Refusal::UnknownHistory { reached, newest }),
        ),
    ] {
        let it = StartInputs {
            data: Data::Broken(broken()),
            rebuilt: OnDemand::Found(reached),
            store: Store::Holds(newest),
            backup_history: OnDemand::Found(history),
            ..inputs()
        };
        assert_eq!(decide(&it), Ok(expected));
    }
}

#[test]
fn member_with_peers_and_a_store_is_fully_validated_after_a_crash() {
    let it = StartInputs {
        data: readable(OnDemand::NotYet, OnDemand::NotYet),
        store: Store::NotYet,
        cluster: Cluster::Listed,
        is_multi_member: true,
        ..inputs()
    };
    assert_eq!(decide(&it), Err(Probe::Deep));
}

#[test]
fn members_behind_the_store_wait_for_a_choice() {
    type Change = fn(&mut StartInputs);
    let (reached, newest) = (revision(50), revision(60));
    let changes: [(Change, bool); 12] = [
        (|_| (), true),
        (
            |it| it.backup_history = OnDemand::Found(History::Unknown),
            true,
        ),
        (
            |it| it.instruction = LeaseInstruction::KeepVolumes(revision(59)),
            true,
        ),
        (
            |it| it.instruction = LeaseInstruction::KeepVolumes(revision(60)),
            false,
        ),
        (
            |it| it.backup_history = OnDemand::Found(History::Other),
            false,
        ),
        (|it| it.backup_history = OnDemand::Broken(broken()), true),
        (|it| it.store = Store::Recorded(revision(60)), true),
        (|it| it.store = Store::Recorded(revision(50)), false),
        (|it| it.store = Store::Unknown(broken()), false),
        (|it| it.store = Store::Contested(broken()), false),
        (|it| it.cluster = Cluster::Listed, false),
        (
            |it| it.peers = Some(vec![PeerData::Current, PeerData::Unknown]),
            false,
        ),
    ];
    for (change, waits) in changes {
        let mut it = StartInputs {
            data: readable(OnDemand::Found(reached), OnDemand::Found(())),
            store: Store::Holds(newest),
            peers: Some(vec![PeerData::Behind; 2]),
            is_multi_member: true,
            ..inputs()
        };
        change(&mut it);
        let expected = if waits {
            Decision::Wait(Wait::BehindStore { reached, newest })
        } else {
            Decision::Do(Action::Keep)
        };
        assert_eq!(decide(&it), Ok(expected), "{it:?}");
    }
}

#[test]
fn source_store_is_used_exactly_by_a_single_member_that_never_ran() {
    for mut it in all_inputs().into_iter().filter(|it| !it.accept_empty_store) {
        it.origin = Origin::SourceStore;
        let never_ran = matches!(
            (&it.ran, &it.store),
            (RunHistory::Never, Store::None | Store::Empty) | (RunHistory::NotKept, Store::Empty)
        );
        let decision = decide(&it);
        let expected = never_ran && !had_data(&it) && !it.is_multi_member;
        assert_eq!(
            decision == Ok(Decision::Do(Action::Clone)),
            expected,
            "{it:?}"
        );
        assert_ne!(decision, Ok(Decision::Do(Action::Begin)), "{it:?}");
    }
}

#[test]
fn only_a_join_that_was_not_followed_stops_a_running_member() {
    let joined = |task| {
        Instruction::new(task, Order::Join)
            .begin(Order::Join)
            .done()
    };
    assert!(instruction(Order::Join).is_pending_join(None));
    assert!(instruction(Order::Join).is_pending_join(Some(&joined("earlier"))));
    assert!(!instruction(Order::Join).is_pending_join(Some(&joined("t"))));
    assert!(!instruction(Order::Hold).is_pending_join(None));
}

#[test]
fn shared_member_creates_no_cluster_and_retired_member_never_starts() {
    for mut it in all_inputs() {
        it.sharing.shared = Some(Shared::default());
        assert!(
            !matches!(
                decide(&it),
                Ok(Decision::Do(Action::Begin | Action::Restore))
            ),
            "{it:?}"
        );
        it.sharing.is_retired = true;
        assert_eq!(decide(&it), Ok(Decision::Wait(Wait::Retired)));
    }
}

#[test]
fn seed_order_overrides_the_shared_mark_but_only_a_hold_overrides_retirement() {
    for (order, is_retired, expected) in [
        (
            Order::Restore,
            false,
            Decision::Obey(Order::Restore, Action::Restore),
        ),
        (Order::Restore, true, Decision::Wait(Wait::Retired)),
        (Order::Join, true, Decision::Wait(Wait::Retired)),
        (
            Order::Hold,
            true,
            Decision::Wait(Wait::Held {
                task: "t".to_owned(),
            }),
        ),
    ] {
        let sharing = Sharing {
            shared: Some(Shared::default()),
            is_retired,
            ..Sharing::default()
        };
        assert_eq!(
            decide(&StartInputs {
                sharing,
                instruction: instruction(order),
                ..inputs()
            }),
            Ok(expected)
        );
    }
}

#[test]
fn snapshot_leases_stand_in_for_the_store_only_to_keep_current_data() {
    let keep = || Ok(Decision::Do(Action::Keep));
    let log = |it| readable(OnDemand::Found(revision(it)), OnDemand::Found(()));
    for (data, expected) in [
        (log(60), keep()),
        (log(61), keep()),
        (log(59), Err(Probe::Store)),
        (
            readable(OnDemand::NotYet, OnDemand::NotYet),
            Err(Probe::Log),
        ),
        (
            readable(OnDemand::Found(revision(60)), OnDemand::Broken(broken())),
            Err(Probe::Store),
        ),
        (Data::Absent, Err(Probe::Store)),
    ] {
        let (store, rebuilt) = (Store::Recorded(revision(60)), OnDemand::Found(revision(60)));
        assert_eq!(
            decide(&StartInputs {
                data,
                rebuilt,
                store,
                ..inputs()
            }),
            expected
        );
    }
}

#[test]
fn a_replaced_source_member_joins_until_the_move_removes_one_of_its_peers() {
    let mut replaced = StartInputs {
        cluster: Cluster::NotListed,
        is_multi_member: true,
        unknown_member: Some("next-0".into()),
        ..inputs()
    };
    replaced.sharing.shared = Some(Shared::default());
    let joins = |it: &StartInputs| decide(it) == Ok(Decision::Do(Action::Join));
    for data in all_data() {
        replaced.data = data;
        replaced.unlisted_peer = None;
        assert_eq!(joins(&replaced), replaced.data == Data::Absent);
        replaced.unlisted_peer = Some("main-2".into());
        assert!(!joins(&replaced));
    }
}

#[test]
fn disposable_data_changes_only_the_refusals_of_a_single_member_without_a_store() {
    for mut inputs in all_inputs().into_iter().filter(|it| !it.accept_empty_store) {
        let protected = decide(&inputs);
        let is_lost = matches!(
            protected,
            Ok(Decision::Refuse(
                Refusal::DataLost | Refusal::NoBackup { .. }
            ))
        );
        let expected = if is_lost && inputs.store == Store::None && !inputs.is_multi_member {
            Ok(Decision::Do(Action::StartEmpty))
        } else {
            protected
        };

        inputs.data_policy = DataPolicy::Disposable;
        assert_eq!(decide(&inputs), expected, "{inputs:?}");
    }
}

#[test]
fn a_member_whose_data_has_another_source_never_starts_empty() {
    for origin in [Origin::Existing, Origin::SourceStore] {
        let inputs = StartInputs {
            origin,
            ran: RunHistory::Before,
            data_policy: DataPolicy::Disposable,
            ..inputs()
        };
        assert_eq!(decide(&inputs), Ok(Decision::Refuse(Refusal::DataLost)));
    }
}

#[test]
fn replaced_objects_do_not_change_the_version_of_a_stopped_cluster() {
    let (data, image) = (Minor::new(3, 5), Minor::new(3, 4));
    let wait = Decision::Wait(Wait::ObjectsDiffer(Mismatch::Version { data, image }));

    for (is_multi_member, cluster, expected) in [
        (false, Cluster::NotYet, wait.clone()),
        (true, Cluster::Silent, wait),
        (true, Cluster::Listed, Decision::Do(Action::Keep)),
    ] {
        let decision = decide(&StartInputs {
            data: readable(OnDemand::NotYet, OnDemand::Found(())),
            inherited_data: Some(DataSummary {
                version: Some(data),
                binary_version: Some(image),
                ..DataSummary::default()
            }),
            is_multi_member,
            cluster,
            ..inputs()
        });
        assert_eq!(decision, Ok(expected), "{cluster:?}");
    }
}

#[test]
fn objects_from_before_a_scale_out_do_not_restore_a_backup() {
    for (members, expected) in [
        (1, Decision::Do(Action::Restore)),
        (3, Decision::Wait(Wait::ObjectsDiffer(Mismatch::Members(3)))),
    ] {
        let decision = decide(&StartInputs {
            data: readable(OnDemand::Found(revision(50)), OnDemand::Found(())),
            store: Store::Holds(revision(60)),
            inherited_data: Some(DataSummary {
                members: vec![String::new(); members],
                ..DataSummary::default()
            }),
            ..inputs()
        });
        assert_eq!(decision, Ok(expected));
    }
}
