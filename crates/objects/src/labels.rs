//! Label selectors (<https://kubernetes.io/docs/concepts/overview/working-with-objects/labels/#label-selectors>).

use std::collections::BTreeMap;
use std::str::FromStr;

use thiserror::Error;

#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error(
    "expected requirements such as app=web, app!=web, app, !app, app in (a,b) or app notin (a,b), separated by commas"
)]
pub struct SelectorError;

#[derive(Clone, Debug)]
pub struct LabelSelector(Vec<Requirement>);

#[derive(Clone, Debug)]
struct Requirement {
    label: String,
    /// Empty for any value.
    values: Vec<String>,
    is_negated: bool,
}

impl LabelSelector {
    pub fn matches(&self, labels: &BTreeMap<String, String>) -> bool {
        self.0.iter().all(|requirement| requirement.is_met(labels))
    }
}

impl FromStr for LabelSelector {
    type Err = SelectorError;

    fn from_str(text: &str) -> Result<Self, SelectorError> {
        let mut is_in_set = false;
        let requirements = text.split_terminator(|it| {
            is_in_set = it == '(' || is_in_set && it != ')';
            it == ',' && !is_in_set
        });
        requirements
            .map(Requirement::parse)
            .collect::<Option<_>>()
            .map(Self)
            .ok_or(SelectorError)
    }
}

impl Requirement {
    fn is_met(&self, labels: &BTreeMap<String, String>) -> bool {
        let has_value = labels
            .get(&self.label)
            .is_some_and(|value| self.values.is_empty() || self.values.contains(value));
        has_value != self.is_negated
    }

    fn parse(text: &str) -> Option<Self> {
        let is_allowed = |it: char| it.is_ascii_alphanumeric() || "-_./".contains(it);
        let word = |it: &str| {
            it.trim()
                .chars()
                .all(is_allowed)
                .then(|| it.trim().to_owned())
        };
        let text = text.trim();
        let operators = [("!=", true), ("==", false), ("=", false)];
        let (label, values, is_negated) = if let Some((head, set)) = text.split_once('(') {
            let (label, operator) = head
                .trim()
                .rsplit_once(' ')
                .filter(|it| matches!(it.1, "in" | "notin"))?;
            (label, Some(set.strip_suffix(')')?), operator == "notin")
        } else if let Some(((label, value), is_negated)) = operators
            .iter()
            .find_map(|it| Some((text.split_once(it.0)?, it.1)))
        {
            (label, Some(value), is_negated)
        } else {
            (
                text.strip_prefix('!').unwrap_or(text),
                None,
                text.starts_with('!'),
            )
        };
        Some(Self {
            label: word(label).filter(|it| !it.is_empty())?,
            values: values
                .into_iter()
                .flat_map(|it| it.split(','))
                .map(word)
                .collect::<Option<_>>()?,
            is_negated,
        })
    }
}
