//! The keys and values that `spec.etcd.config` accepts.
//!
//! This is an allowlist, because other keys of etcd can lose data (`unsafe-no-fsync`, `force-new-cluster`), hide it
//! from the sidecar (`wal-dir`), or disable a check that scaling relies on (`strict-reconfig-check`).

use std::fmt;
use std::time::Duration;

use druid_etcd_format::settings::Scalar;
use druid_util::duration::GoDuration;
use druid_util::quantity::Quantity;
use serde_json::Value;

pub(super) const HEARTBEAT_INTERVAL: &str = "heartbeat-interval";
pub(super) const ELECTION_TIMEOUT: &str = "election-timeout";

const MAX_COUNT: i64 = u32::MAX as i64;
const MILLISECOND: Duration = Duration::from_millis(1);
const WEEK: Duration = Duration::from_hours(7 * 24);
const ANY_DURATION: Kind = Kind::Duration(MILLISECOND, WEEK);

pub(super) const SETTINGS: &[(&str, Kind)] = &[
    (HEARTBEAT_INTERVAL, Kind::Milliseconds(10, 10_000)),
    (ELECTION_TIMEOUT, Kind::Milliseconds(50, 50_000)),
    ("pre-vote", Kind::Bool),
    // etcd recommends at most 10 MiB, and an event of that size still fits into a delta snapshot.
    ("max-request-bytes", Kind::Bytes(64 << 10, 10 << 20)),
    ("max-txn-ops", Kind::Count(8)),
    ("max-concurrent-streams", Kind::Count(16)),
    ("grpc-keepalive-interval", ANY_DURATION),
    // Above its default, etcd could disconnect the sidecar for sending too many pings.
    (
        "grpc-keepalive-min-time",
        Kind::Duration(MILLISECOND, Duration::from_secs(5)),
    ),
    ("grpc-keepalive-timeout", ANY_DURATION),
    (
        "watch-progress-notify-interval",
        Kind::Duration(Duration::from_millis(100), WEEK),
    ),
    ("backend-batch-interval", ANY_DURATION),
    ("backend-batch-limit", Kind::Count(1)),
    ("compaction-batch-limit", Kind::Count(1)),
    ("compaction-sleep-interval", ANY_DURATION),
    ("snapshot-catchup-entries", Kind::Count(1)),
    ("max-wals", Kind::Count(1)),
    ("stop-grpc-service-on-defrag", Kind::Bool),
    ("initial-corrupt-check", Kind::Bool),
    (
        "corrupt-check-time",
        Kind::Duration(Duration::from_mins(1), WEEK),
    ),
    ("log-level", Kind::Word(&["debug", "info", "warn", "error"])),
    ("warning-apply-duration", ANY_DURATION),
    ("tls-min-version", Kind::Word(&["TLS1.2", "TLS1.3"])),
];

/// Returns the field from which the operator derives a key.
pub(super) fn owner(key: &str) -> Option<&'static str> {
    Some(match key.split('.').next()? {
        "quota-backend-bytes" => "spec.etcd.quota",
        "snapshot-count" => "spec.etcd.snapshotCount",
        "auth-token" => "spec.auth.jwtKeySecretRef",
        "metrics" => "spec.etcd.metrics",
        "enable-grpc-gateway" => "spec.etcd.enableGRPCGateway",
        "backend-bbolt-freelist-type" => "spec.etcd.backendBboltFreelistType",
        "auto-compaction-mode" | "auto-compaction-retention" => "spec.sharedConfig",
        "client-transport-security" | "peer-transport-security" => "spec.tls",
        "listen-client-urls" => "spec.etcd.clientPort",
        "listen-peer-urls" => "spec.etcd.serverPort",
        "advertise-client-urls" | "initial-advertise-peer-urls" => {
            "spec.etcd.additionalAdvertisedURLs"
        }
        "name" | "member-name-prefix" => "spec.memberNamePrefix",
        "initial-cluster" | "initial-cluster-state" | "initial-cluster-token" => "spec.replicas",
        "data-dir" => "spec.volumeClaimTemplate",
        "next-cluster-version-compatible" => "spec.upgrade",
        _ => return None,
    })
}

/// The type of a setting, with its minimum and maximum.
#[derive(Clone, Copy, Debug)]
pub(super) enum Kind {
    Bool,
    Count(i64),
    Bytes(i64, i64),
    Milliseconds(i64, i64),
    /// etcd's flags take `5s`, but its configuration file takes nanoseconds. A bare number is refused as ambiguous.
    Duration(Duration, Duration),
    Word(&'static [&'static str]),
}

impl Kind {
    /// Accepts quoted numbers and booleans too, because templates often produce them.
    pub(super) fn parse(self, value: &Value) -> Option<Scalar> {
        let text = value
            .as_str()
            .map_or_else(|| value.to_string(), |it| it.trim().to_owned());
        let within = |number, min, max| {
            (min..=max)
                .contains(&number)
                .then_some(Scalar::Number(number))
        };
        let duration = text.parse::<GoDuration>().ok().map(|it| it.0);
        match self {
            Self::Bool => text.parse().ok().map(Scalar::Bool),
            Self::Count(min) => within(text.parse().ok()?, min, MAX_COUNT),
            Self::Bytes(min, max) => within(text.parse::<Quantity>().ok()?.value(), min, max),
            Self::Milliseconds(min, max) => {
                let number = text
                    .parse()
                    .ok()
                    .or_else(|| duration?.as_millis().try_into().ok());
                within(number?, min, max)
            }
            Self::Duration(min, max) => duration
                .filter(|it| (min..=max).contains(it))?
                .as_nanos()
                .try_into()
                .ok()
                .map(Scalar::Number),
            Self::Word(allowed) => allowed
                .contains(&text.as_str())
                .then_some(Scalar::Text(text)),
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Bool => f.write_str("true or false"),
            Self::Count(min) => write!(f, "an integer from {min} to {MAX_COUNT}"),
            Self::Bytes(min, max) => write!(f, "a size from {}Ki to {}Mi", min >> 10, max >> 20),
            Self::Milliseconds(min, max) => write!(f, "{min} to {max} milliseconds"),
            Self::Duration(min, max) => write!(
                f,
                "a duration from {} to {}",
                GoDuration(min),
                GoDuration(max)
            ),
            Self::Word(allowed) => write!(f, "one of {}", allowed.join(", ")),
        }
    }
}
