//! Paused time for a test whose client and server use loopback sockets on the same runtime.

use std::time::Duration;

const STEP: Duration = Duration::from_millis(1);
/// The real time in which the kernel can deliver packets between two steps.
const DELIVERY: Duration = Duration::from_micros(50);

/// Advances the clock of a `start_paused` test in small steps, about ten times as fast as real time.
///
/// By itself, tokio jumps to the next deadline whenever no task is runnable, even if a packet is in transit. With steps,
/// a deadline expires only after the runtime has polled its sockets once per millisecond. A busy machine delays the steps
/// too, so it causes no timeout.
pub fn advance_in_steps() {
    tokio::spawn(async {
        loop {
            tokio::time::sleep(STEP).await;
            std::thread::sleep(DELIVERY);
        }
    });
}
