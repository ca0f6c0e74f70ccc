//! Runs the scan of the key prefixes on one member.

use druid_etcd::{Client, Error, Keys, RangeOptions};
use druid_sidecar_core::maintenance::prefixes::{OPEN_END, PrefixUsage, Scan};

use super::REQUEST_TIMEOUT;

/// A value can have 1.5 MiB, and the sidecar has little memory.
const SAMPLE_KEYS: i64 = 8;

pub(super) async fn largest(client: &Client) -> Result<Vec<PrefixUsage>, Error> {
    let sample = RangeOptions {
        limit: SAMPLE_KEYS,
        serializable: true,
        ..RangeOptions::default()
    };
    let one_key = RangeOptions {
        limit: 1,
        keys_only: true,
        ..sample
    };
    let (mut scan, mut from) = (Scan::default(), vec![0]);
    loop {
        let mut next = client
            .scan(Keys::Range(&from, OPEN_END), one_key, REQUEST_TIMEOUT)
            .await?;
        let Some(first) = next.kvs.pop() else { break };
        let range = scan.range_from(&first.key);
        let found = client
            .scan(Keys::Range(&first.key, &range.end), sample, REQUEST_TIMEOUT)
            .await?;
        let sizes: Vec<_> = found
            .kvs
            .iter()
            .map(|it| it.key.len() + it.value.len())
            .collect();
        scan.record(&range, found.count.unsigned_abs(), &sizes);
        if range.end == OPEN_END {
            break;
        }
        from = range.end;
    }
    Ok(scan.largest())
}
