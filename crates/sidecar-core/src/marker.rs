//! The clean shutdown marker: the file `exit_code` next to the data directory. It contains the signal name in
//! etcd-wrapper's format. If it exists, a quick validation of the data is sufficient.
//!
//! etcd-wrapper writes the marker when the signal arrives. `start-etcd` writes it only after an etcd that had been
//! ready has exited because of the signal, since an interrupted shutdown is not clean.

use super::initialize::ValidationMode;

/// The signals that shut etcd down gracefully.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    /// SIGTERM, or a request to stop.
    Terminate,
    /// SIGINT.
    Interrupt,
}

impl Signal {
    /// Returns the content of the marker.
    pub fn text(self) -> &'static str {
        match self {
            Self::Terminate => "terminated",
            Self::Interrupt => "interrupt",
        }
    }
}

/// Returns the validation mode for the marker's content. `None` means that the marker does not exist.
pub fn mode(content: Option<&str>) -> ValidationMode {
    match content.map(str::trim) {
        Some("terminated" | "interrupt") => ValidationMode::Sanity,
        Some(_) | None => ValidationMode::Full,
    }
}

/// Returns the value of the `mode` parameter of `/initialization/start`.
pub fn mode_parameter(mode: ValidationMode) -> &'static str {
    match mode {
        ValidationMode::Sanity => "sanity",
        ValidationMode::Full => "full",
    }
}

/// The exit status of etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EtcdExit {
    Code(i32),
    Signal(i32),
}

/// What `start-etcd` records after etcd has exited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExitRecord {
    /// The marker to write, if any.
    pub marker: Option<Signal>,
    /// The exit code of `start-etcd`.
    pub code: u8,
}

/// SIGINT and SIGTERM. etcd re-raises the signal after a graceful shutdown, except as PID 1, where it exits with code
/// 0.
const GRACEFUL_SIGNALS: [i32; 2] = [2, 15];

/// Classifies an exit. `stop_request` is the signal that requested the shutdown, and `was_ready` whether etcd was ever ready.
pub fn exit_record(exit: EtcdExit, stop_request: Option<Signal>, was_ready: bool) -> ExitRecord {
    let is_graceful = match exit {
        EtcdExit::Code(code) => code == 0,
        EtcdExit::Signal(signal) => GRACEFUL_SIGNALS.contains(&signal),
    };

    match stop_request {
        Some(signal) if is_graceful => ExitRecord {
            // An etcd that was never ready has not shown that its data is usable.
            marker: was_ready.then_some(signal),
            code: 0,
        },
        Some(_) | None => ExitRecord {
            marker: None,
            code: failure_code(exit),
        },
    }
}

fn failure_code(exit: EtcdExit) -> u8 {
    let code = match exit {
        // An exit that was not requested is a failure, even with code 0.
        EtcdExit::Code(0) => 1,
        EtcdExit::Code(code) => code,
        // Shells and container runtimes report a signal in the same way.
        EtcdExit::Signal(signal) => signal.saturating_add(128),
    };
    u8::try_from(code).unwrap_or(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_valid_marker_selects_sanity_mode() {
        assert_eq!(mode(Some("terminated")), ValidationMode::Sanity);
        assert_eq!(mode(Some("interrupt\n")), ValidationMode::Sanity);
        for other in [None, Some(""), Some("killed"), Some("Terminated")] {
            assert_eq!(mode(other), ValidationMode::Full, "{other:?}");
        }
        assert_eq!(
            [
                mode_parameter(ValidationMode::Sanity),
                mode_parameter(ValidationMode::Full)
            ],
            ["sanity", "full"]
        );
    }

    #[test]
    fn marker_requires_a_clean_shutdown_of_a_ready_etcd() {
        let term = Some(Signal::Terminate);
        for (end, asked, ready, marker, code) in [
            (EtcdExit::Signal(15), term, true, term, 0),
            (
                EtcdExit::Code(0),
                Some(Signal::Interrupt),
                true,
                Some(Signal::Interrupt),
                0,
            ),
            (EtcdExit::Signal(15), term, false, None, 0),
            (EtcdExit::Signal(9), term, true, None, 137),
            (EtcdExit::Code(2), term, true, None, 2),
            (EtcdExit::Code(0), None, true, None, 1),
            (EtcdExit::Code(1), None, false, None, 1),
            (EtcdExit::Code(300), None, true, None, 1),
            (EtcdExit::Signal(15), None, true, None, 143),
        ] {
            let expected = ExitRecord { marker, code };
            assert_eq!(
                exit_record(end, asked, ready),
                expected,
                "{end:?} {asked:?} {ready}"
            );
        }
    }
}
