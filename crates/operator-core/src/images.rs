//! The image vector: the built-in images and their overrides from a file.

use std::collections::BTreeSet;

use druid_upgrade::etcd::version::Version;
use serde_json::Value;
use thiserror::Error;

use crate::render::{Images, Release};

/// The operator's environment variable with the path of an image vector file.
pub const IMAGE_VECTOR_VARIABLE: &str = "IMAGEVECTOR_OVERWRITE";

/// The etcd version in `etcd-wrapper`, as in etcd-druid v0.37.1, unless the image vector declares another.
pub const BASE: Version = Version::new(3, 4, 34);
/// The etcd version in `etcd-wrapper-next`, unless the image vector declares another.
pub const NEXT: Version = Version::new(3, 5, 27);

/// A list of images by name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImageVector {
    entries: Vec<Entry>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Entry {
    key: Key,
    repository: Option<String>,
    tag: Option<String>,
    reference: Option<String>,
    /// The etcd version in the image, if declared.
    etcd_version: Option<Version>,
}

/// The identity of an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Key {
    name: String,
    runtime_version: Option<String>,
    target_version: Option<String>,
    architectures: BTreeSet<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ImageVectorError {
    #[error(
        "the image vector has no list `images`; add one whose entries have name, repository and tag"
    )]
    NotAList,
    #[error("entry {at} of the image vector has no name: add one")]
    NoName {
        /// The position, starting at 1.
        at: usize,
    },
    #[error("{field} of image `{name}` in the image vector is not {wanted}")]
    Wrong {
        name: String,
        field: &'static str,
        wanted: &'static str,
    },
    #[error(
        "the image vector has no image `{name}`: add an entry of that name with repository and tag, or ref"
    )]
    Missing { name: String },
}

/// An entry or field that has no effect and is probably a mistake.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ImageWarning {
    #[error(
        "the image vector has `{name}`, which the operator does not use; use one of {}",
        names()
    )]
    Name { name: String },
    #[error("image `{name}` in the image vector has the unknown field `{field}`; use one of {}", ImageVector::FIELDS.join(", "))]
    Field { name: String, field: String },
    #[error("`{name}` in the image vector specifies no image; set ref, or repository and tag")]
    Nothing { name: String },
}

fn names() -> String {
    format!(
        "{}, {VERSIONED_PREFIX}VERSION (as in {VERSIONED_PREFIX}3.6.15)",
        ImageVector::names().join(", ")
    )
}

const WRAPPER: [&str; 2] = ["etcd-wrapper", "etcd-wrapper-next"];
const BACKUP_RESTORE: [&str; 2] = ["etcd-backup-restore", "etcd-backup-restore-next"];
const INIT: &str = "alpine";
/// The name prefix of images for additional versions. They use the `etcd-backup-restore-next` sidecar.
const VERSIONED_PREFIX: &str = "etcd-wrapper-";

/// Name, repository, tag and etcd version, as in etcd-druid v0.37.1.
const BUILT_IN: [(&str, &str, &str, Option<Version>); 5] = [
    (
        WRAPPER[0],
        "europe-docker.pkg.dev/gardener-project/public/gardener/etcd-wrapper",
        "v0.6.2",
        Some(Version::new(3, 4, 34)),
    ),
    (
        WRAPPER[1],
        "europe-docker.pkg.dev/gardener-project/public/gardener/etcd-wrapper",
        "v0.8.0",
        Some(Version::new(3, 5, 27)),
    ),
    (
        BACKUP_RESTORE[0],
        "europe-docker.pkg.dev/gardener-project/public/gardener/etcdbrctl",
        "v0.41.2",
        None,
    ),
    (
        BACKUP_RESTORE[1],
        "europe-docker.pkg.dev/gardener-project/public/gardener/etcdbrctl",
        "v0.43.0",
        None,
    ),
    (
        INIT,
        "europe-docker.pkg.dev/gardener-project/public/3rd/alpine",
        "3.21.3",
        None,
    ),
];

impl Default for ImageVector {
    /// Returns the built-in image vector.
    fn default() -> Self {
        let entries = BUILT_IN.map(|(name, repository, tag, etcd_version)| Entry {
            key: Key {
                name: name.to_owned(),
                runtime_version: None,
                target_version: None,
                architectures: BTreeSet::new(),
            },
            repository: Some(repository.to_owned()),
            tag: Some(tag.to_owned()),
            reference: None,
            etcd_version,
        });
        Self {
            entries: entries.into(),
        }
    }
}

impl ImageVector {
    /// Parses the file that `IMAGEVECTOR_OVERWRITE` names. Each entry of `images` has a `name` and either `ref`, or
    /// `repository` and `tag`. Optional: `runtimeVersion`, `targetVersion`, `architectures`, and druid's `etcdVersion`.
    pub fn parse(file: &Value) -> Result<Self, ImageVectorError> {
        let list = file["images"]
            .as_array()
            .ok_or(ImageVectorError::NotAList)?;
        let entries = list.iter().enumerate().map(|(at, it)| entry(at, it));
        Ok(Self {
            entries: entries.collect::<Result<_, _>>()?,
        })
    }

    /// The known fields of an entry. Only other tools use those after `etcdVersion`.
    pub const FIELDS: [&str; 12] = [
        "name",
        "ref",
        "repository",
        "tag",
        "runtimeVersion",
        "targetVersion",
        "architectures",
        "etcdVersion",
        "version",
        "sourceRepository",
        "resourceId",
        "labels",
    ];

    /// Returns the names of the built-in images.
    pub fn names() -> [&'static str; BUILT_IN.len()] {
        BUILT_IN.map(|(name, ..)| name)
    }

    /// Returns a warning for each entry or field that has no effect.
    pub fn warnings(file: &Value) -> Vec<ImageWarning> {
        let entries = file["images"].as_array().into_iter().flatten();
        entries.flat_map(warnings).collect()
    }

    #[must_use]
    pub fn overridden_by(mut self, other: Self) -> Self {
        for over in other.entries {
            match self.entries.iter_mut().find(|it| it.key == over.key) {
                None => self.entries.push(over),
                Some(old) if over.reference.is_some() => *old = over,
                Some(old) => {
                    let repository = over.repository.or(old.repository.take());
                    let tag = over.tag.or(old.tag.take());
                    *old = Entry {
                        repository,
                        tag,
                        ..over
                    };
                }
            }
        }
        self
    }

    pub fn images(&self, release: Release) -> Result<Images, ImageVectorError> {
        let at = usize::from(release != Release::Base);
        Ok(Images {
            etcd: self.reference(&wrapper(release))?,
            backup_restore: self.reference(BACKUP_RESTORE[at])?,
            init: self.reference(INIT)?,
        })
    }

    /// Returns the declared etcd version of an image. It is unknown for an override without `etcdVersion`.
    pub fn etcd_version(&self, release: Release) -> Option<Version> {
        let entry = self.find(&wrapper(release))?;
        later(&entry.key.name).or(entry.etcd_version)
    }

    /// Returns the additional versions, beyond the two that the feature gate selects.
    pub fn later(&self) -> BTreeSet<Version> {
        self.entries
            .iter()
            .filter_map(|it| later(&it.key.name))
            .collect()
    }

    fn find(&self, name: &str) -> Option<&Entry> {
        let named = || self.entries.iter().filter(|it| it.key.name == name);
        let unbound =
            |it: &&Entry| it.key.runtime_version.is_none() && it.key.target_version.is_none();
        named().find(unbound).or_else(|| named().next())
    }

    fn reference(&self, name: &str) -> Result<String, ImageVectorError> {
        let missing = ImageVectorError::Missing {
            name: name.to_owned(),
        };
        let Some(entry) = self.find(name) else {
            return Err(missing);
        };
        match (&entry.reference, &entry.repository, &entry.tag) {
            (Some(reference), _, _) => Ok(reference.clone()),
            (None, Some(repository), Some(tag)) => {
                let separator = if tag.starts_with("sha256:") { '@' } else { ':' };
                Ok(format!("{repository}{separator}{tag}"))
            }
            (None, Some(repository), None) => Ok(repository.clone()),
            (None, None, _) => Err(missing),
        }
    }
}

fn wrapper(release: Release) -> String {
    match release {
        Release::Base => WRAPPER[0].to_owned(),
        Release::Next => WRAPPER[1].to_owned(),
        Release::Later(version) => format!("{VERSIONED_PREFIX}{version}"),
    }
}

fn later(name: &str) -> Option<Version> {
    let version: Version = name.strip_prefix(VERSIONED_PREFIX)?.parse().ok()?;
    (version >= Version::new(3, 5, 0) && wrapper(Release::Later(version)) == name)
        .then_some(version)
}

fn warnings(entry: &Value) -> Vec<ImageWarning> {
    let name = || entry["name"].as_str().unwrap_or_default().to_owned();
    let fields = entry.as_object().into_iter().flat_map(|it| it.keys());
    let unknown = fields.filter(|it| !ImageVector::FIELDS.contains(&it.as_str()));
    let mut warnings: Vec<_> = unknown
        .map(|field| ImageWarning::Field {
            name: name(),
            field: field.clone(),
        })
        .collect();
    let is_set = |field: &str| entry[field].as_str().is_some_and(|it| !it.is_empty());
    if !BUILT_IN.iter().any(|(known, ..)| *known == name()) && later(&name()).is_none() {
        warnings.push(ImageWarning::Name { name: name() });
    } else if !["ref", "repository", "tag"].into_iter().any(is_set) {
        warnings.push(ImageWarning::Nothing { name: name() });
    }
    warnings
}

fn entry(at: usize, value: &Value) -> Result<Entry, ImageVectorError> {
    let name = value["name"].as_str();
    let name = name.ok_or(ImageVectorError::NoName { at: at + 1 })?;
    let wrong = |field, wanted| ImageVectorError::Wrong {
        name: name.to_owned(),
        field,
        wanted,
    };
    let text = |field: &'static str| match &value[field] {
        Value::Null => Ok(None),
        Value::String(text) => Ok(Some(text.trim().to_owned()).filter(|it| !it.is_empty())),
        Value::Bool(_) | Value::Number(_) | Value::Array(_) | Value::Object(_) => {
            Err(wrong(field, "a string: put it in quotes"))
        }
    };
    let architectures = match &value["architectures"] {
        Value::Null => BTreeSet::new(),
        Value::Array(all) => all
            .iter()
            .map(|it| it.as_str().map(str::to_owned))
            .collect::<Option<_>>()
            .ok_or(wrong("architectures", "a list of strings"))?,
        Value::Bool(_) | Value::Number(_) | Value::String(_) | Value::Object(_) => {
            return Err(wrong("architectures", "a list of strings"));
        }
    };
    let etcd_version = text("etcdVersion")?
        .map(|it| {
            it.parse()
                .map_err(|_| wrong("etcdVersion", "a version such as 3.5.27"))
        })
        .transpose()?;
    Ok(Entry {
        key: Key {
            name: name.to_owned(),
            runtime_version: text("runtimeVersion")?,
            target_version: text("targetVersion")?,
            architectures,
        },
        repository: text("repository")?,
        tag: text("tag")?,
        reference: text("ref")?,
        etcd_version,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn file_overrides_only_listed_images() {
        let file = json!({ "images": [
            { "name": "etcd-wrapper", "repository": "mirror/wrapper", "etcdVersion": "3.4.35" },
            { "name": "etcd-wrapper-next", "tag": "sha256:abc" },
            { "name": "etcd-backup-restore", "ref": "mirror/br@sha256:def" },
            { "name": "alpine", "repository": "a", "tag": "1", "architectures": ["arm64"] },
            { "name": "other", "repository": "x", "tag": "y" },
        ]});
        let vector = ImageVector::default().overridden_by(ImageVector::parse(&file).unwrap());
        let base = vector.images(Release::Base).unwrap();
        assert_eq!(base.etcd, "mirror/wrapper:v0.6.2");
        assert_eq!(base.backup_restore, "mirror/br@sha256:def");
        let built_in = ImageVector::default().images(Release::Next).unwrap();
        assert_eq!(base.init, built_in.init);
        let next = vector.images(Release::Next).unwrap();
        assert!(
            next.etcd.ends_with("/etcd-wrapper@sha256:abc"),
            "{}",
            next.etcd
        );
        assert_eq!(next.backup_restore, built_in.backup_restore);
        assert_eq!(
            vector.etcd_version(Release::Base),
            Some(Version::new(3, 4, 35))
        );
        // An overridden image may contain any version.
        assert_eq!(vector.etcd_version(Release::Next), None);
        assert_eq!(
            ImageVector::default().etcd_version(Release::Next),
            Some(Version::new(3, 5, 27))
        );
    }

    #[test]
    fn ineffective_entries_cause_warnings() {
        let file = json!({ "images": [
            { "name": "etcd-wrapper", "reff": "r/druid:etcd-3.4.34" },
            { "name": "etcd-wraper-next", "ref": "r/druid:etcd-3.5.27" },
            { "name": "etcd-backup-restore", "ref": "" },
            { "name": "alpine", "tag": "3", "resourceId": { "name": "alpine" }, "labels": [] },
        ]});
        let warnings = ImageVector::warnings(&file);
        let warnings: Vec<_> = warnings.iter().map(ToString::to_string).collect();
        let message = [
            "image `etcd-wrapper` in the image vector has the unknown field `reff`",
            "`etcd-wrapper` in the image vector specifies no image",
            "the image vector has `etcd-wraper-next`",
            "`etcd-backup-restore` in the image vector specifies no image",
        ];
        assert_eq!(warnings.len(), message.len(), "{warnings:?}");
        for (warning, message) in warnings.iter().zip(message) {
            assert!(warning.starts_with(message), "{warning}");
        }
        // An empty override falls back to the built-in image.
        let vector = ImageVector::default().overridden_by(ImageVector::parse(&file).unwrap());
        let built_in = ImageVector::default().images(Release::Base).unwrap();
        let images = vector.images(Release::Base).unwrap();
        assert_eq!(images.backup_restore, built_in.backup_restore);
    }

    #[test]
    fn invalid_image_vectors_are_rejected() {
        for (file, message) in [
            (json!({}), "no list `images`"),
            (json!({ "images": {} }), "no list `images`"),
            (
                json!({ "images": [{ "name": "a" }, { "tag": "b" }] }),
                "entry 2",
            ),
            (
                json!({ "images": [{ "name": "a", "tag": 1.5 }] }),
                "tag of image `a`",
            ),
            (
                json!({ "images": [{ "name": "a", "architectures": "arm64" }] }),
                "architectures of image `a`",
            ),
            (
                json!({ "images": [{ "name": "a", "etcdVersion": "new" }] }),
                "etcdVersion of image `a`",
            ),
        ] {
            let error = ImageVector::parse(&file).unwrap_err().to_string();
            assert!(error.contains(message), "{error}");
        }
        let without = ImageVector::parse(&json!({ "images": [] })).unwrap();
        let error = without.images(Release::Base).unwrap_err();
        assert_eq!(
            error,
            ImageVectorError::Missing {
                name: "etcd-wrapper".to_owned()
            }
        );
    }
}
