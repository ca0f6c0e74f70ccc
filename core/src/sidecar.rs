//! What the two programs of a member decide: the one that starts etcd, and the one beside it that
//! looks after its data. They are compatible with etcd-wrapper and etcd-backup-restore.
//!
//! Reading order: [`argv`] (command lines as Go takes them), [`handshake`] (when may etcd start),
//! [`initialize`] (**with which data**: go on, restore, join, begin, wait or ask a person),
//! [`config`] (what is it started with), [`membership`] (what a member list says of this member),
//! [`history`] (whether the other members ever ran), [`caller`] (who may have something changed),
//! [`marker`] (was it stopped in good order), [`lease`], [`recovery`] (what it is told when
//! quorum is lost), [`relay`] (calls through the Lease),
//! [`snapshot`] (how an object is told over HTTP), [`member`] (how a member is), [`metrics`].

pub mod argv;
pub mod caller;
pub mod config;
pub mod config_file;
pub mod defragment;
pub mod handshake;
pub mod history;
pub mod initialize;
pub mod kubeconfig;
pub mod lease;
pub mod marker;
pub mod member;
pub mod membership;
pub mod metrics;
pub mod recovery;
pub mod relay;
pub mod snapshot;
pub mod yaml;
