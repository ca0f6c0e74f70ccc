//! Detects excessive access to a backup store.

use serde::{Deserialize, Serialize};

/// Results of read-only probes. `None` means unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Access {
    /// Whether backups are readable without credentials.
    pub anybody_reads: Option<bool>,
    /// Whether the credentials can list buckets other than the backup bucket.
    pub sees_other_buckets: Option<bool>,
}

/// Returns whether an XML list of buckets or containers has an entry other than `own`.
pub fn lists_others(xml: &str, own: &str) -> bool {
    let names = xml.split("<Name>").skip(1);
    let mut names = names.filter_map(|it| it.split("</Name>").next());
    names.any(|it| it != own)
}
