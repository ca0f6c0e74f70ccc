//! Counts passed, failed, skipped and flaky tests from the output of the test harness.

use std::fmt;
use std::ops::AddAssign;

/// The harness prints this before the output of the failed tests, and again before their names.
pub(super) const FAILURES: &str = "\nfailures:\n";

/// Each test is counted in exactly one field.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Outcome {
    pub(super) passed: usize,
    pub(super) failed: Vec<String>,
    /// The tests that failed, and passed when they were retried.
    pub(super) flaky: Vec<String>,
    /// The tests that called `test_support::skip`, each with its reason.
    pub(super) unsupported: Vec<(String, String)>,
    /// The number of tests outside the selected tier or shard.
    pub(super) excluded: usize,
}

impl Outcome {
    /// Reads the output of a process that ran `tests`. If the process ended before its summary, or failed without
    /// naming a test, all tests count as failed.
    pub(super) fn parse(tests: &[String], output: &str, succeeded: bool) -> Self {
        let failures = output.rsplit_once(FAILURES).map_or("", |(_, names)| names);
        let is_listed = |test: &String| failures.lines().any(|line| line.trim() == test);
        let all_passed =
            succeeded && output.contains(&format!("test result: ok. {} passed;", tests.len()));
        let crashed = !all_passed && !tests.iter().any(is_listed);
        let mut outcome = Self::default();
        for test in tests {
            let marker = format!("SKIPPED {test}: ");
            if crashed || !all_passed && is_listed(test) {
                outcome.failed.push(test.clone());
            } else if let Some(reason) = output.lines().find_map(|line| line.strip_prefix(&marker))
            {
                outcome.unsupported.push((test.clone(), reason.to_owned()));
            } else {
                outcome.passed += 1;
            }
        }
        outcome
    }

    /// Reads the output of a process that was killed at its deadline. Only the tests that it has reported as passed count.
    pub(super) fn of_killed(tests: &[String], output: &str) -> Self {
        let has_passed = |test: &&String| {
            output.contains(&format!("test {test} ... ok"))
                && !output.contains(&format!("SKIPPED {test}: "))
        };
        let mut failed: Vec<_> = tests
            .iter()
            .filter(|test| !has_passed(test))
            .cloned()
            .collect();

        // The process hung after its last test, so any of them can be the cause.
        if failed.is_empty() {
            failed = tests.to_vec();
        }
        Self {
            passed: tests.len() - failed.len(),
            failed,
            ..Self::default()
        }
    }

    /// Reclassifies the outcome of a retry of `tests`: a test that passed is flaky.
    pub(super) fn into_retry_of(self, tests: &[String]) -> Self {
        let is_skipped = |test| self.unsupported.iter().any(|(name, _)| name == test);
        let flaky = tests
            .iter()
            .filter(|&test| !self.failed.contains(test) && !is_skipped(test));
        Self {
            passed: 0,
            flaky: flaky.cloned().collect(),
            ..self
        }
    }
}

impl AddAssign for Outcome {
    fn add_assign(&mut self, other: Self) {
        self.passed += other.passed;
        self.failed.extend(other.failed);
        self.flaky.extend(other.flaky);
        self.unsupported.extend(other.unsupported);
        self.excluded += other.excluded;
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (passed, failed, flaky) = (self.passed, self.failed.len(), self.flaky.len());
        let skipped = self.excluded + self.unsupported.len();
        write!(
            f,
            "{passed} passed, {failed} failed, {skipped} skipped, {flaky} flaky"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE_OF_EACH: &str = "test a ... ok\nSKIPPED b: no containers\ntest b ... ok\n\n\
        failures:\n\n---- c stdout ----\n    a\n\nfailures:\n    c\n\ntest result: FAILED. 2 passed; 1 failed;\n";

    fn tests() -> [String; 3] {
        ["a", "b", "c"].map(str::to_owned)
    }

    #[test]
    fn a_run_time_skip_does_not_count_as_passed() {
        let outcome = Outcome::parse(&tests(), ONE_OF_EACH, false);
        assert_eq!(
            outcome.to_string(),
            "1 passed, 1 failed, 1 skipped, 0 flaky"
        );
        assert_eq!(outcome.failed, ["c"]);
        assert_eq!(outcome.unsupported, [("b".into(), "no containers".into())]);
    }

    #[test]
    fn a_killed_group_never_passes() {
        let killed = |output| Outcome::of_killed(&tests(), output).failed;
        assert_eq!(killed("test a ... ok\ntest b ... "), ["b", "c"]);
        assert_eq!(
            killed("test a ... ok\ntest b ... ok\ntest c ... ok\n"),
            tests()
        );
    }

    #[test]
    fn a_test_that_passes_on_retry_is_flaky() {
        let outcome = Outcome::parse(&tests(), ONE_OF_EACH, false).into_retry_of(&tests());
        assert_eq!(
            outcome.to_string(),
            "0 passed, 1 failed, 1 skipped, 1 flaky"
        );
        assert_eq!(outcome.flaky, ["a"]);
    }

    #[test]
    fn tests_pass_only_if_the_summary_and_the_exit_code_agree() {
        for (output, succeeded, passed) in [
            ("test result: ok. 3 passed;", true, 3),
            ("test result: ok. 3 passed;", false, 0),
            ("test result: ok. 1 passed;", true, 0),
            ("stack overflow", false, 0),
        ] {
            let outcome = Outcome::parse(&tests(), output, succeeded);
            assert_eq!((outcome.passed, outcome.failed.len()), (passed, 3 - passed));
        }
    }
}
