//! The field numbers and enum values of etcd's `rpc.proto` and `raft_internal.proto` that the prediction uses.

/// `InternalRaftRequest`: a WAL entry.
pub(super) mod raft_request {
    pub(crate) const PUT: u64 = 4;
    pub(crate) const DELETE_RANGE: u64 = 5;
    pub(crate) const TXN: u64 = 6;
    pub(crate) const LEASE_REVOKE: u64 = 9;
}

/// `RequestOp`: an operation within a transaction.
pub(super) mod request_op {
    pub(crate) const PUT: u64 = 2;
    pub(crate) const DELETE_RANGE: u64 = 3;
    pub(crate) const TXN: u64 = 4;
}

/// `PutRequest`.
pub(super) mod put {
    pub(crate) const KEY: u64 = 1;
    pub(crate) const VALUE: u64 = 2;
    pub(crate) const LEASE: u64 = 3;
    pub(crate) const IGNORE_VALUE: u64 = 5;
    pub(crate) const IGNORE_LEASE: u64 = 6;
}

/// `DeleteRangeRequest`.
pub(super) mod delete_range {
    pub(crate) const KEY: u64 = 1;
    pub(crate) const RANGE_END: u64 = 2;
}

/// `LeaseRevokeRequest`.
pub(super) mod lease_revoke {
    pub(crate) const ID: u64 = 1;
}

/// `TxnRequest`.
pub(super) mod txn {
    pub(crate) const COMPARE: u64 = 1;
    pub(crate) const SUCCESS: u64 = 2;
    pub(crate) const FAILURE: u64 = 3;
}

/// `Compare`: a condition of a transaction.
pub(super) mod compare {
    pub(crate) const RESULT: u64 = 1;
    pub(crate) const TARGET: u64 = 2;
    pub(crate) const KEY: u64 = 3;
    pub(crate) const VERSION: u64 = 4;
    pub(crate) const CREATE_REVISION: u64 = 5;
    pub(crate) const MOD_REVISION: u64 = 6;
    pub(crate) const VALUE: u64 = 7;
    pub(crate) const LEASE: u64 = 8;
    pub(crate) const RANGE_END: u64 = 64;
}

/// The values of `Compare.result`.
pub(super) mod compare_result {
    pub(crate) const EQUAL: i64 = 0;
    pub(crate) const GREATER: i64 = 1;
    pub(crate) const LESS: i64 = 2;
    pub(crate) const NOT_EQUAL: i64 = 3;
}

/// The values of `Compare.target`. The remaining value is the lease.
pub(super) mod compare_target {
    pub(crate) const VERSION: i64 = 0;
    pub(crate) const CREATE: i64 = 1;
    pub(crate) const MOD: i64 = 2;
    pub(crate) const VALUE: i64 = 3;
}
