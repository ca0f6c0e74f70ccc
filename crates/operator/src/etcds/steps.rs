//! The steps of a reconcile. `reconcile.rs` has their order.
//!
//! A step connects the phases for one subject: it requests observations, calls the plan, has the state writer store what
//! must precede an action, calls the action, and returns its result.

pub(super) mod bootstrap;
pub(super) mod finish;
mod join;
pub(super) mod origin;
pub(super) mod planning;
pub(super) mod quota;
mod replicas;
pub(super) mod scale_in;
pub(super) mod secrets;
pub(super) mod sync;
pub(super) mod update;
