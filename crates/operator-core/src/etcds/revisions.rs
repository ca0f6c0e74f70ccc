//! Maps StatefulSet revisions to member templates, which identifies what each pod was created from.
//!
//! The map is part of the operator's state, and is mirrored in `status.upgrade.revisions`. The objects that etcd-druid
//! renders therefore need no additional label or annotation, and a takeover restarts no pod. Changes that come only
//! from a new operator restart no member until the Etcd gets the reconcile annotation.

use std::collections::{BTreeMap, BTreeSet};

use druid_api::{EtcdSpec, RevisionRecord, annotation, names};
pub use druid_upgrade::etcd::member_template::MemberTemplate;
use druid_upgrade::etcd::member_template::TemplateHash;
use druid_upgrade::etcd::version::{Version, requires_downgrade_job};
use k8s_openapi::api::core::v1::{Pod, PodTemplateSpec};

use super::template_hash;

/// The member template of each StatefulSet revision.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RevisionHistory(pub BTreeMap<String, MemberTemplate>);

impl RevisionHistory {
    /// Parses the stored records, skipping invalid ones.
    pub fn read(stored: Option<&[RevisionRecord]>) -> Self {
        let read = |it: &RevisionRecord| {
            let version = it.version.parse().ok()?;
            let template = TemplateHash(it.template.clone());
            Some((it.name.clone(), MemberTemplate { version, template }))
        };
        Self(stored.unwrap_or_default().iter().filter_map(read).collect())
    }

    /// Returns the records to store.
    pub fn written(&self) -> Vec<RevisionRecord> {
        let written = self.0.iter().map(|(name, member_template)| RevisionRecord {
            name: name.clone(),
            version: member_template.version.to_string(),
            template: member_template.template.0.clone(),
        });
        written.collect()
    }

    /// Records the template of the newest revision, and drops revisions that no pod uses.
    pub fn note<'a>(
        &mut self,
        newest: &str,
        member_template: MemberTemplate,
        of_pods: impl Iterator<Item = &'a str>,
    ) {
        let of_pods: BTreeSet<_> = of_pods.collect();
        self.0.insert(newest.to_owned(), member_template);
        self.0
            .retain(|name, _| name == newest || of_pods.contains(name.as_str()));
    }

    /// Replaces the declared version of all revisions with the one that their common image contains.
    pub fn correct_version(&mut self, version: Version) {
        for template in self.0.values_mut() {
            template.version = version;
        }
    }

    /// Forgets the history if it knows none of the revisions in use: another operator has replaced all pods since it
    /// was stored. The cluster is then taken over again, without a restart.
    pub fn forget_if_foreign<'a>(&mut self, in_use: impl Iterator<Item = &'a str>) {
        let in_use: Vec<_> = in_use.collect();
        // One name can be the newest revision of a hibernated cluster, whose version only the history knows.
        if in_use.len() > 1 && !in_use.iter().any(|it| self.0.contains_key(*it)) {
            self.0.clear();
        }
    }

    /// Returns the template of this spec: its fingerprint, followed by the number of requested restarts if there were
    /// any. The history keeps that number, because it always has the newest revision.
    pub fn template_hash(&self, spec: &EtcdSpec) -> Result<TemplateHash, serde_json::Error> {
        Self::numbered(spec, self.restarts())
    }

    /// Returns the template that restarts all members although the spec is unchanged.
    pub fn restart_hash(&self, spec: &EtcdSpec) -> Result<TemplateHash, serde_json::Error> {
        Self::numbered(spec, self.restarts().saturating_add(1))
    }

    fn numbered(spec: &EtcdSpec, restarts: u32) -> Result<TemplateHash, serde_json::Error> {
        let hash = template_hash(spec)?;
        Ok(match restarts {
            0 => hash,
            _ => TemplateHash(format!("{}+{restarts}", hash.0)),
        })
    }

    fn restarts(&self) -> u32 {
        let number = |it: &MemberTemplate| it.template.0.rsplit_once('+')?.1.parse().ok();
        self.0.values().filter_map(number).max().unwrap_or_default()
    }

    /// Returns whether a pod counts as updated although its pod spec differs from that of the `newest` revision, for
    /// example by an image or by its placement. `pod_specs` has the fingerprints by revision; an unknown one differs.
    pub fn hides_changes<'a>(
        &self,
        newest: &str,
        pod_specs: &BTreeMap<String, String>,
        of_pods: impl Iterator<Item = &'a str>,
    ) -> bool {
        of_pods
            .filter(|revision| self.is_older_equivalent(revision, newest))
            .any(|revision| pod_specs.get(revision) != pod_specs.get(newest))
    }

    /// Returns whether a pod counts as updated although it predates a `kubectl rollout restart`. `template` belongs to
    /// the `newest` revision.
    pub fn hides_restart_request(
        &self,
        newest: &str,
        template: &PodTemplateSpec,
        pod: &Pod,
    ) -> bool {
        let metadata = template.metadata.as_ref();
        let requested = metadata.and_then(|metadata| annotation(metadata, names::RESTARTED_AT));
        if requested.is_none() || requested == annotation(&pod.metadata, names::RESTARTED_AT) {
            return false;
        }

        let labels = pod.metadata.labels.as_ref();
        let revision = labels.and_then(|labels| labels.get(names::REVISION));
        revision.is_some_and(|revision| self.is_older_equivalent(revision, newest))
    }

    /// Returns whether the pods of an older revision need no update.
    fn is_older_equivalent(&self, revision: &str, newest: &str) -> bool {
        revision != newest && self.0.get(revision) == self.0.get(newest)
    }

    /// Returns the version to use when the StatefulSet is gone. Of two versions it returns the earlier: the upgrade
    /// from there is guarded, and upgraded members can revert. It returns the later version if the data may already be
    /// in a format that the earlier cannot read.
    pub fn last_known_version(&self) -> Option<Version> {
        let all = || self.0.values().map(|it| it.version);
        let (earlier, later) = (all().min()?, all().max()?);
        Some(if requires_downgrade_job(later.minor, earlier.minor) {
            later
        } else {
            earlier
        })
    }

    /// Returns whether no revision is recorded: the cluster is new, or another operator created it.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn earlier_version_applies_without_a_stateful_set() {
        let mut revisions = RevisionHistory::default();
        assert_eq!(revisions.last_known_version(), None);
        let (old, new) = (Version::new(3, 4, 34), Version::new(3, 5, 27));
        revisions.note("b", MemberTemplate::plain(new), ["a", "b"].into_iter());
        assert_eq!(revisions.last_known_version(), Some(new));
        revisions.note("a", MemberTemplate::plain(old), ["a", "b"].into_iter());
        assert_eq!(revisions.last_known_version(), Some(old));
        let later = Version::new(3, 6, 15);
        revisions.note("c", MemberTemplate::plain(later), ["b"].into_iter());
        assert_eq!(revisions.last_known_version(), Some(later));
    }

    #[test]
    fn revisions_are_kept_while_a_pod_uses_them() {
        let mut revisions = RevisionHistory::default();
        let member_template = |patch| MemberTemplate::plain(Version::new(3, 4, patch));
        revisions.note("a", member_template(1), ["a"].into_iter());
        revisions.note("b", member_template(2), ["a", "b"].into_iter());
        assert_eq!(RevisionHistory::read(Some(&revisions.written())), revisions);
        revisions.note("b", member_template(2), ["b"].into_iter());
        assert_eq!(revisions.0.keys().collect::<Vec<_>>(), ["b"]);
    }
}
