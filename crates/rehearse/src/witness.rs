//! Observes the members during a rehearsal or demo: availability and leadership over time ([`timeline`]), and health
//! between passes ([`check`]).

pub(crate) mod check;
pub(crate) mod timeline;
