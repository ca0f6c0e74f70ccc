//! What a rehearsal finds: what a cluster must hold after the recorded writes ([`oracle`]), whether one
//! uninterrupted store could have given these answers ([`oracle::linearizability`]), and the verdict that it all
//! adds up to ([`report`]).

pub mod demo;
pub mod oracle;
pub mod report;
pub mod warnings;
