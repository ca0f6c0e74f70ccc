use super::VersionSource::{EarlierDelta, EndChain, StartChain};
use super::*;

fn put(source: VersionSource, revision: i64, bytes: u64) -> Version {
    Version {
        source,
        revision,
        number: 1,
        bytes,
    }
}

fn figures(start: i64, versions: &[Version]) -> Figures {
    let gap = 6..=7;
    let boundaries = Boundaries {
        snapshot: 10,
        start,
        missing: vec![gap],
    };
    let mut history = KeyHistory::default();
    for version in versions {
        history.push(*version, &boundaries);
    }
    history.figures()
}

fn stored_once(bytes: u64) -> Figures {
    figures(10, &[put(EndChain, 2, bytes)])
}

fn sizes(rows: &[Row]) -> Vec<String> {
    rows.iter()
        .map(|row| format!("{} {}", row.name, row.figures.snapshot.bytes()))
        .collect()
}

#[test]
fn deltas_do_not_change_the_figures_of_the_snapshot() {
    let deletion = Version {
        number: 0,
        ..put(EndChain, 12, 1)
    };
    let key = figures(
        10,
        &[
            put(EndChain, 9, 20),
            put(EndChain, 10, 300),
            put(EndChain, 11, 4000),
            deletion,
        ],
    );

    assert_eq!(
        key.snapshot,
        Stored {
            keys: 1,
            live_bytes: 300,
            history_bytes: 20,
            revisions: 2,
            lifetime_puts: 1
        }
    );
    assert_eq!(key.end, Live::default());
    assert_eq!(
        key.period,
        Written {
            writes: 2,
            written_bytes: 4001,
            growth_bytes: -300,
            superseded_bytes: 4301
        }
    );
}

#[test]
fn write_in_several_sources_is_counted_once() {
    let from_corrupt_delta = put(EarlierDelta, 6, 999);
    let versions = [
        put(EndChain, 7, 300),
        put(EndChain, 9, 4000),
        put(StartChain, 3, 1),
        put(EarlierDelta, 5, 20),
        from_corrupt_delta,
        put(EarlierDelta, 9, 4000),
    ];

    assert_eq!(
        figures(4, &versions).period,
        Written {
            writes: 3,
            written_bytes: 4320,
            growth_bytes: 3999,
            superseded_bytes: 0
        }
    );
}

#[test]
fn keys_are_grouped_below_the_prefix_or_their_shared_directory() {
    for (prefix, expected) in [
        ("", ["/app/b/ 5", "/app/c 4"]),
        ("/app/b/", ["/app/b/y/ 3", "/app/b/x 2"]),
    ] {
        let mut tally = Tally::new(prefix.into(), shared_directory(b"/app/a/x", b"/app/c"), 2);
        for (bytes, key) in (1..).zip(["/app/a/x", "/app/b/x", "/app/b/y/z", "/app/c"]) {
            tally.add(key.as_bytes(), None, &stored_once(bytes));
        }

        let breakdown = tally.finish();
        assert_eq!(sizes(&breakdown.prefixes.largest), expected);
        assert_eq!(breakdown.total.snapshot.live_bytes, 10);
    }
}

#[test]
fn too_many_namespaces_are_marked_and_prefixes_stay_exact() {
    let mut tally = Tally::new(Vec::new(), b"", 1);
    for number in 1..=80_000 {
        let name = format!("{number:05}");
        let object = ObjectGroup {
            resource: "pods".to_owned(),
            namespace: Some(&name),
        };
        tally.add(
            format!("/{name}/a").as_bytes(),
            Some(object),
            &stored_once(number),
        );
    }

    let breakdown = tally.finish();
    assert!(breakdown.namespaces.approximate);
    assert!(!breakdown.resources.approximate);
    assert_eq!(sizes(&breakdown.prefixes.largest), ["/80000/ 80000"]);
}
