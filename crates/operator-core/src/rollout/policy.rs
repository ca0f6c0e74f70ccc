//! The section `rollout` of the operator's configuration.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, LabelSelectorRequirement};
use kube_core::{Selector, SelectorExt as _};
use serde::Deserialize;
use serde_json::Value;

use super::window::Window;

/// The rules for upgrading a fleet. The default imposes no restriction.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Policy {
    /// In upgrade order. The Etcds that no wave selects form an implicit last wave.
    pub waves: Vec<Wave>,
    /// When upgrades may start. An empty list allows any time.
    pub windows: Vec<Window>,
    /// The time between the end of one wave and the start of the next.
    pub pause: SignedDuration,
    /// The number of failed or refused Etcds that stops the rollout.
    pub max_failures: Option<usize>,
    /// The rollout stops if a cluster has accepted no write for longer than this.
    pub max_write_gap: Option<SignedDuration>,
}

/// A group of Etcds that are upgraded together.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Wave {
    name: String,
    #[serde(default, deserialize_with = "selector")]
    selector: Selector,
    at_a_time: Option<AtATime>,
}

/// Rejects unknown fields. `LabelSelector` ignores a misspelled field, and the wave would then select every Etcd.
fn selector<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Selector, D::Error> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields, rename_all = "camelCase")]
    struct Strict {
        match_labels: Option<BTreeMap<String, String>>,
        match_expressions: Option<Vec<LabelSelectorRequirement>>,
    }
    let Strict {
        match_labels,
        match_expressions,
    } = Strict::deserialize(from)?;
    Selector::try_from(LabelSelector {
        match_expressions,
        match_labels,
    })
    .map_err(serde::de::Error::custom)
}

/// The maximum number of concurrent upgrades in a wave.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "Value")]
pub enum AtATime {
    Number(usize),
    /// A percentage of the wave, rounded up.
    Percent(usize),
}

impl TryFrom<Value> for AtATime {
    type Error = &'static str;

    fn try_from(value: Value) -> Result<Self, Self::Error> {
        let text = value
            .as_str()
            .map_or_else(|| value.to_string(), str::to_owned);
        let parsed = match text.strip_suffix('%') {
            Some(percent) => percent
                .parse()
                .ok()
                .filter(|it| (1..=100).contains(it))
                .map(Self::Percent),
            None => text.parse().ok().filter(|it| *it > 0).map(Self::Number),
        };
        parsed.ok_or("atATime must be a positive integer or a percentage from 1% to 100%")
    }
}

impl Policy {
    /// Returns the index of the first wave that selects these labels.
    pub(super) fn wave_of(&self, labels: &BTreeMap<String, String>) -> usize {
        self.waves
            .iter()
            .position(|it| it.selector.matches(labels))
            .unwrap_or(self.waves.len())
    }

    pub fn name(&self, wave: usize) -> &str {
        self.waves.get(wave).map_or("rest", |it| &it.name)
    }

    /// Returns the number of concurrent upgrades for a wave of this size, capped at the operator's `limit`.
    pub fn at_a_time(&self, wave: usize, size: usize, limit: usize) -> usize {
        limit.min(match self.waves.get(wave).and_then(|it| it.at_a_time) {
            Some(AtATime::Number(count)) => count,
            Some(AtATime::Percent(percent)) => (size * percent).div_ceil(100),
            None => limit,
        })
    }

    /// Returns the earliest time, from `now` on, at which upgrades may start.
    pub fn opens(&self, now: Timestamp) -> Timestamp {
        let opens = self
            .windows
            .iter()
            .map(|it| it.opens(now).unwrap_or(Timestamp::MAX));
        opens.min().unwrap_or(now)
    }
}
