//! The upgrade settings of an Etcd: `spec.upgrade`, and the annotation that replaces it where the CRD prunes it.

use druid_upgrade::etcd::version::Minor;
use druid_util::duration::GoDuration;
use jiff::SignedDuration;
use serde_json::Value;
use thiserror::Error;

use super::annotation;
use super::etcd::{Etcd, Upgrade};

/// Annotation of an Etcd: `spec.upgrade` as JSON, for CRDs that prune that field.
pub const UPGRADE_ANNOTATION: &str = "druid.gardener.cloud/upgrade";

#[derive(Debug, Error)]
enum InvalidUpgradeAnnotation {
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("unknown field {0:?}")]
    UnknownField(String),
    #[error("memberStartTimeout {0:?} is not a positive duration such as \"10m\"")]
    MemberStartTimeout(String),
    #[error("{0:?} is not a minor version such as \"3.5\"")]
    Version(String),
}

/// The upgrade settings of an Etcd. A field of `spec.upgrade` takes precedence over [`UPGRADE_ANNOTATION`].
/// An invalid annotation pauses upgrades, because it may be a mistyped pause.
pub fn upgrade_settings(etcd: &Etcd) -> Upgrade {
    let spec = etcd.spec.upgrade.clone().unwrap_or_default();
    let annotated =
        match annotation(&etcd.metadata, UPGRADE_ANNOTATION).map(|it| parse_settings(it)) {
            None => return spec,
            Some(Ok(settings)) => settings,
            Some(Err(_)) => Upgrade {
                paused: Some(true),
                ..Upgrade::default()
            },
        };
    Upgrade {
        enabled: spec.enabled.or(annotated.enabled),
        version: spec.version.or(annotated.version),
        paused: spec.paused.or(annotated.paused),
        hold_last: spec.hold_last.or(annotated.hold_last),
        replace_pods: spec.replace_pods.or(annotated.replace_pods),
        member_start_timeout: spec.member_start_timeout.or(annotated.member_start_timeout),
    }
}

/// Why [`UPGRADE_ANNOTATION`] is invalid, if it is.
pub fn upgrade_annotation_error(etcd: &Etcd) -> Option<String> {
    let text = annotation(&etcd.metadata, UPGRADE_ANNOTATION)?;
    parse_settings(text).err().map(|error| error.to_string())
}

/// The value of [`UPGRADE_ANNOTATION`], if it is valid.
pub fn valid_upgrade_annotation(etcd: &Etcd) -> Option<&String> {
    annotation(&etcd.metadata, UPGRADE_ANNOTATION).filter(|it| parse_settings(it).is_ok())
}

/// Parses a timeout, which must be greater than zero.
pub fn parse_timeout(text: &str) -> Option<SignedDuration> {
    let GoDuration(duration) = text.parse().ok()?;
    duration.try_into().ok().filter(SignedDuration::is_positive)
}

/// The API server does not validate annotations, so unknown fields and invalid values are rejected here.
fn parse_settings(text: &str) -> Result<Upgrade, InvalidUpgradeAnnotation> {
    let fields: serde_json::Map<String, Value> = serde_json::from_str(text)?;
    let settings: Upgrade = serde_json::from_value(fields.clone().into())?;

    let known = serde_json::to_value(&settings)?;
    let is_unknown = |(name, value): &(&String, &Value)| !value.is_null() && known[*name].is_null();
    if let Some((name, _)) = fields.iter().find(is_unknown) {
        return Err(InvalidUpgradeAnnotation::UnknownField(name.clone()));
    }

    if let Some(timeout) = &settings.member_start_timeout
        && parse_timeout(timeout).is_none()
    {
        return Err(InvalidUpgradeAnnotation::MemberStartTimeout(
            timeout.clone(),
        ));
    }
    match &settings.version {
        Some(version) if version.parse::<Minor>().is_err() => {
            Err(InvalidUpgradeAnnotation::Version(version.clone()))
        }
        Some(_) | None => Ok(settings),
    }
}
