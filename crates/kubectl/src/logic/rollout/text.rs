//! The text output of a rollout plan.

use druid_util::lines::Lines;
use jiff::Timestamp;

use super::plan::{Plan, PlannedWave, Stage};
use crate::logic::age::length;
use crate::logic::colour::{Colours, Tone};
use crate::logic::progress::bar;
use crate::logic::table::{Cell, lines};

impl Plan {
    /// Renders a line for each Etcd, the waves, and the estimated end.
    pub fn text(&self, colours: Colours) -> Lines {
        let all = self
            .waves
            .iter()
            .flat_map(|wave| wave.etcds.iter().map(move |it| (wave, it)));
        let rows = all.map(|(wave, it)| {
            let tone = if it.state.needs_intervention() {
                Tone::Bad
            } else {
                Tone::Plain
            };
            [
                Cell::plain(&wave.name),
                Cell::plain(&it.namespace),
                Cell::plain(&it.name),
                Cell::known(it.version.as_deref()),
                Cell::toned(&format!("{:?}", it.state), tone),
                Cell::plain(&minute(it.begins)),
                Cell::known(it.why.as_deref()),
            ]
        });
        let header = [
            "WAVE",
            "NAMESPACE",
            "NAME",
            "VERSION",
            "STATE",
            "START (UTC)",
            "REASON",
        ];
        let mut text = Lines::from_iter(lines(header, &rows.collect::<Vec<_>>(), colours));
        text.append(&self.waves(colours));
        if let Some(outlook) = self.outlook() {
            text.add(outlook);
        }
        text
    }

    /// Renders a progress bar for each wave, and the rollout status.
    pub fn waves(&self, colours: Colours) -> Lines {
        let row = |wave: &PlannedWave| {
            let taking_part = wave.etcds.len() - wave.count(Stage::Skipped);
            let bar = bar(
                wave.count(Stage::Done),
                wave.count(Stage::Rolling),
                taking_part,
            );
            let [refused, failed, skipped] = [Stage::Refused, Stage::Failed, Stage::Skipped]
                .map(|it| wave.count(it).to_string());
            [
                &wave.name,
                &bar,
                &wave.at_a_time.to_string(),
                &refused,
                &failed,
                &skipped,
            ]
            .map(|it| Cell::plain(it))
        };
        let header = ["WAVE", "DONE", "AT A TIME", "REFUSED", "FAILED", "SKIPPED"];
        let mut text = Lines::default();
        text.add("");
        text.append(&Lines::from_iter(lines(
            header,
            &self.waves.iter().map(row).collect::<Vec<_>>(),
            colours,
        )));
        text.add(&self.message);
        text
    }

    pub(super) fn outlook(&self) -> Option<String> {
        let ends = self.waves.iter().filter_map(|it| it.ends).max()?;
        let takes = length(ends.duration_since(self.at));
        Some(format!(
            "if uninterrupted, the rollout finishes in about {takes}, at {} UTC",
            minute(Some(ends))
        ))
    }
}

pub(super) fn minute(at: Option<Timestamp>) -> String {
    at.map_or_default(|it| it.strftime("%a %Y-%m-%d %H:%M").to_string())
}
