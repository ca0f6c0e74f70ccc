//! The only module that reads the wall clock. The crates without I/O take the time as an argument.

use jiff::Timestamp;

#[expect(clippy::disallowed_methods, reason = "the only permitted clock read")]
pub fn now() -> Timestamp {
    #[cfg(feature = "simulated-clock")]
    if let Some(simulated) = SIMULATED.get() {
        return simulated;
    }
    Timestamp::now()
}

#[cfg(feature = "simulated-clock")]
thread_local! {
    /// Overrides the current time on this thread.
    pub static SIMULATED: std::cell::Cell<Option<Timestamp>> = const { std::cell::Cell::new(None) };
}
