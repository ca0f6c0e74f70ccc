//! Writes to etcd, and records every revision.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use super::member::range;
use super::world::World;

impl World {
    /// Writes a value that no other state has.
    pub(super) fn write(&mut self) {
        self.request("kv/put", &self.put("/app/marker", 1));
    }

    pub(super) fn churn(&mut self, seed: u8) {
        let mut rng = SmallRng::seed_from_u64(seed.into());
        for _ in 0..rng.random_range(4..24) {
            let directory = format!("/app/{}", rng.random_range(0..3));
            let mut put = self.put(&format!("{directory}/{}", rng.random_range(0..3)), 1);
            match rng.random_range(0..5) {
                0 => self.request("kv/deleterange", &range(&directory)),
                1 => {
                    let lease = self.member.call("lease/grant", &json!({"TTL": 7200}));
                    put["lease"] = lease["ID"].clone();
                    self.request("kv/put", &put);
                    if rng.random() {
                        self.request("lease/revoke", &json!({"ID": lease["ID"]}));
                    }
                }
                // The history of this key soon exceeds the live data.
                _ => self.transaction([put, self.put("/app/large", 16 << 10)].into_iter()),
            }
        }
    }

    pub(super) fn write_many(&mut self, thousands: u32) {
        for batch in 0..thousands {
            let keys = (0..1000).map(|it| STANDARD.encode(format!("/bulk/{batch}/{it}")));
            self.transaction(keys.map(|key| json!({"key": key})));
        }
        self.write_and_await_backup();
    }

    pub(super) fn delete_many(&mut self) {
        // A full snapshot may overtake the watch, which leaves a gap in the times.
        self.watched_moment = None;
        self.member.delete_bulk_keys();
        self.record.add_write(self.member.read());
        self.write_and_await_backup();
    }

    fn put(&self, key: &str, bytes: usize) -> Value {
        let value = format!("{:bytes$}", self.record.states.len());
        json!({"key": STANDARD.encode(key), "value": STANDARD.encode(value)})
    }

    fn transaction(&mut self, puts: impl Iterator<Item = Value>) {
        let puts: Vec<_> = puts.map(|it| json!({"requestPut": it})).collect();
        self.request("kv/txn", &json!({"success": puts}));
    }

    fn request(&mut self, method: &str, body: &Value) {
        self.member.call(method, body);
        self.record.add_write(self.member.read());
    }
}
