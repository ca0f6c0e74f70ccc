//! Records the steps, log lines and timeline marks for the report, and displays them as they occur.

use std::sync::Arc;
use std::time::Instant;

use druid_common::clock;
use jiff::Timestamp;

use crate::logic::report::{LogLine, Mark, Step, StepResult};
use crate::report::terminal::Ui;

pub(super) struct Journal {
    pub(super) started: Timestamp,
    /// The start on the monotonic clock, for measurements.
    pub(super) origin: Instant,
    pub(super) steps: Vec<Step>,
    pub(super) log: Vec<LogLine>,
    pub(super) marks: Vec<Mark>,
    ui: Arc<Ui>,
    open: Option<(String, Timestamp)>,
    detail: String,
}

impl Journal {
    pub(super) fn new(ui: Arc<Ui>) -> Self {
        let (steps, log, marks) = (Vec::new(), Vec::new(), Vec::new());
        Self {
            started: clock::now(),
            origin: Instant::now(),
            steps,
            log,
            marks,
            ui,
            open: None,
            detail: String::new(),
        }
    }

    /// Converts a timestamp to milliseconds since the start.
    pub(super) fn since(&self, moment: Timestamp) -> u64 {
        let since = moment.as_millisecond() - self.started.as_millisecond();
        u64::try_from(since).unwrap_or(0)
    }

    /// Starts a step, and marks the previous step as passed if it is still open.
    pub(super) fn begin(&mut self, name: &str, total: Option<u64>) {
        self.end(StepResult::Passed);
        let now = clock::now();
        self.open = Some((name.to_owned(), now));
        self.marks.push(Mark {
            at_ms: self.since(now),
            label: name.to_owned(),
        });
        self.ui.step_started(name, total);
    }

    /// Sets the detail of the current step.
    pub(super) fn found(&mut self, detail: String) {
        self.detail = detail;
    }

    /// Ends the current step, if any.
    pub(super) fn end(&mut self, result: StepResult) {
        let detail = std::mem::take(&mut self.detail);
        let Some((name, started)) = self.open.take() else {
            return;
        };
        self.ui.step_ended(&name, result, &detail);
        let ended = clock::now();
        self.steps.push(Step {
            name,
            result,
            started,
            ended,
            detail,
        });
    }

    pub(super) fn progress(&self, done: u64) {
        self.ui.step_progress(done);
    }

    /// Logs and displays a line.
    pub(super) fn say(&mut self, text: &str) {
        self.ui.say(text);
        self.log.push(LogLine {
            at_ms: self.since(clock::now()),
            text: text.to_owned(),
        });
    }
}
