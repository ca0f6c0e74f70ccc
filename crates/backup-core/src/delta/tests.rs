//! Tests for `delta`.

use proptest::prelude::*;
use sha2::{Digest as _, Sha256};

use super::*;

fn rev(number: i64) -> Revision {
    Revision::new(number).unwrap()
}

/// A decompressed delta written by etcd-backup-restore.
const GENUINE: &[u8] = include_bytes!("../../tests/data/Incr-00000102-00000102-1795355046");
/// Every event variant, encoded by Go's `encoding/json` from the event type of etcd 3.5.27.
const GO: &[u8] = include_bytes!("../../tests/data/go-delta");

/// Create revision, version, value, lease ID and lease TTL.
type Put = (i64, i64, Vec<u8>, i64, Option<i64>);

/// An event that owns its bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Owned {
    key: Vec<u8>,
    revision: i64,
    put: Option<Put>,
    time: Timestamp,
}

impl Owned {
    fn of(event: &Event<'_>) -> Self {
        let put = match event.change {
            Change::Put {
                created,
                version,
                value,
                lease,
                lease_ttl,
            } => Some((created.get(), version, value.to_vec(), lease, lease_ttl)),
            Change::Delete => None,
        };
        let (key, revision) = (event.key.to_vec(), event.revision.get());
        Self {
            key,
            revision,
            put,
            time: event.time,
        }
    }

    fn event(&self) -> Event<'_> {
        let change = match &self.put {
            Some((created, version, value, lease, lease_ttl)) => Change::Put {
                created: rev(*created),
                version: *version,
                value,
                lease: *lease,
                lease_ttl: *lease_ttl,
            },
            None => Change::Delete,
        };
        let (key, revision) = (self.key.as_slice(), rev(self.revision));
        Event {
            key,
            revision,
            change,
            time: self.time,
            is_late: false,
        }
    }
}

fn decode(bytes: &[u8], piece: usize, limit: usize) -> Result<(Vec<Owned>, Summary), DeltaDamage> {
    let mut decoder = Decoder::new(limit);
    let mut events = Vec::new();
    for piece in bytes.chunks(piece) {
        decoder.feed(piece);
        while let Some(event) = decoder.next_event()? {
            events.push(Owned::of(&event));
        }
    }
    Ok((events, decoder.finish()?))
}

fn encode(events: &[Owned]) -> Vec<u8> {
    let (mut encoder, mut out) = (Encoder::new(), Vec::new());
    for event in events {
        encoder.push(&event.event(), &mut out).unwrap();
    }
    encoder.finish(&mut out).unwrap();
    out
}

/// Appends the correct checksum.
fn sealed(json: &str) -> Vec<u8> {
    let mut bytes = json.as_bytes().to_vec();
    bytes.extend_from_slice(&Sha256::digest(json));
    bytes
}

fn damage(json: &str) -> DeltaDamage {
    decode(&sealed(json), 7, 1 << 20).unwrap_err()
}

#[test]
fn upstream_delta_round_trips_byte_for_byte() {
    let (events, summary) = decode(GENUINE, 64, Decoder::LIMIT).unwrap();
    let expected = Owned {
        key: b"/registry/events/e1".to_vec(),
        revision: 102,
        put: Some((102, 1, b"x".to_vec(), 1_962_621_673_539_726_187, None)),
        time: "2026-11-22T13:44:04.083299932Z".parse().unwrap(),
    };
    assert_eq!(events, [expected]);
    assert_eq!(summary.check(rev(102), rev(102)), Ok(()));
    assert_eq!(encode(&events), GENUINE);
}

#[test]
fn go_output_round_trips_byte_for_byte() {
    for piece in [1, 2, 31, 32, 33, GO.len()] {
        let (events, summary) = decode(GO, piece, Decoder::LIMIT).unwrap();
        let revisions: Vec<_> = events.iter().map(|it| it.revision).collect();
        assert_eq!(revisions, [3, 4, 5, 5, 6]);
        assert_eq!(events[1].put, None);
        assert_eq!(events[2].put, Some((5, 1, Vec::new(), 0, None)));
        assert_eq!(events[3].key, b"<&>\xff\x00");
        assert_eq!(
            (summary.first, summary.last, summary.events),
            (rev(3), rev(6), 5)
        );
        assert_eq!(encode(&events), GO);
    }
}

#[test]
fn any_flipped_byte_or_truncation_is_detected() {
    for at in 0..GO.len() {
        for bit in 0..8 {
            let mut bytes = GO.to_vec();
            bytes[at] ^= 1 << bit;
            assert!(decode(&bytes, 64, 1 << 20).is_err(), "byte {at} bit {bit}");
        }
        assert!(decode(&GO[..at], 64, 1 << 20).is_err(), "cut at {at}");
    }
    assert_eq!(
        decode(&[], 1, 1 << 20),
        Err(DeltaDamage::Short { bytes: 0 })
    );
    let longer = [GO, b"x"].concat();
    assert!(decode(&longer, 64, 1 << 20).is_err());
}

const PUT: &str = r#"{"etcdEvent":{"kv":{"key":"YQ==","create_revision":2,"mod_revision":3,"version":1}},"time":"2026-01-02T03:04:05Z"}"#;

#[test]
fn accepts_unknown_fields_whitespace_and_time_zones() {
    let json = format!(
        " [ {} , {}\n]\n",
        PUT.replace(
            "{\"etcdEvent\"",
            "{\"x\":{\"y\":[\"}\\\"]\"]},\"etcdEvent\""
        ),
        PUT.replace("05Z", "05+02:00"),
    );
    let (events, summary) = decode(&sealed(&json), 1, 1 << 20).unwrap();
    assert_eq!(summary.events, 2);
    assert_eq!(events[1].time.to_string(), "2026-01-02T01:04:05Z");
}

#[test]
fn malformed_array_is_rejected() {
    for (json, expected) in [
        (PUT.to_owned(), "`[`"),
        ("[null]".to_owned(), "`{`"),
        (format!("[{PUT},]"), "`{`"),
        (format!("[{PUT}{PUT}]"), "`,` or `]`"),
        (format!("[{PUT}]]"), "digest"),
    ] {
        let found = damage(&json);
        assert!(
            matches!(&found, DeltaDamage::Syntax { expected: it, .. } if *it == expected),
            "{json}: {found}"
        );
    }
    assert_eq!(damage("[]"), DeltaDamage::Empty);
    for cut in ["", "[", &format!("[{PUT}"), &format!("[{PUT},"), &PUT[..9]] {
        let found = damage(cut);
        assert!(
            matches!(
                found,
                DeltaDamage::Short { .. } | DeltaDamage::Syntax { .. }
            ),
            "{cut}: {found}"
        );
    }
}

#[test]
fn invalid_event_is_rejected() {
    for (from, to, why) in [
        ("\"key\":\"YQ==\",", "", "the key is missing"),
        ("YQ==", "YQ=", "the key is not base64"),
        ("YQ==", "Y\\n==", "the key is not base64"),
        (
            "\"mod_revision\":3",
            "\"mod_revision\":0",
            "mod_revision is missing",
        ),
        (
            "\"create_revision\":2",
            "\"create_revision\":4",
            "invalid combination of create_revision 4",
        ),
        (
            "\"version\":1",
            "\"version\":0",
            "invalid combination of create_revision 2",
        ),
        ("{\"kv\"", "{\"type\":2,\"kv\"", "unknown type 2"),
        (
            "\"version\":1",
            "\"version\":1,\"version\":1",
            "duplicate field",
        ),
        ("\"version\":1", "\"version\":1e9", "invalid value or type"),
        (
            ",\"time\":\"2026-01-02T03:04:05Z\"",
            "",
            "missing field `time`",
        ),
        (
            "05Z\"",
            "05Z\",\"leaseTTL\":0",
            "invalid lease TTL of 0 seconds",
        ),
        ("05Z\"", "05Z\",\"leaseTTL\":\"5\"", "invalid value or type"),
        ("2026-01-02", "yesterday", "invalid value or type"),
        ("\"etcdEvent\"", "\"event\"", "missing field `etcdEvent`"),
    ] {
        let json = format!("[{}]", PUT.replace(from, to));
        let found = damage(&json);
        assert!(
            matches!(&found, DeltaDamage::Event { at: 1, why: it } if it.to_string().contains(why)),
            "{json}: {found}"
        );
    }
}

#[test]
fn revisions_must_be_contiguous() {
    let of = |revision| {
        PUT.replace(
            "\"mod_revision\":3",
            &format!("\"mod_revision\":{revision}"),
        )
    };
    for found in [2, 5] {
        let expected = DeltaDamage::Disorder {
            after: rev(3),
            found: rev(found),
        };
        assert_eq!(damage(&format!("[{PUT},{}]", of(found))), expected);
    }
    let (events, _) = decode(GENUINE, 64, Decoder::LIMIT).unwrap();
    let (mut encoder, mut out) = (Encoder::new(), Vec::new());
    encoder.push(&events[0].event(), &mut out).unwrap();
    let before = out.clone();
    let skips = Owned {
        revision: 104,
        ..events[0].clone()
    };
    assert!(encoder.push(&skips.event(), &mut out).is_err());
    assert_eq!(out, before);
    encoder.finish(&mut out).unwrap();
    assert_eq!(out, GENUINE);
    assert_eq!(
        Encoder::new().finish(&mut Vec::new()),
        Err(DeltaDamage::Empty)
    );
}

#[test]
fn lease_ttl_is_only_encoded_next_to_the_event() {
    let (events, _) = decode(GENUINE, 64, Decoder::LIMIT).unwrap();
    let (text, digest) = GENUINE.split_last_chunk::<DIGEST>().unwrap();
    let text = String::from_utf8(text.to_vec()).unwrap();
    assert_eq!(digest[..], Sha256::digest(&text)[..]);
    let mut leased = events;
    leased[0].put.as_mut().unwrap().4 = Some(60);
    let expected = text.replace("\"}]", "\",\"leaseTTL\":60}]");
    assert_eq!(encode(&leased), sealed(&expected));
    assert_eq!(decode(&encode(&leased), 64, 1 << 20).unwrap().0, leased);
    // The TTL is ignored without a lease.
    leased[0].put.as_mut().unwrap().3 = 0;
    let none = encode(&leased);
    assert!(!String::from_utf8_lossy(&none).contains("leaseTTL"));
    let json = format!("[{}]", PUT.replace("05Z\"", "05Z\",\"leaseTTL\":5"));
    let (events, _) = decode(&sealed(&json), 64, 1 << 20).unwrap();
    assert_eq!(events[0].put, Some((2, 1, Vec::new(), 0, None)));
}

/// Parses an element with both parsers.
fn both_ways(json: &[u8]) -> (Option<Read>, Result<Read, InvalidEvent>) {
    let read = |claimed, key, value| Read {
        claimed,
        key,
        value,
    };
    let (mut key, mut value) = (b"old".to_vec(), b"old".to_vec());
    let plain = element::plain(json, &mut key, &mut value);
    let plain = plain
        .filter(|(_, length)| *length == json.len())
        .map(|(claimed, _)| read(claimed, key, value));
    let (mut key, mut value) = (b"old".to_vec(), b"old".to_vec());
    let any = element::any(json, &mut key, &mut value);
    (plain, any.map(|claimed| read(claimed, key, value)))
}

#[derive(Debug, PartialEq)]
struct Read {
    claimed: element::RawEventHeader,
    key: Vec<u8>,
    value: Vec<u8>,
}

#[test]
fn memory_is_bounded_by_limit_and_chunk_size() {
    let endless = [b"[{\"etcdEvent\":\"".to_vec(), vec![b'x'; 1 << 20]].concat();
    let mut decoder = Decoder::new(4096);
    let failed = endless.chunks(512).find_map(|piece| {
        decoder.feed(piece);
        assert!(decoder.buffer.len() <= 4096 + 512 + DIGEST);
        decoder.next_event().err()
    });
    assert_eq!(failed, Some(DeltaDamage::TooLong { at: 1, limit: 4096 }));
    decoder.feed(b"more");
    assert_eq!(decoder.next_event(), Err(DeltaDamage::GivenUp));
    assert_eq!(decoder.finish(), Err(DeltaDamage::GivenUp));
}

#[test]
fn finish_fails_with_unread_events() {
    let mut decoder = Decoder::new(1 << 20);
    decoder.feed(GO);
    assert!(decoder.next_event().unwrap().is_some());
    assert_eq!(decoder.finish(), Err(DeltaDamage::GivenUp));
}

#[test]
fn range_must_match_the_name() {
    let (_, summary) = decode(GO, 64, 1 << 20).unwrap();
    let error = summary.check(rev(3), rev(7)).unwrap_err().to_string();
    assert_eq!(
        error,
        "the delta snapshot is named for revisions 3 to 7 but contains 3 to 6"
    );
}

fn any_events() -> impl Strategy<Value = Vec<Owned>> {
    let bytes = |least| prop::collection::vec(any::<u8>(), least..40);
    let ttl = prop::option::of(1..=i64::MAX);
    let lease = (any::<i64>(), ttl).prop_filter("0 is none", |(lease, _)| *lease != 0);
    let lease = prop_oneof![lease, Just((0, None))];
    let put = (1_i64..=5, 1..=i64::MAX, bytes(0), lease)
        .prop_map(|(created, version, value, (lease, ttl))| (created, version, value, lease, ttl));
    let put = prop::option::of(put);
    let time = (0..4_000_000_000_i64, 0..1_000_000_000_i32);
    let event = (bytes(1), any::<bool>(), put, time);
    (5_i64..1 << 40, prop::collection::vec(event, 1..12)).prop_map(|(mut revision, events)| {
        let owned = |(key, same, put, (second, nano)): (Vec<u8>, bool, _, (i64, i32))| {
            revision += i64::from(!same);
            let time = Timestamp::new(second, nano).unwrap();
            Owned {
                key,
                revision,
                put,
                time,
            }
        };
        events.into_iter().map(owned).collect()
    })
}

proptest! {
    #[test]
    fn round_trips_with_any_piece_size(events in any_events(), piece in 1_usize..300) {
        let bytes = encode(&events);
        let (read, summary) = decode(&bytes, piece, 1 << 20).unwrap();
        prop_assert_eq!(summary.events, events.len() as u64);
        prop_assert_eq!(read, events);
        prop_assert_eq!(&bytes[bytes.len() - DIGEST..], &Sha256::digest(&bytes[..bytes.len() - DIGEST])[..]);
    }

    #[test]
    fn encoder_output_takes_the_fast_path(events in any_events()) {
        for event in events {
            let event = Owned { revision: 7, ..event };
            let bytes = encode(&[event]);
            let element = &bytes[1..bytes.len() - 1 - DIGEST];
            let (plain, any) = both_ways(element);
            prop_assert_eq!(plain.map(Ok), Some(any));
        }
    }

    #[test]
    fn general_parser_accepts_all_fast_path_input(
        events in any_events(),
        cut in prop::option::of(any::<prop::sample::Index>()),
        changes in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>(), "[-0-9\"\\\\{}:,=a ]"), 0..4),
    ) {
        let bytes = encode(&events[..1]);
        let mut element = bytes[1..bytes.len() - 1 - DIGEST].to_vec();
        for (at, way, byte) in changes {
            let (at, byte) = (at.index(element.len()), byte.as_bytes()[0]);
            match way % 3 {
                0 => element[at] = byte,
                1 => element.insert(at, byte),
                _ => drop(element.remove(at)),
            }
        }
        if let Some(cut) = cut {
            element.truncate(cut.index(element.len()));
        }
        if let (Some(plain), any) = both_ways(&element) {
            prop_assert_eq!(Ok(plain), any, "{}", String::from_utf8_lossy(&element));
        }
    }

    #[test]
    fn arbitrary_bytes_do_not_panic(bytes in prop::collection::vec(any::<u8>(), 0..200), piece in 1_usize..50) {
        let _ = decode(&bytes, piece, 64);
    }

    #[test]
    fn delta_like_text_does_not_panic(text in "[\\[\\]{},:\" \\\\a1]{0,80}", piece in 1_usize..50) {
        let _ = decode(&sealed(&format!("[{{{text}")), piece, 64);
    }
}

#[test]
fn decoder_accepts_the_largest_event_that_the_encoder_does() {
    let value = vec![0; Decoder::LIMIT / 4 * 3];
    let fits = |bytes: &usize| Encoder::fits(b"key", &value[..*bytes]);
    let largest = (0..value.len()).rev().find(fits).unwrap();
    let event = |bytes: usize| Event {
        key: b"key",
        revision: rev(i64::MAX - 1),
        change: Change::Put {
            created: rev(i64::MAX - 1),
            version: i64::MAX,
            value: &value[..bytes],
            lease: i64::MIN,
            lease_ttl: Some(i64::MAX),
        },
        time: Timestamp::MAX,
        is_late: true,
    };

    let (mut encoder, mut delta) = (Encoder::new(), Vec::new());
    let refused = encoder.push(&event(largest + 1), &mut delta);
    assert!(matches!(refused, Err(DeltaDamage::Oversized { .. })));
    encoder.push(&event(largest), &mut delta).unwrap();
    encoder.finish(&mut delta).unwrap();

    let (events, _) = decode(&delta, delta.len(), Decoder::LIMIT).unwrap();
    assert_eq!(events.len(), 1);
}
