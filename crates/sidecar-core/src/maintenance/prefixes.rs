//! Estimates which key prefixes hold the most data.
//!
//! Reading every value would overload a cluster that is already in trouble. The scan instead walks from prefix to
//! prefix in key order, and multiplies the number of keys by the mean size of the first few.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use druid_util::lines::excerpt;
use serde::{Deserialize, Serialize};

use super::LeaseAnnotation;

/// After this many ranges, all remaining keys are measured as one.
const MAX_RANGES: usize = 400;
/// After this many ranges in one top-level prefix, its remaining keys are measured as one.
const MAX_RANGES_PER_TOP_LEVEL: usize = 150;
/// Keys without a second level are measured one by one up to this number, because prefixes may lie between them.
const MAX_SINGLE_KEYS: u64 = 8;
const REPORTED_PREFIXES: usize = 5;
const MAX_PREFIX_CHARS: usize = 60;
/// As the end of a range, etcd reads this as "no limit".
pub const OPEN_END: &[u8] = &[0];

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrefixUsage {
    /// Printable ASCII. Empty for the keys that the scan did not tell apart.
    pub prefix: String,
    pub keys: u64,
    pub bytes: u64,
}

/// The response to a request for a scan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LargestPrefixes {
    pub scan: u32,
    /// In descending order of size.
    pub prefixes: Vec<PrefixUsage>,
}

impl LeaseAnnotation for LargestPrefixes {
    const NAME: &'static str = "druid.gardener.cloud/largest-prefixes";
}

/// The keys from a given key up to `end`, which count toward one prefix.
#[derive(Debug)]
pub struct KeyRange {
    prefix: Vec<u8>,
    pub end: Vec<u8>,
}

#[derive(Debug, Default)]
pub struct Scan {
    usage: BTreeMap<Vec<u8>, PrefixUsage>,
    ranges: usize,
}

impl Scan {
    /// Returns the range to measure. `key` is the first key after the previous range.
    pub fn range_from(&self, key: &[u8]) -> KeyRange {
        let all_of = |prefix: &[u8]| KeyRange {
            prefix: prefix.to_vec(),
            end: end_of(prefix),
        };
        if self.ranges >= MAX_RANGES {
            return all_of(&[]);
        }
        let mut levels = (1..key.len())
            .filter(|it| key[*it] == b'/')
            .map(|it| &key[..=it]);
        // A key without levels counts toward its first two bytes.
        let top = levels.next().unwrap_or(&key[..key.len().min(2)]);
        let below = self.usage.keys().filter(|it| it.starts_with(top)).count();
        let single_keys = self.usage.get(top).map_or(0, |it| it.keys);
        match levels.next() {
            Some(second) if below < MAX_RANGES_PER_TOP_LEVEL => all_of(second),
            None if single_keys < MAX_SINGLE_KEYS => KeyRange {
                prefix: top.to_vec(),
                end: [key, &[0]].concat(),
            },
            Some(_) | None => all_of(top),
        }
    }

    /// Records the number of keys in a range, and the sizes of some of them.
    pub fn record(&mut self, range: &KeyRange, keys: u64, sample: &[usize]) {
        let mean = sample.iter().sum::<usize>() / sample.len().max(1);
        let usage = self.usage.entry(range.prefix.clone()).or_default();
        usage.prefix = excerpt(&range.prefix.escape_ascii().to_string(), MAX_PREFIX_CHARS);
        usage.keys += keys;
        usage.bytes += keys * mean as u64;
        self.ranges += 1;
    }

    pub fn largest(self) -> Vec<PrefixUsage> {
        let mut all: Vec<_> = self.usage.into_values().collect();
        all.sort_by_key(|it| Reverse(it.bytes));
        all.truncate(REPORTED_PREFIXES);
        all
    }
}

/// Returns the first key after all keys with this prefix, or [`OPEN_END`].
fn end_of(prefix: &[u8]) -> Vec<u8> {
    match prefix {
        [] => OPEN_END.to_vec(),
        [rest @ .., u8::MAX] => end_of(rest),
        [rest @ .., last] => [rest, &[last + 1]].concat(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scan(keys: impl Iterator<Item = Vec<u8>>) -> Scan {
        let mut keys: Vec<_> = keys.collect();
        keys.sort();
        let (mut scan, mut rest) = (Scan::default(), keys.as_slice());
        while let Some(first) = rest.first() {
            let range = scan.range_from(first);
            let count = rest.partition_point(|it| range.end == OPEN_END || *it < range.end);
            scan.record(&range, count as u64, &[10]);
            assert!(scan.ranges <= MAX_RANGES + 1);
            rest = &rest[count..];
        }
        scan
    }

    #[test]
    fn keys_count_toward_their_first_two_levels() {
        let layout = [
            ("/registry/pods/ns/", 900),
            ("flat/", 500),
            ("\x1b/a/", 20),
            ("key", 10),
            ("/registry/health", 1),
        ];
        let keys = layout.iter().flat_map(|(prefix, count)| {
            (0..*count).map(move |it| format!("{prefix}{it}").into_bytes())
        });
        let largest = scan(keys).largest();
        let found: Vec<_> = largest
            .iter()
            .map(|it| (it.prefix.as_str(), it.bytes))
            .collect();
        assert_eq!(
            found,
            [
                ("/registry/pods/", 9000),
                ("flat/", 5000),
                ("\\x1b/a/", 200),
                ("ke", 100),
                ("/registry/", 10)
            ]
        );
    }

    #[test]
    fn any_layout_takes_a_bounded_number_of_requests() {
        let many_prefixes = scan((0..2000).map(|it| format!("/jobs/{it}/state").into_bytes()));
        assert_eq!(many_prefixes.largest()[0].prefix, "/jobs/");
        let binary = scan((0..2000_u16).map(|it| it.to_le_bytes().to_vec()));
        assert_eq!(binary.largest()[0].prefix, "");
        assert_eq!(
            scan((0..20).map(|it| vec![255, 255, it])).largest()[0].keys,
            20
        );
    }
}
