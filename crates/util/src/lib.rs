//! Small values that all layers of druid share, without I/O.

pub mod backoff;
pub mod certificate;
pub mod duration;
pub mod exposition;
pub mod lines;
pub mod logging;
pub mod quantity;
pub mod routes;
pub mod sha256;
pub mod text;
pub mod units;
