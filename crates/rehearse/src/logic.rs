//! The pure logic of a rehearsal: the expected data after the recorded writes ([`oracle`]), the linearizability check
//! ([`oracle::linearizability`]) and the verdict ([`report`]).

pub mod demo;
pub mod oracle;
pub mod report;
pub(crate) mod versions;
pub mod warnings;
