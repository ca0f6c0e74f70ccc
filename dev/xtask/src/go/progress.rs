//! Reports build progress from the output of `go build -v`, which lists compiled packages and downloaded modules.

use std::collections::VecDeque;
use std::io::{self, BufRead as _, BufReader, Read};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, Instant};

const PRINT_INTERVAL: Duration = Duration::from_secs(10);
/// The number of other output lines to keep for error messages.
const LAST_LINES: usize = 30;

#[derive(Debug, Default)]
pub(super) struct Progress {
    /// The total number of packages, including cached ones.
    all: usize,
    compiled: usize,
    downloaded: usize,
    others: VecDeque<String>,
}

impl Progress {
    pub(super) fn of(all: usize) -> Self {
        Self {
            all,
            ..Self::default()
        }
    }

    /// Reads the build's output to the end and prints progress periodically.
    pub(super) fn follow(&mut self, output: impl Read + Send) {
        let (sender, lines) = channel();
        std::thread::scope(|scope| {
            scope.spawn(move || {
                let lines = BufReader::new(output).lines();
                for line in lines.map_while(io::Result::ok) {
                    let _ = sender.send(line);
                }
            });
            let mut next = Instant::now() + PRINT_INTERVAL;
            loop {
                match lines.recv_timeout(next.saturating_duration_since(Instant::now())) {
                    Ok(line) => self.read_line(line),
                    Err(RecvTimeoutError::Disconnected) => return,
                    Err(RecvTimeoutError::Timeout) => {
                        eprintln!("  {}", self.words());
                        next = Instant::now() + PRINT_INTERVAL;
                    }
                }
            }
        });
    }

    fn read_line(&mut self, line: String) {
        if line.starts_with("go: downloading ") {
            self.downloaded += 1;
        } else if !line.is_empty() && !line.contains([' ', '\t']) {
            self.compiled += 1;
        } else {
            self.others.push_back(line);
            if self.others.len() > LAST_LINES {
                self.others.pop_front();
            }
        }
    }

    fn words(&self) -> String {
        match self {
            Self {
                compiled: 0,
                downloaded,
                ..
            } => format!("{downloaded} modules downloaded"),
            Self { compiled, all, .. } if compiled < all => {
                format!("{compiled} of at most {all} packages compiled")
            }
            Self { .. } => "all packages compiled, linking".to_owned(),
        }
    }

    /// Returns the last lines that were not progress.
    pub(super) fn other_output(self) -> String {
        Vec::from(self.others).join("\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packages_and_downloads_are_counted_and_errors_are_kept() {
        let mut progress = Progress::of(2);
        assert_eq!(progress.words(), "0 modules downloaded");
        progress.follow(&b"go: downloading k8s.io/api v0.34.4\n"[..]);
        assert_eq!(progress.words(), "1 modules downloaded");
        progress.follow(&b"internal/abi\n# k8s.io/api\na.go:1:2: no such thing\n"[..]);
        assert_eq!(progress.words(), "1 of at most 2 packages compiled");
        progress.follow(&b"k8s.io/api\n"[..]);
        assert_eq!(progress.words(), "all packages compiled, linking");
        assert_eq!(
            progress.other_output(),
            "# k8s.io/api\na.go:1:2: no such thing"
        );
    }

    #[test]
    fn of_many_errors_the_last_are_kept() {
        let mut progress = Progress::of(1);
        for number in 0..100 {
            progress.read_line(format!("error {number}"));
        }
        let output = progress.other_output();
        assert!(
            output.starts_with("error 70\n") && output.ends_with("error 99"),
            "{output}"
        );
    }
}
