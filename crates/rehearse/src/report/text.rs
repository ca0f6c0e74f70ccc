//! Phrases shared by the terminal summary and the HTML report.

use druid_util::units::{bytes, counted, duration, grouped};

use crate::logic::report::{HashKv, Source, Survived};

/// Formats a write gap or a stall, which is unknown without load.
pub(super) fn measured(ms: Option<u64>) -> String {
    ms.map_or_else(|| "not measured".to_owned(), duration)
}

/// Describes whether the members have the same data.
pub(super) fn data_words(hash_kv: &HashKv) -> String {
    let at = hash_kv
        .revision
        .and_then(|revision| u64::try_from(revision).ok())
        .map_or_else(String::new, |revision| {
            format!(" at revision {}", grouped(revision))
        });
    match hash_kv.equal {
        Some(true) => format!("equal on all members{at}"),
        Some(false) => format!("not equal on all members{at}"),
        None => "not compared".to_owned(),
    }
}

/// Describes the restored backup.
pub(super) fn source_words(source: &Source) -> String {
    let revision = u64::try_from(source.revision).unwrap_or(0);
    format!(
        "revision {}, {}, database size {}, {} in use, restored in {}",
        grouped(revision),
        counted(source.keys, "key"),
        bytes(source.database_bytes),
        bytes(source.bytes_in_use),
        duration(source.restore_ms)
    )
}

/// Describes whether the restored keys are unchanged.
pub(super) fn survived_words(survived: &Survived) -> String {
    let keys = counted(survived.keys, "key");
    match survived.same {
        Some(true) => format!(
            "{keys} without a lease, unchanged in {}",
            counted(survived.checks, "check")
        ),
        Some(false) => format!("{keys} without a lease at the start, changed during the rehearsal"),
        None => format!("{keys} without a lease, not compared"),
    }
}

/// Describes whether the recorded history is linearizable.
pub(super) fn history_words(linearizable: Option<bool>) -> &'static str {
    match linearizable {
        Some(true) => "linearizable",
        Some(false) => "not linearizable",
        None => "inconclusive",
    }
}
