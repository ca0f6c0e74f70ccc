//! The section `rollout` of the operator's configuration.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, LabelSelectorRequirement};
use kube_core::{Selector, SelectorExt as _};
use serde::Deserialize;
use serde_json::Value;

use super::window::Window;

/// How a fleet is upgraded. The default is no rule at all.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Policy {
    /// In order. Etcds that none selects are a last one.
    pub waves: Vec<Wave>,
    /// When upgrades may begin; always if there is none.
    pub windows: Vec<Window>,
    /// From the end of one wave to the beginning of the next.
    pub pause: SignedDuration,
    /// So many Etcds that have failed or are refused stop the rest.
    pub max_failures: Option<usize>,
    /// A cluster that took no write for longer stops the rest.
    pub max_write_gap: Option<SignedDuration>,
}

/// Etcds that go together.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Wave {
    name: String,
    #[serde(default, deserialize_with = "selector")]
    selector: Selector,
    at_a_time: Option<AtATime>,
}

/// Kubernetes' own type passes over a misspelt field, and would select every Etcd for the first wave.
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

/// How many of a wave are upgraded at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "Value")]
pub enum AtATime {
    /// So many.
    Number(usize),
    /// So many in a hundred, rounded up.
    Percent(usize),
}

impl TryFrom<Value> for AtATime {
    type Error = &'static str;

    fn try_from(value: Value) -> Result<Self, Self::Error> {
        let text = value
            .as_str()
            .map_or_else(|| value.to_string(), str::to_owned);
        let read = match text.strip_suffix('%') {
            Some(share) => share
                .parse()
                .ok()
                .filter(|it| (1..=100).contains(it))
                .map(Self::Percent),
            None => text.parse().ok().filter(|it| *it > 0).map(Self::Number),
        };
        read.ok_or("atATime is neither a number above 0 nor a share from 1% to 100%")
    }
}

impl Policy {
    /// The number of the first wave that selects these labels.
    pub(super) fn wave_of(&self, labels: &BTreeMap<String, String>) -> usize {
        self.waves
            .iter()
            .position(|it| it.selector.matches(labels))
            .unwrap_or(self.waves.len())
    }

    /// The name of a wave.
    pub fn name(&self, wave: usize) -> &str {
        self.waves.get(wave).map_or("rest", |it| &it.name)
    }

    /// How many of a wave of this size go at once, where the operator lets `most`.
    pub fn at_a_time(&self, wave: usize, size: usize, most: usize) -> usize {
        most.min(match self.waves.get(wave).and_then(|it| it.at_a_time) {
            Some(AtATime::Number(many)) => many,
            Some(AtATime::Percent(share)) => (size * share).div_ceil(100),
            None => most,
        })
    }

    /// The first moment from `now` on at which upgrades may begin.
    pub fn opens(&self, now: Timestamp) -> Timestamp {
        let opens = self
            .windows
            .iter()
            .map(|it| it.opens(now).unwrap_or(Timestamp::MAX));
        opens.min().unwrap_or(now)
    }
}
