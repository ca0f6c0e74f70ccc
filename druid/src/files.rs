//! Files: whose they are, whether they changed, and how a part of one is read.

pub(crate) mod chown;
pub(crate) mod read_at;
#[cfg(feature = "full")]
pub(crate) mod stamp;
