//! Validates `spec.maintenance`, and the annotation that replaces it where the CRD prunes it.

use std::ops::RangeInclusive;
use std::time::Duration;

use druid_api::{Etcd, Int32, Maintenance, annotation, names};
use druid_sidecar_core::maintenance::MonitorSettings;
use druid_util::duration::GoDuration;
use druid_util::quantity::Quantity;
use jiff::SignedDuration;
use serde_json::{Map, Value, json};
use thiserror::Error;

const DEFAULT_DEFRAGMENT_INTERVAL: Duration = Duration::from_hours(24);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    pub(super) is_enabled: bool,
    /// `None` if free space alone causes no defragmentation.
    pub(super) defragment_interval: Option<SignedDuration>,
    pub(super) monitor: MonitorSettings,
}

#[derive(Debug, Error)]
pub enum InvalidSettings {
    #[error("annotation {name}: {0}", name = names::MAINTENANCE)]
    Annotation(#[source] Box<Self>),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("unknown field {0:?}")]
    UnknownField(String),
    #[error("defragmentMinSize: invalid size {0:?}")]
    MinSize(String),
    #[error("{field}: {value} is not between {} and {}", range.start(), range.end())]
    Percent {
        field: &'static str,
        value: i64,
        range: RangeInclusive<u8>,
    },
    #[error("{field}: {text:?} is neither 0s nor a duration of at least 1s")]
    Interval { field: &'static str, text: String },
}

impl Settings {
    /// Invalid settings disable maintenance too, because they may be a mistyped attempt to do so.
    pub fn disabled() -> Self {
        Self {
            is_enabled: false,
            defragment_interval: None,
            monitor: MonitorSettings {
                hash_seconds: 0,
                ..MonitorSettings::default()
            },
        }
    }

    /// Returns the settings of an Etcd, or why they are invalid. `spec.maintenance` replaces the annotation.
    pub fn of(etcd: &Etcd) -> Result<Self, InvalidSettings> {
        let annotated = annotation(&etcd.metadata, names::MAINTENANCE);
        let mut settings = match (&etcd.spec.maintenance, annotated) {
            (Some(spec), _) => Self::parse(spec)?,
            (None, Some(text)) => Self::parse_annotation(text)
                .map_err(|error| InvalidSettings::Annotation(Box::new(error)))?,
            (None, None) => Self::parse(&Maintenance::default())?,
        };
        // Free space alone does not justify an outage of the only member.
        settings
            .defragment_interval
            .take_if(|_| etcd.spec.replicas.0 < 3);
        Ok(settings)
    }

    /// The API server does not validate annotations, so unknown fields are rejected here.
    fn parse_annotation(text: &str) -> Result<Self, InvalidSettings> {
        let fields: Map<String, Value> = serde_json::from_str(text)?;
        let spec: Maintenance = serde_json::from_str(text)?;
        let known = json!(spec);
        match fields
            .iter()
            .find(|(name, value)| !value.is_null() && known[*name].is_null())
        {
            Some((name, _)) => Err(InvalidSettings::UnknownField(name.clone())),
            None => Self::parse(&spec),
        }
    }

    fn parse(spec: &Maintenance) -> Result<Self, InvalidSettings> {
        if spec.enabled == Some(false) {
            return Ok(Self::disabled());
        }
        let mut monitor = MonitorSettings::default();
        if let Some(value) = spec.reclaim_at_quota_percent {
            monitor.quota_percent = percent("reclaimAtQuotaPercent", value, 81..=100)?;
        }
        if let Some(value) = spec.defragment_at_free_percent {
            monitor.free_percent = percent("defragmentAtFreePercent", value, 10..=95)?;
        }
        if let Some(size) = &spec.defragment_min_size {
            let bytes = size
                .0
                .parse::<Quantity>()
                .ok()
                .and_then(|it| it.value().try_into().ok());
            monitor.min_bytes = bytes.ok_or_else(|| InvalidSettings::MinSize(size.0.clone()))?;
        }
        if let Some(text) = &spec.hash_check_interval {
            monitor.hash_seconds = interval("hashCheckInterval", text)?.as_secs();
        }
        let between = match &spec.defragment_interval {
            Some(text) => interval("defragmentInterval", text)?,
            None => DEFAULT_DEFRAGMENT_INTERVAL,
        };
        let defragment_interval = between.try_into().ok().filter(SignedDuration::is_positive);
        Ok(Self {
            is_enabled: true,
            defragment_interval,
            monitor,
        })
    }
}

/// Returns the value of [`names::MAINTENANCE`], if it is valid.
pub fn valid_annotation(etcd: &Etcd) -> Option<&String> {
    annotation(&etcd.metadata, names::MAINTENANCE)
        .filter(|it| Settings::parse_annotation(it).is_ok())
}

fn percent(
    field: &'static str,
    Int32(value): Int32,
    range: RangeInclusive<u8>,
) -> Result<u8, InvalidSettings> {
    let valid = u8::try_from(value).ok().filter(|it| range.contains(it));
    valid.ok_or(InvalidSettings::Percent {
        field,
        value,
        range,
    })
}

fn interval(field: &'static str, text: &str) -> Result<Duration, InvalidSettings> {
    match text.parse() {
        Ok(GoDuration(it)) if it.is_zero() || it.as_secs() > 0 => Ok(it),
        Ok(_) | Err(_) => Err(InvalidSettings::Interval {
            field,
            text: text.to_owned(),
        }),
    }
}
