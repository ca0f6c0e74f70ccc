//! The only module that reads the wall clock. Other code takes the time as an argument.

use jiff::Timestamp;

#[expect(clippy::disallowed_methods, reason = "the only permitted clock read")]
pub fn now() -> Timestamp {
    SIMULATED.get().unwrap_or_else(Timestamp::now)
}

thread_local! {
    /// Overrides the current time on this thread in simulations.
    pub static SIMULATED: std::cell::Cell<Option<Timestamp>> = const { std::cell::Cell::new(None) };
}
