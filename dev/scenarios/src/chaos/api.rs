//! Polls the API server in-process. Running kubectl every second would compete with the cluster for CPU.

use std::error::Error;
use std::time::Duration;

use http::Request;
use kube::Client;
use serde_json::Value;
use testbed::cluster::Layout;
use tokio::runtime::{Builder, Runtime};

/// A short timeout, because the API server may be down.
const TIMEOUT: Duration = Duration::from_secs(3);

pub(super) struct Api {
    client: Client,
    runtime: Runtime,
}

impl Api {
    pub(super) fn connect(layout: &Layout) -> Result<Self, Box<dyn Error>> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let config = runtime.block_on(layout.client_config())?;
        let client = runtime.block_on(async { Client::try_from(config) })?;
        Ok(Self { client, runtime })
    }

    pub(super) fn list(&self, path: &str) -> Result<Vec<Value>, Box<dyn Error>> {
        let response = self
            .client
            .request::<Value>(Request::get(path).body(Vec::new())?);
        let mut list = self
            .runtime
            .block_on(async { tokio::time::timeout(TIMEOUT, response).await })??;
        let items = list["items"].as_array_mut().map(std::mem::take);
        items.ok_or_else(|| format!("{path} is not a list").into())
    }
}
