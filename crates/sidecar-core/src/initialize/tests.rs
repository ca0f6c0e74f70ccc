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
use crate::recovery::{Instruction, Order, OrderProgress, OrderRecord};
use crate::replaced_objects::Mismatch;
use crate::set_back::PeerData;
use crate::shared::{Shared, Sharing};

fn revision(number: i64) -> Revision {
    Revision::new(number).unwrap()
}

fn readable(log: OnDemand<Revision>, deep: OnDemand<()>) -> LocalData {
    LocalData::Readable {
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
        volume: VolumeOwner::Ours,
        data: LocalData::Absent,
        rebuilt_revision: OnDemand::Broken(broken()),
        order_record: None,
        is_on_hold: false,
        run_history: RunHistory::Never,
        instruction: LeaseInstruction::Nothing,
        store: StoreState::None,
        backup_history: OnDemand::Found(History::Same),
        cluster: MembershipStatus::Silent,
        peer_history: PeerHistory::NeverRan,
        peer_data: Some(vec![PeerData::Current; 2]),
        is_multi_member: false,
        sharing: Sharing::default(),
        origin: Origin::New,
        unknown_member: None,
        unlisted_peer: None,
        mode: ValidationMode::Full,
        accept_empty_store: false,
        data_policy: DataPolicy::Protected,
        inherited_data: None,
    }
}

fn all_data() -> Vec<LocalData> {
    let mut all = vec![
        LocalData::Absent,
        LocalData::Incomplete,
        LocalData::Locked,
        LocalData::Broken(broken()),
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

const CLUSTERS: [MembershipStatus; 10] = [
    MembershipStatus::OtherCluster,
    MembershipStatus::SetBack,
    MembershipStatus::OtherData,
    MembershipStatus::Elsewhere,
    MembershipStatus::NotYet,
    MembershipStatus::Listed,
    MembershipStatus::Added,
    MembershipStatus::NotListed,
    MembershipStatus::Taken,
    MembershipStatus::Silent,
];

/// Returns every combination of data, store, Lease and peer states.
fn all_inputs() -> Vec<StartInputs> {
    let holds = |it| StoreState::Holds(revision(it));
    let unknown = || "503".to_owned();
    let stores = [
        StoreState::None,
        StoreState::NotYet,
        StoreState::Unknown(unknown()),
        StoreState::Empty,
        StoreState::Contested(unknown()),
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
    vary(&|it| each(it, rans.len(), &|it, n| it.run_history = rans[n].clone()));
    vary(&|it| each(it, 4, &|it, n| it.peer_history = all_others[n].clone()));
    let rebuilt = [
        OnDemand::NotYet,
        OnDemand::Broken(broken()),
        OnDemand::Found(revision(55)),
    ];
    vary(&|it| each(it, 3, &|it, n| it.rebuilt_revision = rebuilt[n].clone()));
    vary(&|it| {
        each(it, 4, &|it, n| {
            (it.is_multi_member, it.accept_empty_store) = (n & 1 != 0, n & 2 != 0);
        })
    });
    all
}

fn had_data(inputs: &StartInputs) -> bool {
    !matches!(inputs.data, LocalData::Absent | LocalData::Incomplete)
}

#[test]
fn invariants_hold_for_every_combination() {
    let all = all_inputs();
    assert_eq!(all.len(), 16 * 7 * 10 * 4 * 4 * 3 * 4);
    for inputs in all {
        let answers = !matches!(
            inputs.cluster,
            MembershipStatus::Silent | MembershipStatus::NotYet
        );
        let new = match decide(&inputs) {
            Ok(Decision::Do(action)) => match action {
                Action::Keep => matches!(inputs.data, LocalData::Readable { .. }),
                Action::Rebuild => {
                    had_data(&inputs) && inputs.rebuilt_revision == OnDemand::Found(revision(55))
                }
                Action::Restore => {
                    !inputs.is_multi_member && matches!(inputs.store, StoreState::Holds(_))
                }
                Action::Begin => {
                    let nothing = !had_data(&inputs) && inputs.run_history != RunHistory::Before;
                    let first =
                        matches!(inputs.run_history, RunHistory::Never | RunHistory::NotKept)
                            && inputs.peer_history == PeerHistory::NeverRan
                            && !answers;
                    matches!(inputs.store, StoreState::None | StoreState::Empty)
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
                (Probe::Log, LocalData::Readable { log, .. }) => *log == OnDemand::NotYet,
                (Probe::Deep, LocalData::Readable { deep, .. }) => *deep == OnDemand::NotYet,
                (Probe::Log | Probe::Deep, _) => false,
                (Probe::Rebuilt, _) => inputs.rebuilt_revision == OnDemand::NotYet,
                (Probe::Store, _) => inputs.store == StoreState::NotYet,
                (Probe::PeerData(_), _) => inputs.peer_data.is_none(),
                (Probe::History(_), _) => inputs.backup_history == OnDemand::NotYet,
                (Probe::Cluster, _) => inputs.cluster == MembershipStatus::NotYet,
                (Probe::PeerHistory, _) => inputs.peer_history == PeerHistory::NotYet,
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
            MembershipStatus::NotListed | MembershipStatus::Elsewhere | MembershipStatus::SetBack
        );
        assert_eq!(replaced, inputs.is_multi_member && no_voter, "{inputs:?}");
    }
}

#[test]
fn single_member_decisions() {
    use ValidationMode::{Full, Sanity};

    let holds = |it| StoreState::Holds(revision(it));
    let fresh = || readable(OnDemand::NotYet, OnDemand::NotYet);
    let log = |it| readable(OnDemand::Found(revision(it)), OnDemand::NotYet);
    let deep = |it| readable(OnDemand::NotYet, it);
    let act = |it| Ok(Decision::Do(it));
    let ask = |it| Ok(Decision::Refuse(it));
    for (data, store, mode, expected) in [
        (fresh(), holds(50), Sanity, act(Action::Keep)),
        (fresh(), holds(60), Sanity, Err(Probe::Log)),
        (log(60), holds(60), Sanity, act(Action::Keep)),
        (log(60), holds(60), Full, Err(Probe::Deep)),
        (log(59), holds(60), Full, act(Action::Restore)),
        (fresh(), StoreState::None, Sanity, act(Action::Keep)),
        (fresh(), StoreState::Empty, Full, Err(Probe::Deep)),
        (
            deep(OnDemand::Found(())),
            StoreState::Empty,
            Full,
            act(Action::Keep),
        ),
        (
            deep(OnDemand::Broken(broken())),
            holds(50),
            Full,
            act(Action::Restore),
        ),
        (LocalData::Absent, holds(50), Full, act(Action::Restore)),
        (
            LocalData::Absent,
            StoreState::Empty,
            Full,
            act(Action::Begin),
        ),
        (
            LocalData::Incomplete,
            StoreState::None,
            Full,
            act(Action::Begin),
        ),
        (
            LocalData::Broken(broken()),
            StoreState::None,
            Full,
            ask(Refusal::NoBackup { broken: broken() }),
        ),
        (
            LocalData::Broken(broken()),
            StoreState::Empty,
            Full,
            ask(Refusal::StoreEmpty { broken: broken() }),
        ),
        (LocalData::Locked, holds(50), Sanity, ask(Refusal::Locked)),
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
    for data in [LocalData::Absent, LocalData::Broken(broken()), fresh] {
        let store = StoreState::Unknown("503".to_owned());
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
            store: StoreState::Holds(revision(60)),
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
        LocalData::Broken(broken()),
    ] {
        for (store, expected) in [
            (StoreState::None, Action::Rebuild),
            (StoreState::Empty, Action::Rebuild),
            (StoreState::Holds(revision(40)), Action::Rebuild),
            (StoreState::Holds(revision(55)), Action::Rebuild),
            (StoreState::Holds(revision(56)), Action::Restore),
        ] {
            let it = StartInputs {
                data: data.clone(),
                rebuilt_revision: OnDemand::Found(revision(55)),
                store,
                ..inputs()
            };
            assert_eq!(decide(&it), Ok(Decision::Do(expected)), "{it:?}");
        }
    }
}

fn one_of_three(
    data: LocalData,
    store: StoreState,
    cluster: MembershipStatus,
    ran: RunHistory,
) -> Result<Decision, Probe> {
    decide(&StartInputs {
        data,
        store,
        cluster,
        run_history: ran,
        is_multi_member: true,
        mode: ValidationMode::Sanity,
        ..inputs()
    })
}

#[test]
fn multi_member_decisions() {
    let old = || readable(OnDemand::Found(revision(50)), OnDemand::NotYet);
    let holds = || StoreState::Holds(revision(60));
    let of = one_of_three;
    let silent = MembershipStatus::Silent;
    for (data, store, cluster, ran, expected) in [
        (
            old(),
            holds(),
            MembershipStatus::Listed,
            RunHistory::Before,
            Action::Keep,
        ),
        (old(), holds(), silent, RunHistory::Before, Action::Keep),
        (
            old(),
            holds(),
            MembershipStatus::NotListed,
            RunHistory::Never,
            Action::Join,
        ),
        (
            LocalData::Absent,
            holds(),
            MembershipStatus::Listed,
            RunHistory::Before,
            Action::Rejoin,
        ),
        (
            LocalData::Broken(broken()),
            StoreState::None,
            MembershipStatus::Listed,
            RunHistory::Before,
            Action::Rejoin,
        ),
        (
            LocalData::Absent,
            holds(),
            MembershipStatus::Added,
            RunHistory::Never,
            Action::Follow,
        ),
        (
            old(),
            holds(),
            MembershipStatus::Elsewhere,
            RunHistory::Before,
            Action::Rejoin,
        ),
        (
            LocalData::Absent,
            StoreState::Empty,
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
fn new_member_on_a_used_prefix_names_both_remedies() {
    let next = one_of_three(
        LocalData::Absent,
        StoreState::Holds(revision(60)),
        MembershipStatus::Silent,
        RunHistory::Never,
    );
    let Ok(Decision::Refuse(refusal)) = next else {
        panic!("{next:?}");
    };

    let message = refusal.to_string();
    assert!(message.contains("spec.backup.store.prefix"), "{message}");
    assert!(message.contains("kubectl druid recover"), "{message}");
}

#[test]
fn late_member_does_not_take_the_backups_of_its_peers_for_a_used_prefix() {
    let next = decide(&StartInputs {
        store: StoreState::Holds(revision(1)),
        peer_history: PeerHistory::Ran("main-0".into()),
        is_multi_member: true,
        ..inputs()
    });

    let member = "main-0".to_owned();
    assert_eq!(next, Ok(Decision::Wait(Wait::Member { member })));
}

#[test]
fn member_without_data_or_quorum_does_not_bootstrap() {
    let (of, silent) = (one_of_three, MembershipStatus::Silent);
    for (data, store, ran) in [
        (
            LocalData::Absent,
            StoreState::Holds(revision(60)),
            RunHistory::Before,
        ),
        (LocalData::Absent, StoreState::None, RunHistory::Before),
        (
            LocalData::Broken(broken()),
            StoreState::Empty,
            RunHistory::Never,
        ),
    ] {
        let next = of(data, store, silent, ran);
        let asks = matches!(next, Ok(Decision::Refuse(Refusal::NoQuorum { .. })));
        assert!(asks, "{next:?}");
    }
    let unread = RunHistory::Unknown("503".to_owned());
    let next = of(LocalData::Absent, StoreState::None, silent, unread);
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
            order_record: memory,
            is_multi_member: true,
            ..inputs()
        };
        let decision = decide(&it).unwrap();
        let course = it.skipped_order_progress(&decision, Duration::ZERO);
        (decision, course)
    };
    let task = "t".to_owned();
    assert_eq!(
        of(Order::Hold, MembershipStatus::Listed, None),
        (Decision::Wait(Wait::Held { task }), None)
    );
    for (order, cluster, action) in [
        (Order::Alone, MembershipStatus::Silent, Action::Alone),
        (Order::Restore, MembershipStatus::Silent, Action::Restore),
        (Order::Join, MembershipStatus::Listed, Action::Rejoin),
        (Order::Join, MembershipStatus::Added, Action::Follow),
        (Order::Join, MembershipStatus::NotListed, Action::Join),
    ] {
        let expected = (Decision::Obey(order, action), None);
        assert_eq!(of(order, cluster, None), expected);
        assert_eq!(of(order, cluster, begun(order)), expected);
    }
    for order in [Order::Alone, Order::Restore] {
        // The member stays in the running cluster.
        let (decision, course) = of(order, MembershipStatus::Listed, None);
        assert_eq!(decision, Decision::Do(Action::Keep));
        assert!(matches!(course, Some(OrderProgress::Failed { .. })));
        let (decision, course) = of(order, MembershipStatus::Listed, begun(order));
        assert_eq!(decision, Decision::Refuse(Refusal::InterruptedRecovery));
        assert!(matches!(course, Some(OrderProgress::Failed { .. })));
        let done = begun(order).map(OrderRecord::done);
        let expected = (Decision::Do(Action::Keep), Some(OrderProgress::Done));
        assert_eq!(of(order, MembershipStatus::Silent, done), expected);
    }
}

#[test]
fn join_is_reported_as_failed_only_after_the_seed_had_time_to_enter_the_service() {
    let inputs = StartInputs {
        data: readable(OnDemand::NotYet, OnDemand::Found(())),
        instruction: LeaseInstruction::Order(Instruction::new("t", Order::Join)),
        cluster: MembershipStatus::Silent,
        is_multi_member: true,
        ..inputs()
    };
    let decision = decide(&inputs).unwrap();
    assert_eq!(decision, Decision::Wait(Wait::NoClusterToJoin));

    let progress = |seconds| inputs.skipped_order_progress(&decision, Duration::from_secs(seconds));
    assert_eq!(progress(5), None);
    assert!(matches!(progress(20), Some(OrderProgress::Failed { .. })));
}

#[test]
fn held_member_waits_for_the_next_instruction() {
    let of = |held, memory| {
        decide(&StartInputs {
            data: readable(OnDemand::NotYet, OnDemand::Found(())),
            instruction: LeaseInstruction::Unknown("503".to_owned()),
            is_on_hold: held,
            order_record: memory,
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
    let annotated = |says: lease::Membership| LeaseInstruction::from_lease(&says.patch(None));
    let leaves = annotated(Leaves);
    assert_eq!(leaves, LeaseInstruction::Leave);
    assert_eq!(annotated(Left), LeaseInstruction::Leave);
    assert_eq!(annotated(Stays), LeaseInstruction::Nothing);
    let why = "503".to_owned();
    let unread = LeaseInstruction::Unknown(why.clone());
    for (instruction, cluster, next) in [
        (
            &leaves,
            MembershipStatus::Listed,
            Decision::Do(Action::Keep),
        ),
        (
            &leaves,
            MembershipStatus::Silent,
            Decision::Do(Action::Keep),
        ),
        (
            &leaves,
            MembershipStatus::NotListed,
            Decision::Wait(Wait::Left),
        ),
        (
            &unread,
            MembershipStatus::Listed,
            Decision::Do(Action::Keep),
        ),
        (
            &unread,
            MembershipStatus::NotListed,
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

    let earlier_peer = Wait::Member {
        member: "main-0".to_owned(),
    };
    assert!(earlier_peer.is_expected(Duration::from_secs(5)));
    assert!(!earlier_peer.is_expected(Duration::from_secs(30)));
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
            data: LocalData::Broken(broken()),
            rebuilt_revision: OnDemand::Found(reached),
            store: StoreState::Holds(newest),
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
        store: StoreState::NotYet,
        cluster: MembershipStatus::Listed,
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
        (|it| it.store = StoreState::Recorded(revision(60)), true),
        (|it| it.store = StoreState::Recorded(revision(50)), false),
        (|it| it.store = StoreState::Unknown(broken()), false),
        (|it| it.store = StoreState::Contested(broken()), false),
        (|it| it.cluster = MembershipStatus::Listed, false),
        (
            |it| it.peer_data = Some(vec![PeerData::Current, PeerData::Unknown]),
            false,
        ),
    ];
    for (change, waits) in changes {
        let mut it = StartInputs {
            data: readable(OnDemand::Found(reached), OnDemand::Found(())),
            store: StoreState::Holds(newest),
            peer_data: Some(vec![PeerData::Behind; 2]),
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
            (&it.run_history, &it.store),
            (RunHistory::Never, StoreState::None | StoreState::Empty)
                | (RunHistory::NotKept, StoreState::Empty)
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
        (LocalData::Absent, Err(Probe::Store)),
    ] {
        let (store, rebuilt) = (
            StoreState::Recorded(revision(60)),
            OnDemand::Found(revision(60)),
        );
        assert_eq!(
            decide(&StartInputs {
                data,
                rebuilt_revision: rebuilt,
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
        cluster: MembershipStatus::NotListed,
        is_multi_member: true,
        unknown_member: Some("next-0".into()),
        ..inputs()
    };
    replaced.sharing.shared = Some(Shared::default());
    let joins = |it: &StartInputs| decide(it) == Ok(Decision::Do(Action::Join));
    for data in all_data() {
        replaced.data = data;
        replaced.unlisted_peer = None;
        assert_eq!(joins(&replaced), replaced.data == LocalData::Absent);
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
        let expected = if is_lost && inputs.store == StoreState::None && !inputs.is_multi_member {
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
            run_history: RunHistory::Before,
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
        (false, MembershipStatus::NotYet, wait.clone()),
        (true, MembershipStatus::Silent, wait),
        (true, MembershipStatus::Listed, Decision::Do(Action::Keep)),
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
            store: StoreState::Holds(revision(60)),
            inherited_data: Some(DataSummary {
                members: vec![String::new(); members],
                ..DataSummary::default()
            }),
            ..inputs()
        });
        assert_eq!(decision, Ok(expected));
    }
}

#[test]
fn member_with_peers_does_not_start_on_a_wal_that_is_known_to_be_corrupt() {
    let decision = one_of_three(
        readable(OnDemand::Broken(broken()), OnDemand::NotYet),
        StoreState::Holds(revision(60)),
        MembershipStatus::Silent,
        RunHistory::Before,
    );
    let refusal = Refusal::NoQuorum { why: broken() };
    assert_eq!(decision, Ok(Decision::Refuse(refusal)));
}
