//! Determines the requested version and the next version on the path to it. A cluster moves one minor version at a
//! time.

use druid_upgrade::etcd::version::{self, Minor, Version};
use druid_upgrade::{Phase, Record};

use super::catalog::Catalog;
use super::releases::Releases;
use crate::gates::Gates;
use crate::render::{Release, SpecError, UpgradeSpec};

impl Releases {
    /// Returns the requested entry of the image vector. `series` is the minor version in the operator's configuration,
    /// and `current` the entry in the pod template.
    pub fn requested_release(
        &self,
        requested: UpgradeSpec,
        series: Option<Minor>,
        gates: Gates,
        current: Option<Release>,
    ) -> Result<Option<Release>, SpecError> {
        let next = self.next.0.minor;
        let follows = |series: &Minor| requested.enabled.is_none_or(|on| on && *series >= next);
        if let Some(series) = requested.version.or(series.filter(follows)) {
            return self
                .latest(series)
                .map(Some)
                .ok_or(SpecError::NoImage { series });
        }
        // The gate covers only its own two minor versions, and never rolls back a cluster that is beyond them.
        Ok(gates
            .release(requested.enabled)
            .filter(|asked| match current {
                Some(Release::Later(version)) => version.minor == next && *asked == Release::Base,
                Some(Release::Base | Release::Next) | None => true,
            }))
    }
}

impl Catalog<'_> {
    /// Returns the target of the next rolling update, on the path from the version in the pod template to `target`.
    pub fn next_version(self, template: Version, target: Version, record: &Record) -> Version {
        let (from, to) = (record.from.version, record.to.version);
        let has_started = record.touched || record.continues_unfinished_attempt() || to == template;
        // A version that is neither pinned nor offered has no pods, and is no longer wanted.
        let is_available = self.pinned.get(to).or(self.offered(to)).is_some();
        // A started attempt is finished or reversed, so that no cluster runs three versions.
        if from != to && has_started && record.phase != Phase::Done && is_available {
            let reverses = target.clamp(from.min(to), from.max(to)) == from;
            return if reverses && self.image(from).is_ok() {
                from
            } else {
                to
            };
        }
        if template == target || self.custom.is_some() {
            return target;
        }
        let releases = self.releases;
        let offered: Vec<_> = releases.all().map(|it| releases.of(it).0).collect();
        let path = version::upgrade_path(template, target, &offered);
        path.first().copied().unwrap_or(target)
    }
}

#[cfg(test)]
mod tests {
    use druid_upgrade::etcd::member_template::MemberTemplate;
    use jiff::Timestamp;
    use serde_json::json;

    use super::Release::{Base, Later, Next};
    use super::*;
    use crate::etcds::PinnedImages;
    use crate::images::ImageVector;

    const FIVE: Release = Later(Version::new(3, 5, 34));
    const SIX: Release = Later(Version::new(3, 6, 15));
    const SEVEN: Release = Later(Version::new(3, 7, 2));

    fn releases() -> Releases {
        let images = ["3.5.34", "3.6.15", "3.7.2"]
            .map(|it| json!({ "name": format!("etcd-wrapper-{it}"), "ref": it }));
        let file = json!({ "images": images });
        assert_eq!(ImageVector::warnings(&file), []);
        Releases::new(&ImageVector::default().overridden_by(ImageVector::parse(&file).unwrap()))
            .unwrap()
    }

    #[test]
    fn the_spec_overrides_the_operator_and_a_minor_version_overrides_the_gate() {
        let asked = |version: Option<u16>, enabled, operator: Option<u16>, has| {
            let [version, operator] = [version, operator].map(|it| it.map(|it| Minor::new(3, it)));
            let requested = UpgradeSpec {
                enabled,
                version,
                ..UpgradeSpec::default()
            };
            releases().requested_release(requested, operator, Gates::default(), Some(has))
        };
        for (version, enabled, operator, has, expected) in [
            (Some(6), Some(false), Some(7), Base, Some(SIX)),
            (Some(5), None, None, Next, Some(FIVE)),
            (None, None, Some(7), Base, Some(SEVEN)),
            (None, Some(true), Some(7), Base, Some(SEVEN)),
            (None, Some(true), Some(4), Base, Some(Next)),
            (None, Some(false), Some(7), Next, Some(Base)),
            (None, Some(false), None, FIVE, Some(Base)),
            (None, Some(true), None, FIVE, None),
            (None, Some(true), None, SIX, None),
            (None, Some(false), None, SIX, None),
        ] {
            assert_eq!(
                asked(version, enabled, operator, has),
                Ok(expected),
                "{version:?} {enabled:?} {operator:?} {has:?}"
            );
        }
        assert!(asked(Some(8), None, None, SIX).is_err());
    }

    #[test]
    fn every_path_has_valid_steps_and_never_mixes_three_versions() {
        let (releases, pinned) = (&releases(), &PinnedImages::default());
        let catalog = Catalog {
            releases,
            custom: None,
            pinned,
        };
        let all = || releases.all().map(|it| releases.of(it).0);
        let template = MemberTemplate::plain;
        for (mut has, wanted) in all().flat_map(|one| all().map(move |other| (one, other))) {
            for _ in 0..3 {
                let mut record = Record::new(template(has), Timestamp::UNIX_EPOCH);
                let next = catalog.next_version(has, wanted, &record);
                version::step(has, next).unwrap();
                (record.to, record.phase) = (template(next), Phase::Rolling);
                assert_eq!(catalog.next_version(next, wanted, &record), next);
                for other in all().filter(|_| has != next) {
                    assert!([has, next].contains(&catalog.next_version(next, other, &record)));
                }
                assert_eq!(catalog.next_version(next, has, &record), has);
                has = next;
            }
            assert_eq!(has, wanted);
        }
    }
}
