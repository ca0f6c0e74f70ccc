//! Progress output and the final summary.
//!
//! A terminal shows finished steps, a progress bar, a live member table and counters. A pipe or CI log gets one plain
//! line per event.

use std::convert::Infallible;
use std::fmt;
use std::io::{self, Write};
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use comfy_table::{Attribute, Cell, Color, Table, presets};
use druid_backup::restore::progress::{Observer, Progress};
use druid_common::terminal::Mode;
use druid_upgrade::etcd::version::Version;
use druid_util::lines::{Line, Lines as Text};
use druid_util::units::{bytes, counted, duration, grouped};
use indicatif::{MultiProgress, ProgressBar, ProgressStyle};

use super::text::{data_words, history_words, measured, source_words, survived_words};
use crate::logic::report::{Outcome, Report, StepResult};

/// Interval between counter lines, and between progress lines, in plain output.
const COUNTS_EVERY: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MemberRow {
    pub(crate) name: String,
    /// The version that the member runs or was started with.
    pub(crate) version: Version,
    pub(crate) role: Role,
    pub(crate) state: State,
    /// Database size, if the member reports it.
    pub(crate) db_size: Option<u64>,
    /// Number of unapplied Raft entries, if known.
    pub(crate) lag: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Leader,
    Follower,
    Learner,
    Unknown,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    Healthy,
    /// Responds, but is not ready.
    NotReady,
    /// The process is starting, stopping or slow.
    NoResponse,
    /// There is no process.
    Down,
}

/// The cumulative counters of the load.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counters {
    /// Acknowledged writes.
    pub(crate) acknowledged: u64,
    /// The longest time without an acknowledged write.
    pub(crate) longest_gap_ms: u64,
    /// Watch events.
    pub(crate) events: u64,
}

impl Role {
    fn word(self) -> &'static str {
        match self {
            Self::Leader => "leader",
            Self::Follower => "follower",
            Self::Learner => "learner",
            Self::Unknown => "-",
        }
    }
}

impl State {
    fn word(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::NotReady => "not ready",
            Self::NoResponse => "no response",
            Self::Down => "down",
        }
    }
}

/// Displays progress. Safe to share between tasks.
pub(crate) struct Ui {
    began: Instant,
    screen: Mutex<Screen>,
    transfer: Mutex<Option<Transfer>>,
}

/// The part of a step that is measured in bytes.
struct Transfer {
    activity: &'static str,
    done: u64,
    total: Option<u64>,
}

impl fmt::Display for Transfer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, {}", self.activity, bytes(self.done))?;
        self.total
            .map_or(Ok(()), |total| write!(f, " of {}", bytes(total)))
    }
}

impl fmt::Debug for Ui {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ui").finish_non_exhaustive()
    }
}

impl Observer for Ui {
    fn observe(&self, progress: Progress<'_>) -> io::Result<()> {
        match progress {
            Progress::Stage(activity, total) => self.transferred(activity, 0, total),
            Progress::Bytes(more) => self.transfer().iter_mut().for_each(|it| it.done += more),
            Progress::Base(_) | Progress::Delta(..) | Progress::Damaged(..) => {}
        }
        Ok(())
    }
}

enum Screen {
    Live(Live),
    Lines(Lines),
    Quiet,
}

impl Ui {
    /// Writes to standard error.
    pub(crate) fn new(mode: Mode) -> Self {
        let screen = match mode {
            Mode::Live => Screen::Live(Live::new(colours_wanted())),
            Mode::Lines => Screen::Lines(Lines::to(Box::new(io::stderr()))),
            Mode::Quiet => Screen::Quiet,
        };
        Self {
            began: Instant::now(),
            transfer: Mutex::default(),
            screen: Mutex::new(screen),
        }
    }

    /// Reports the start of a step. `total` is its number of work units, if known.
    pub(crate) fn step_started(&self, name: &str, total: Option<u64>) {
        *self.transfer() = None;
        match &mut *self.screen() {
            Screen::Live(live) => live.step_started(name, total),
            Screen::Lines(lines) => {
                lines.step.replace_range(.., name);
                lines.progress_due = self.began.elapsed() + COUNTS_EVERY;
                lines.line(self.began.elapsed(), "started");
            }
            Screen::Quiet => {}
        }
    }

    /// Reports the completed work units of the current step.
    pub(crate) fn step_progress(&self, done: u64) {
        if let Screen::Live(live) = &*self.screen()
            && let Some(bar) = &live.bar
        {
            bar.set_position(done);
        }
    }

    /// Reports the bytes that an activity of the current step has processed.
    pub(crate) fn transferred(&self, activity: &'static str, done: u64, total: Option<u64>) {
        *self.transfer() = Some(Transfer {
            activity,
            done,
            total,
        });
    }

    /// Displays the progress of the current step periodically, so that a slow step is not mistaken for a hang.
    pub(crate) async fn keep_refreshing(&self) -> Infallible {
        loop {
            tokio::time::sleep(Duration::from_millis(250)).await;
            self.refresh(self.began.elapsed());
        }
    }

    fn refresh(&self, at: Duration) {
        let is_open = |it: &&Transfer| it.total.is_none_or(|total| it.done < total);
        let text = self
            .transfer()
            .as_ref()
            .filter(is_open)
            .map(ToString::to_string);
        match &mut *self.screen() {
            Screen::Live(Live { bar: Some(bar), .. }) => bar.set_message(text.unwrap_or_default()),
            Screen::Lines(lines) if at >= lines.progress_due => {
                lines.progress_due = at + COUNTS_EVERY;
                lines.line(at, text.as_deref().unwrap_or("still running"));
            }
            Screen::Live(_) | Screen::Lines(_) | Screen::Quiet => {}
        }
    }

    fn transfer(&self) -> MutexGuard<'_, Option<Transfer>> {
        self.transfer.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Reports the result of the current step.
    pub(crate) fn step_ended(&self, name: &str, result: StepResult, detail: &str) {
        let message = if detail.is_empty() {
            result.to_string()
        } else {
            format!("{result}: {detail}")
        };
        match &mut *self.screen() {
            Screen::Live(live) => live.step_ended(name, result, detail),
            Screen::Lines(lines) => {
                lines.step.replace_range(.., name);
                lines.line(self.began.elapsed(), &message);
                lines.step.clear();
            }
            Screen::Quiet => {}
        }
    }

    /// Updates the member table.
    pub(crate) fn members(&self, rows: &[MemberRow]) {
        match &mut *self.screen() {
            Screen::Live(live) => live.table.set_message(table(rows, live.colours)),
            Screen::Lines(lines) => lines.members(self.began.elapsed(), rows),
            Screen::Quiet => {}
        }
    }

    /// Updates the load counters.
    pub(crate) fn counters(&self, counters: Counters) {
        match &mut *self.screen() {
            Screen::Live(live) => live.counts.set_message(format!("  {}", counts(counters))),
            Screen::Lines(lines) => lines.counters(self.began.elapsed(), counters),
            Screen::Quiet => {}
        }
    }

    /// Prints a message on its own line.
    pub(crate) fn say(&self, text: &str) {
        match &mut *self.screen() {
            Screen::Live(live) => live.say(&Line::new(format_args!("  {text}"))),
            Screen::Lines(lines) => lines.line(self.began.elapsed(), text),
            Screen::Quiet => {}
        }
    }

    /// Clears the progress bar and the table. Printed lines remain.
    pub(crate) fn finish(&self) {
        if let Screen::Live(live) = &mut *self.screen() {
            live.clear();
        }
    }

    fn screen(&self) -> MutexGuard<'_, Screen> {
        // A panic while drawing leaves the screen usable.
        self.screen.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Ui {
    fn drop(&mut self) {
        self.finish();
    }
}

/// Returns `false` if `NO_COLOR` is set and not empty (<https://no-color.org>).
fn colours_wanted() -> bool {
    std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty())
}

struct Live {
    all: MultiProgress,
    bar: Option<ProgressBar>,
    table: ProgressBar,
    counts: ProgressBar,
    colours: bool,
    step_began: Instant,
}

impl Live {
    fn new(colours: bool) -> Self {
        let all = MultiProgress::new();
        let text = || ProgressBar::new_spinner().with_style(style("{msg}"));
        let table = all.add(text());
        let counts = all.add(text());
        Self {
            all,
            bar: None,
            table,
            counts,
            colours,
            step_began: Instant::now(),
        }
    }

    fn step_started(&mut self, name: &str, total: Option<u64>) {
        self.drop_bar();
        let shape = match (total.is_some(), self.colours) {
            (true, true) => "{spinner:.cyan} {prefix:24} {bar:24.cyan/238} {pos}/{len}  {elapsed}",
            (true, false) => "{spinner} {prefix:24} {bar:24} {pos}/{len}  {elapsed}",
            (false, true) => "{spinner:.cyan} {prefix:24} {elapsed}  {msg}",
            (false, false) => "{spinner} {prefix:24} {elapsed}  {msg}",
        };
        let bar = ProgressBar::new(total.unwrap_or(0)).with_style(style(shape));
        let bar = self.all.insert_before(&self.table, bar);
        bar.set_prefix(name.to_owned());
        bar.enable_steady_tick(Duration::from_millis(100));
        self.bar = Some(bar);
        self.step_began = Instant::now();
    }

    fn step_ended(&mut self, name: &str, result: StepResult, detail: &str) {
        self.drop_bar();
        let (sign, colour) = match result {
            StepResult::Passed => ("\u{2714}", "32"),
            StepResult::Failed => ("\u{2718}", "31"),
            StepResult::Refused => ("\u{2298}", "33"),
            StepResult::Halted => ("\u{25a0}", "33"),
            StepResult::PutBack => ("\u{21a9}", "33"),
            StepResult::Skipped => ("\u{00b7}", "90"),
        };
        let took = millis(self.step_began.elapsed());
        let sign = self.paint(sign, colour);
        let word = match result {
            StepResult::Passed | StepResult::Skipped => String::new(),
            StepResult::Failed | StepResult::Refused | StepResult::Halted | StepResult::PutBack => {
                format!("{result}  ")
            }
        };
        let detail = self.paint(&Line::new(detail), "2");
        self.say(&format!(
            "{sign} {name:24} {:>8}  {word}{detail}",
            duration(took)
        ));
    }

    fn paint(&self, text: &str, code: &str) -> String {
        if self.colours && !text.is_empty() {
            format!("\u{1b}[{code}m{text}\u{1b}[0m")
        } else {
            text.to_owned()
        }
    }

    fn say(&self, line: &str) {
        // A write error on the terminal cannot be reported anywhere.
        let _ = self.all.println(line);
    }

    fn drop_bar(&mut self) {
        if let Some(bar) = self.bar.take() {
            bar.finish_and_clear();
            self.all.remove(&bar);
        }
    }

    fn clear(&mut self) {
        self.drop_bar();
        self.table.finish_and_clear();
        self.counts.finish_and_clear();
    }
}

fn style(template: &str) -> ProgressStyle {
    ProgressStyle::with_template(template)
        .expect("the templates are constants of this file")
        .progress_chars("\u{2501}\u{2578}\u{2500}")
}

struct Lines {
    out: Box<dyn Write + Send>,
    step: String,
    members: Vec<MemberRow>,
    counts_due: Duration,
    progress_due: Duration,
}

impl Lines {
    fn to(out: Box<dyn Write + Send>) -> Self {
        Self {
            out,
            step: String::new(),
            members: Vec::new(),
            counts_due: COUNTS_EVERY,
            progress_due: COUNTS_EVERY,
        }
    }

    fn line(&mut self, at: Duration, text: &str) {
        let colon = if self.step.is_empty() { "" } else { ": " };
        let ms = millis(at);
        // A write error on stderr cannot be reported anywhere.
        let (seconds, tenths, step) = (ms / 1000, ms % 1000 / 100, &self.step);
        let line = Line::new(format_args!("[{seconds:>5}.{tenths}s] {step}{colon}{text}"));
        let _ = writeln!(self.out, "{line}");
    }

    fn members(&mut self, at: Duration, rows: &[MemberRow]) {
        for row in rows {
            let before = self.members.iter().find(|old| old.name == row.name);
            if let Some(text) = change(before, row) {
                self.line(at, &text);
            }
        }
        self.members = rows.to_vec();
    }

    fn counters(&mut self, at: Duration, counters: Counters) {
        if at >= self.counts_due {
            self.counts_due = at + COUNTS_EVERY;
            self.line(at, &counts(counters));
        }
    }
}

fn change(before: Option<&MemberRow>, now: &MemberRow) -> Option<String> {
    let version = match before {
        Some(old) if (old.version, old.state, old.role) == (now.version, now.state, now.role) => {
            return None;
        }
        Some(old) if old.version != now.version => format!("{} -> {}", old.version, now.version),
        Some(_) | None => now.version.to_string(),
    };
    let role = match (now.state, now.role) {
        (State::Down | State::NoResponse, _) | (_, Role::Unknown) => String::new(),
        (_, role) => format!(", {}", role.word()),
    };
    Some(format!("{} {version} {}{role}", now.name, now.state.word()))
}

fn counts(counters: Counters) -> String {
    format!(
        "{} acknowledged, longest gap {}, {}",
        counted(counters.acknowledged, "write"),
        duration(counters.longest_gap_ms),
        counted(counters.events, "watch event")
    )
}

fn table(rows: &[MemberRow], colours: bool) -> String {
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    if colours {
        table.enforce_styling();
    } else {
        table.force_no_tty();
    }
    let title = |text| Cell::new(text).add_attribute(Attribute::Dim);
    table.set_header(
        [
            "  MEMBER", "VERSION", "ROLE", "STATE", "DB SIZE", "RAFT LAG",
        ]
        .map(title),
    );
    let oldest = rows.iter().map(|row| row.version).min();
    for row in rows {
        let version = Cell::new(row.version).fg(if Some(row.version) == oldest {
            Color::Blue
        } else {
            Color::Green
        });
        let state = Cell::new(row.state.word()).fg(match row.state {
            State::Healthy => Color::Green,
            State::NotReady | State::NoResponse => Color::Yellow,
            State::Down => Color::Red,
        });
        let role = match row.role {
            Role::Leader => Cell::new(row.role.word()).add_attribute(Attribute::Bold),
            Role::Follower | Role::Learner | Role::Unknown => Cell::new(row.role.word()),
        };
        table.add_row([
            Cell::new(Line::new(format_args!("  {}", row.name))),
            version,
            role,
            state,
            Cell::new(row.db_size.map_or_else(|| "-".to_owned(), bytes)),
            Cell::new(row.lag.map_or_else(|| "-".to_owned(), grouped)),
        ]);
    }
    table.to_string()
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// Returns the final summary: the verdict, the measurements and the report path.
pub(crate) fn summary(report: &Report, written: Option<&Path>) -> Text {
    let mut text = Text::default();
    text.add(report.verdict());
    text.add(report.outcome.meaning());
    if report.outcome != Outcome::Passed {
        text.add("");
        text.add(format_args!("reason: {}", report.reason));
    }
    for broken in report.broken_promises() {
        text.add(format_args!("  - {broken}"));
    }
    for refusal in &report.refusals {
        text.add("");
        text.add(refusal);
        text.add(format_args!("  remedy: {}", refusal.remedy));
    }
    text.add("");
    for (name, value) in figures(report) {
        text.add(format_args!("  {name:9} {value}"));
    }
    for warning in &report.warnings {
        text.add("");
        text.add(format_args!(
            "warning: {}: {}",
            warning.code, warning.message
        ));
        text.add(format_args!("  remedy: {}", warning.remedy));
    }
    if let Some(directory) = written {
        let page = directory.join("report.html");
        text.add("");
        text.add(format_args!("report: {}", page.display()));
    }
    text
}

fn figures(report: &Report) -> Vec<(&'static str, String)> {
    let (writes, watch) = (&report.writes, &report.watch);
    let mut figures = Vec::new();
    if let Some(source) = &report.source {
        figures.push(("backup", source_words(source)));
        figures.push(("keys", survived_words(&source.survived)));
    }
    figures.push((
        "writes",
        format!(
            "{} acknowledged, {} lost",
            grouped(writes.acknowledged),
            grouped(writes.lost)
        ),
    ));
    if let Some((gap, stall)) = writes.longest_gap_ms.zip(report.longest_stall_ms()) {
        let (gap, stall, long) = (
            duration(gap),
            duration(stall),
            grouped(writes.gaps_over_100ms),
        );
        figures.push(("write gap", format!("longest {gap}, {long} over 100 ms")));
        figures.push(("stall", format!("longest {stall} for one client")));
    } else {
        figures.push(("write gap", measured(None)));
    }
    figures.push((
        "watch",
        format!(
            "{}, {} missing, {} duplicated",
            counted(watch.events, "event"),
            grouped(watch.missing),
            grouped(watch.duplicated)
        ),
    ));
    figures.push(("data", data_words(&report.hash_kv)));
    figures.push(("history", history_words(report.linearizable).to_owned()));
    for roll in &report.rolls {
        figures.push((
            "update",
            format!(
                "{} {} \u{2192} {}: {} after {}, {}, {}",
                roll.direction,
                roll.from,
                roll.to,
                roll.result,
                duration(roll.duration_ms),
                counted(roll.leader_changes, "leader change"),
                counted(roll.restarts, "restart")
            ),
        ));
        if let Some(impact) = &roll.client_impact {
            figures.push(("clients", impact.to_string()));
        }
    }
    figures.push(("duration", duration(report.duration_ms())));
    figures.push(("seed", report.seed.to_string()));
    figures
}

#[cfg(test)]
mod tests {
    use druid_upgrade::problem::Diagnostic as _;
    use std::sync::Arc;

    use super::*;
    use crate::report::tests::small;

    #[derive(Clone, Default)]
    struct Shared(Arc<Mutex<Vec<u8>>>);

    impl Write for Shared {
        fn write(&mut self, text: &[u8]) -> io::Result<usize> {
            let mut message = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            message.write(text)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn row(name: &str, version: &str, role: Role, state: State) -> MemberRow {
        MemberRow {
            name: name.to_owned(),
            version: version.parse().unwrap(),
            role,
            state,
            db_size: Some(14_256_000),
            lag: None,
        }
    }

    #[test]
    fn plain_output_reports_each_change_once_and_progress_periodically() {
        let out = Shared::default();
        let ui = Ui {
            began: Instant::now(),
            transfer: Mutex::default(),
            screen: Mutex::new(Screen::Lines(Lines::to(Box::new(out.clone())))),
        };
        ui.step_started("upgrade", Some(3));
        let before = row("etcd-1", "3.4.34", Role::Follower, State::Healthy);
        ui.members(std::slice::from_ref(&before));
        ui.members(&[MemberRow {
            lag: Some(3),
            ..before
        }]);
        ui.members(&[row("etcd-1", "3.5.27", Role::Unknown, State::Healthy)]);
        ui.counters(Counters::default());
        ui.refresh(2 * COUNTS_EVERY);
        ui.start_stage("reading", Some(900)).unwrap();
        ui.advance(300).unwrap();
        ui.refresh(3 * COUNTS_EVERY);
        ui.refresh(3 * COUNTS_EVERY);
        ui.step_ended("upgrade", StepResult::PutBack, "it exits at once");
        ui.say("bye");
        let message = String::from_utf8(out.0.lock().unwrap().clone()).unwrap();
        let message: Vec<&str> = message
            .lines()
            .map(|line| line.split_once("s] ").unwrap().1)
            .collect();
        assert_eq!(
            message,
            [
                "upgrade: started",
                "upgrade: etcd-1 3.4.34 healthy, follower",
                "upgrade: etcd-1 3.4.34 -> 3.5.27 healthy",
                "upgrade: still running",
                "upgrade: reading, 300 B of 900 B",
                "upgrade: reverted: it exits at once",
                "bye",
            ]
        );
    }

    #[test]
    fn counters_are_printed_every_ten_seconds() {
        let out = Shared::default();
        let mut lines = Lines::to(Box::new(out.clone()));
        for second in 0..25 {
            lines.counters(Duration::from_secs(second), Counters::default());
        }
        let message = String::from_utf8(out.0.lock().unwrap().clone()).unwrap();
        assert_eq!(message.lines().count(), 2, "{message}");
    }

    #[test]
    fn table_without_colors_is_plain_text() {
        let rows = [
            row("etcd-0", "3.4.34", Role::Leader, State::Healthy),
            row("etcd-1", "3.5.27", Role::Learner, State::NotReady),
        ];
        let plain = table(&rows, false);
        assert!(!plain.contains('\u{1b}'), "{plain:?}");
        for word in [
            "etcd-0",
            "3.4.34",
            "leader",
            "healthy",
            "13.5 MiB",
            "not ready",
        ] {
            assert!(plain.contains(word), "{word} in {plain}");
        }
        assert!(table(&rows, true).contains('\u{1b}'));
    }

    #[test]
    fn summary_starts_with_the_verdict_and_lists_each_remedy() {
        let mut report = small();
        assert!(summary(&report, None).starts_with("Passed: a cluster of 3 members"));
        report.outcome = Outcome::Failed;
        report.writes.lost = 3;
        let refusal = druid_upgrade::refusal::Refusal::AuthEnabled.problem();
        report.refusals = vec![refusal.clone()];
        let words = summary(&report, Some(Path::new("/x")));
        for text in [
            "Failed: ",
            "  - 3 of 4210 acknowledged writes were lost\n",
            "3 of 2150 requests failed (2 in a leader change), slowest 55 ms",
            refusal.remedy.as_str(),
            "report: /x/report.html\n",
        ] {
            assert!(words.contains(text), "{text} in {words}");
        }
    }
}
