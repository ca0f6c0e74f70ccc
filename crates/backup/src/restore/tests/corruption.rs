//! Real etcd judges the scan of a database. Each seed generates a member, and corrupts one structure of its data at a time.
//!
//! - A snapshot that `druid verify` passes, or that a restore tolerates, must restore, and etcd must start on the result.
//! - Data that the validation before a start condemns must fail in etcd.
//! - etcd must start on data that the validation keeps even after a failed start, unless the change is one that no scan can find.
//!
//! `CORRUPTION_SEED` selects the first seed of the slow test, and `CORRUPTION_MINUTES` its duration.

mod fault;
mod member;

use std::time::{Duration, Instant};

use druid_etcd::data_dir::{DataDir, StartingEtcd};
use druid_etcd_format::scan::{Defect, scan};
use druid_sidecar_core::initialize::Probe;
use rand::SeedableRng as _;
use rand::rngs::SmallRng;
use test_support::etcd::Release;

use self::fault::{Fault, Structure};
use self::member::{Member, START_TIMEOUT};

const RELEASES: [Release; 4] = [
    Release::V3_4_34,
    Release::V3_5_27,
    Release::V3_6_15,
    Release::V3_7_2,
];

/// etcd can also hang on corrupt data. A shorter wait would mistake a busy machine for that.
const HANG_TIMEOUT: Duration = Duration::from_secs(10);

#[test]
#[ignore = "long: starts each etcd version about 20 times"]
fn etcd_agrees_with_the_scan() {
    let disagreements: Vec<String> = (0..4).flat_map(|seed| run(seed, 10)).collect();
    assert!(disagreements.is_empty(), "{disagreements:#?}");
}

#[test]
#[ignore = "slow: etcd judges every corrupted structure of many databases, where CI samples ten of four"]
fn etcd_agrees_with_the_scan_for_many_seeds() {
    let setting = |name, default| std::env::var(name).map_or(default, |text| text.parse().unwrap());
    let deadline = Instant::now() + Duration::from_mins(setting("CORRUPTION_MINUTES", 5));

    let seeds = (setting("CORRUPTION_SEED", 4)..).take_while(|_| Instant::now() < deadline);
    let disagreements: Vec<String> = seeds.flat_map(|seed| run(seed, usize::MAX)).collect();
    assert!(disagreements.is_empty(), "{disagreements:#?}");
}

/// Returns the disagreements for up to `max_faults` structures of one member.
fn run(seed: u64, max_faults: usize) -> Vec<String> {
    let mut random = SmallRng::seed_from_u64(seed);
    let release = RELEASES[usize::try_from(seed).unwrap() % RELEASES.len()];
    let mut member = Member::generate(release, &mut random);

    let intact = scan(member.database()).unwrap();
    assert!(
        intact.findings.is_empty(),
        "seed {seed}: {}",
        intact.findings
    );

    let faults = Fault::for_each_structure(member.database(), &mut random);
    let mut disagreements = Vec::new();
    let mut condemned = 0;
    for fault in faults.iter().take(max_faults) {
        let corruption = validate(&mut member, fault, false);
        condemned += usize::from(corruption.is_some());

        let checks = [
            check_start(&mut member, fault, corruption),
            check_restore(&mut member, fault),
        ];
        for why in checks.into_iter().filter_map(Result::err) {
            let disagreement = format!("seed {seed}, {release:?}, {fault}: {why}");
            println!("{disagreement}");
            disagreements.push(disagreement);
        }
    }

    let tried = faults.len().min(max_faults);
    println!(
        "seed {seed}, {release:?}: {tried} faults, {condemned} condemned, {} disagreements",
        disagreements.len()
    );
    disagreements
}

/// Returns the corruption that the full validation finds.
fn validate(member: &mut Member, fault: &Fault, has_failed: bool) -> Option<String> {
    let starting = StartingEtcd {
        version: Some(member.version()),
        has_failed,
    };
    let dir = DataDir::new(member.install(fault))
        .unwrap()
        .for_start_of(starting);

    let data = dir.inspect(&[Probe::Log, Probe::Deep]).unwrap().data;
    data.corruption().map(str::to_owned)
}

fn check_start(
    member: &mut Member,
    fault: &Fault,
    corruption: Option<String>,
) -> Result<(), String> {
    let findings = scan(fault.applied_to(member.database()).as_slice())
        .map_err(|error| error.to_string())?
        .findings;

    let Some(why) = corruption else {
        let is_condemned_after_a_failure = validate(member, fault, true).is_some();
        let is_undetectable = findings.is_empty() && fault.may_change_identity();
        if is_condemned_after_a_failure || is_undetectable || member.starts(START_TIMEOUT) {
            return Ok(());
        }
        return Err(format!(
            "the validation keeps data on which etcd does not start ({findings})"
        ));
    };
    if !member.starts(HANG_TIMEOUT) {
        return Ok(());
    }

    // A corrupt page or raft index can take effect after the start. etcd decodes all records before it starts.
    let finding = findings.preventing_start(Some(member.version()));
    let is_record = finding.is_some_and(|finding| matches!(finding.defect, Defect::Row { .. }));
    if is_record || member.keeps_its_data() {
        return Err(format!(
            "the validation condemns data on which etcd works: {why}"
        ));
    }
    Ok(())
}

fn check_restore(member: &mut Member, fault: &Fault) -> Result<(), String> {
    // etcd writes the meta pages of a snapshot itself, and a snapshot has no WAL.
    if matches!(fault.structure, Structure::MetaPage | Structure::WalTail) {
        return Ok(());
    }

    let store = member.store_snapshot(&fault.applied_to(member.database()));
    if !store.survey().damaged.is_empty() {
        return match store.restore() {
            Ok(_) => Err("the verification rejects a snapshot that restores".to_owned()),
            Err(_) => Ok(()),
        };
    }

    member
        .restore(&store, None)
        .map_err(|error| format!("a verified snapshot does not restore: {error}"))?;
    if !member.starts(START_TIMEOUT) {
        return Err("etcd does not start on a verified snapshot".to_owned());
    }
    Ok(())
}
