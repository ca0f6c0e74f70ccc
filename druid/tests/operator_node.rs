//! End-to-end tests of the operator on a real node: upgrades, rollbacks, faults and recovery.

mod alone;
mod api_server;
mod clone;
mod copies;
mod docs;
mod edits;
mod encryption;
mod gardener;
mod gate;
mod in_place;
mod large;
mod leaderless;
mod life;
mod maintenance;
mod moving;
mod obstacles;
mod recovery;
mod replacement;
mod restore;
mod roll_times;
mod scaling;
mod space;
mod tasks;
mod tls;
mod verification;
mod volumes;
