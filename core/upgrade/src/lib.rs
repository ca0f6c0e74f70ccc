//! The upgrade of an etcd cluster, decided: what was seen ([`etcd`]) in, the next step out
//! ([`upgrade`]). [`upgrade::preflight`] says whether it may begin, [`upgrade::refusal`] has every "no".
//!
//! A crate of its own because its whole state space is searched in each run of the tests: this much is
//! compiled optimised, and all else is compiled quickly.

pub mod etcd;
#[cfg(test)]
mod examples;
pub mod problem;
pub mod upgrade;
