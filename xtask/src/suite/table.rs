//! What each part of the check took, so that growth is seen.

use std::fmt;
use std::ops::AddAssign;
use std::time::Duration;

/// How tests ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    passed: u32,
    failed: u32,
    ignored: u32,
}

impl Counts {
    /// Of what a test program said. One that ended before its last line counts as a failure.
    pub(crate) fn read(output: &str) -> Self {
        let Some(result) = output
            .lines()
            .rev()
            .find(|it| it.starts_with("test result: "))
        else {
            return Self {
                failed: 1,
                ..Self::default()
            };
        };
        // `test result: ok. 16 passed; 0 failed; 1 ignored; ...`
        let number = |what: &str| {
            let words: Vec<_> = result.split([' ', ';']).collect();
            let at = words.iter().position(|word| *word == what);
            at.and_then(|at| words.get(at.checked_sub(1)?)?.parse().ok())
                .unwrap_or(0)
        };
        Self {
            passed: number("passed"),
            failed: number("failed"),
            ignored: number("ignored"),
        }
    }
}

impl AddAssign for Counts {
    fn add_assign(&mut self, other: Self) {
        self.passed += other.passed;
        self.failed += other.failed;
        self.ignored += other.ignored;
    }
}

/// The line that programs look for, too.
impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} passed, {} failed", self.passed, self.failed)?;
        match self.ignored {
            0 => Ok(()),
            ignored => write!(f, ", {ignored} skipped"),
        }
    }
}

/// Each part with the time that it took. Test programs run beside one another: their times do not add up.
#[derive(Debug, Default)]
pub(crate) struct Table {
    stages: Vec<(&'static str, Duration)>,
    programs: Vec<(String, Timing, Counts)>,
}

/// How long something ran, and for how long it was given a processor: that says what it costs, however busy the
/// machine is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Timing {
    pub(crate) all: Duration,
    pub(crate) busy: Duration,
}

impl Table {
    pub(crate) fn stage(&mut self, name: &'static str, took: Duration) {
        println!("== {name} passed, {:.0} s\n", took.as_secs_f64());
        self.stages.push((name, took));
    }

    pub(crate) fn tests_of(&mut self, program: String, took: Timing, counts: Counts) {
        self.programs.push((program, took, counts));
    }

    /// All tests. Of those that ran a second time, alone, only that counts.
    pub(crate) fn tests(&self) -> Counts {
        let mut all = Counts::default();
        for (index, (name, _, counts)) in self.programs.iter().enumerate() {
            let mut counts = *counts;
            if self.programs[index + 1..].iter().any(|(it, ..)| it == name) {
                counts.failed = 0;
            }
            all += counts;
        }
        all
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "\n| part | seconds | of a processor | tests |\n|---|---|---|---|"
        )?;
        for (name, took) in &self.stages {
            writeln!(f, "| {name} | {:.0} | | |", took.as_secs_f64())?;
        }
        let mut programs: Vec<_> = self.programs.iter().collect();
        programs.sort_by_key(|(_, took, _)| std::cmp::Reverse(*took));
        for (name, took, counts) in programs {
            let [all, busy] = [took.all, took.busy].map(|it| it.as_secs_f64());
            writeln!(f, "| {name} | {all:.0} | {busy:.0} | {counts} |")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tests_are_counted_by_their_last_line() {
        let output = "running 3 tests\ntest result: ok. 3 passed; 0 failed; 1 ignored; 0 measured; 2 \
                    filtered out; finished in 1.00s\n";
        let counts = Counts::read(output);
        assert_eq!(counts.to_string(), "3 passed, 0 failed, 1 skipped");
        let failed = Counts::read("test result: FAILED. 2 passed; 1 failed; 0 ignored; 0 measured");
        assert_eq!(failed.to_string(), "2 passed, 1 failed");
    }

    #[test]
    fn what_passes_alone_has_not_failed() {
        let mut table = Table::default();
        let of = |passed, failed| Counts {
            passed,
            failed,
            ignored: 0,
        };
        table.tests_of("a".to_owned(), Timing::default(), of(3, 1));
        table.tests_of("b".to_owned(), Timing::default(), of(2, 2));
        table.tests_of("a".to_owned(), Timing::default(), of(1, 0));
        assert_eq!(table.tests(), of(6, 2));
    }

    #[test]
    fn a_program_that_died_has_failed() {
        assert_eq!(
            Counts::read("thread main has overflowed").to_string(),
            "0 passed, 1 failed"
        );
    }
}
