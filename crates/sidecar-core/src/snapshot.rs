//! The JSON form of a snapshot in `/snapshot/...` responses. The field names are etcd-backup-restore's, including the
//! misspelled one. druid adds `sizeBytes` and `sha256` of the stored object if they are known.

use druid_backup_core::listing::Object;
use druid_backup_core::names::{Key, Kind, Layout, Prefix};
use jiff::Timestamp;
use serde_json::{Value, json};

/// Go's zero time, which means "unset".
const NEVER: &str = "0001-01-01T00:00:00Z";

/// Describes one snapshot. `place` is the layout directory, such as `main/v2`. `sha256` is the object's digest in
/// hexadecimal.
pub fn describe(
    object: &Object,
    place: &str,
    immutable_until: Option<Timestamp>,
    sha256: Option<String>,
) -> Value {
    let key = &object.key;
    let name = &key.name;
    let (kind, start) = match name.kind() {
        Kind::Full => ("Full", 0),
        Kind::Delta { start } => ("Incr", start.get()),
    };
    let suffix = name.suffix().to_string();
    let directory = match key.layout {
        Layout::V1 { backup } => format!("Backup-{}", backup.time().as_second()),
        Layout::V2 => String::new(),
        Layout::Timeline(id) => id.to_string(),
    };
    let mut description = json!({
        "createdOn": name.created().time().to_string(),
        "immutabilityExpriyTime": immutable_until.map_or(NEVER.to_owned(), |it| it.to_string()),
        "versionID": null,
        "kind": kind,
        "snapDir": directory,
        "snapName": name.to_string(),
        "prefix": place,
        "compressionSuffix": suffix,
        "startRevision": start,
        "lastRevision": name.last().get(),
        "isChunk": key.part.is_some(),
        "isFinal": name.is_final(),
    });
    if let Some(bytes) = object.bytes {
        description["sizeBytes"] = bytes.into();
    }
    if let Some(sha256) = sha256 {
        description["sha256"] = sha256.into();
    }
    description
}

/// Returns the layout directory of a key. In a bucket, this is a key prefix. In a local store at `root`, it is an
/// absolute path with a trailing slash.
pub fn place(key: &Key, prefix: &Prefix, root: Option<&str>) -> String {
    let layout = match key.layout {
        Layout::V1 { .. } => "v1",
        Layout::V2 => "v2",
        Layout::Timeline(_) => druid_backup_core::timeline::DIRECTORY,
    };
    let below = format!("{}{layout}", prefix.to_list());
    match root {
        Some(root) => {
            let (root, below) = (root.trim_end_matches('/'), below.trim_start_matches('/'));
            format!("{root}/{below}/")
        }
        None => below,
    }
}

/// Returns the response of `/snapshot/latest`: the latest full snapshot and its delta snapshots.
///
/// Each description becomes text at once, because thousands of them as values would need several times the memory.
pub fn latest(full: Option<&Value>, deltas: impl Iterator<Item = Value>) -> String {
    let deltas: Vec<String> = deltas.map(|delta| delta.to_string()).collect();
    let deltas = if deltas.is_empty() {
        Value::Null.to_string()
    } else {
        format!("[{}]", deltas.join(","))
    };

    let full = full.unwrap_or(&Value::Null);
    format!(r#"{{"fullSnapshot":{full},"deltaSnapshots":{deltas}}}"#)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn described(key: &str) -> Value {
        described_with(key, None, None)
    }

    fn described_with(key: &str, bytes: Option<u64>, sha256: Option<&str>) -> Value {
        let prefix = Prefix::parse("main").unwrap();
        let key = Key::parse(&prefix, key).unwrap();
        let object = Object { key, bytes };
        describe(&object, "main/v2", None, sha256.map(str::to_owned))
    }

    #[test]
    fn description_uses_the_upstream_field_names() {
        let expected = json!({
            "createdOn": "2026-11-22T15:04:06Z",
            "immutabilityExpriyTime": "0001-01-01T00:00:00Z",
            "versionID": null,
            "kind": "Incr",
            "snapDir": "",
            "snapName": "Incr-00000102-00000150-1795359846.gz",
            "prefix": "main/v2",
            "compressionSuffix": ".gz",
            "startRevision": 102,
            "lastRevision": 150,
            "isChunk": false,
            "isFinal": false,
        });
        assert_eq!(
            described("main/v2/Incr-00000102-00000150-1795359846.gz"),
            expected
        );
        let known = described_with(
            "main/v2/Incr-00000102-00000150-1795359846.gz",
            Some(7),
            Some("ab"),
        );
        assert_eq!(
            (&known["sizeBytes"], &known["sha256"]),
            (&json!(7), &json!("ab"))
        );
        let full = described("main/v1/Backup-1500000000/Full-00000000-00000101-1500000000.final");
        assert_eq!(full["kind"], "Full");
        assert_eq!(full["startRevision"], 0);
        assert_eq!(full["isFinal"], true);
        assert_eq!(full["compressionSuffix"], "");
        assert_eq!(full["snapDir"], "Backup-1500000000");
    }

    #[test]
    fn location_is_a_path_for_a_local_store() {
        let prefix = Prefix::parse("main").unwrap();
        let of = |key: &str, root| place(&Key::parse(&prefix, key).unwrap(), &prefix, root);
        let full = "Full-00000000-00000101-1500000000";
        assert_eq!(of(&format!("main/v2/{full}"), None), "main/v2");
        assert_eq!(
            of(&format!("main/v2/{full}"), Some("/a/b/")),
            "/a/b/main/v2/"
        );
        let old = format!("main/v1/Backup-1500000000/{full}");
        assert_eq!(of(&old, Some("/a")), "/a/main/v1/");
    }

    #[test]
    fn missing_snapshots_serialize_as_null() {
        assert_eq!(
            latest(None, std::iter::empty()),
            r#"{"fullSnapshot":null,"deltaSnapshots":null}"#
        );
    }
}
