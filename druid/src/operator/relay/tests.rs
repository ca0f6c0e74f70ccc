use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// What a simulation does instead of sleeping.
#[derive(Clone)]
pub(in crate::operator) struct Hook(pub(in crate::operator) Arc<dyn Fn(Duration) + Send + Sync>);

impl fmt::Debug for Hook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Hook")
    }
}
