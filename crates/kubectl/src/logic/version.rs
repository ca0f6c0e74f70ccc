//! `kubectl druid version`.

use druid_operator_core::images::ImageVector;
use druid_operator_core::render::Release;
use druid_util::lines::{Line, Lines};
use serde::Serialize;

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Build {
    pub version: String,
    /// For example `linux/x86_64`.
    pub platform: String,
    /// The etcd versions in the built-in image vector, before and after an upgrade.
    pub etcd: Vec<String>,
}

impl Build {
    pub fn new(version: &str, platform: String) -> Self {
        let vector = ImageVector::default();
        let releases = [Release::Base, Release::Next].into_iter();
        let etcd = releases.filter_map(|it| Some(vector.etcd_version(it)?.to_string()));
        Self {
            version: version.to_owned(),
            platform,
            etcd: etcd.collect(),
        }
    }

    /// Renders the text output. `short` prints only the version.
    pub fn text(&self, short: bool) -> Lines {
        let Self {
            version,
            platform,
            etcd,
        } = self;
        if short {
            return Line::new(version).into();
        }
        let etcd = etcd.join(", ");
        let all = [
            ("version", version),
            ("platform", platform),
            ("etcd", &etcd),
        ];
        let all = all.map(|(name, it)| Line::new(format_args!("{name:<11}{it}")));
        all.into_iter().collect()
    }
}
