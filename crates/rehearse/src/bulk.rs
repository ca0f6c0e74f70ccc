//! `druid bulk`: writes keys at a given rate or as fast as possible, for benchmarks and experiments. The command is
//! hidden because it must not be run against production.

mod objects;

use std::ops::Range;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use druid_common::output;
use druid_etcd::{self as etcd, Client, Endpoint};
use druid_util::lines::Line;
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};
use thiserror::Error;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// Write many keys to one member.
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Client URL of the member.
    #[arg(long, value_name = "URL")]
    endpoint: Endpoint,
    /// Total number of writes.
    #[arg(long, value_name = "N", default_value_t = 100_000)]
    puts: u64,
    /// Number of keys, written round-robin.
    #[arg(long, value_name = "N", default_value_t = 50_000)]
    keys: u64,
    /// Size of each random value, in bytes.
    #[arg(long, value_name = "BYTES", default_value_t = 1024)]
    value_size: usize,
    /// Write Kubernetes-like objects in transactions, instead of random values. The keys are numbered from N.
    #[arg(long, value_name = "N", conflicts_with_all = ["keys", "value_size", "rate"])]
    objects_from: Option<u64>,
    /// Replace every second object with ciphertext of the same size, as encryption at rest does.
    #[arg(long, requires = "objects_from")]
    half_encrypted: bool,
    /// Maximum writes per second; 0 is unlimited.
    #[arg(long, value_name = "N", default_value_t = 0)]
    rate: u64,
    /// Number of concurrent writes.
    #[arg(long, value_name = "N", default_value_t = 128)]
    at_once: u64,
    /// Seed for the random values.
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
}

#[derive(Debug, Error)]
enum BulkError {
    /// A write was not acknowledged.
    #[error(transparent)]
    Etcd(#[from] etcd::Error),
    #[error("a writer task failed: {0}")]
    Died(#[from] tokio::task::JoinError),
}

/// The timeout for one write.
const DEADLINE: Duration = Duration::from_secs(20);
/// With one connection, its writer task would be the bottleneck.
const CONNECTIONS: u64 = 4;
/// Single writes would take several times longer to fill a large database.
const OBJECTS_PER_TRANSACTION: u64 = 32;
/// Unpadded Base64, so that the values compress no better than real data.
const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

/// Performs the writes and prints the throughput.
pub async fn run(args: Args) -> ExitCode {
    let began = Instant::now();
    let revision = match write_all(&args).await {
        Ok(revision) => revision,
        Err(error) => {
            output::eprint_line(format_args!("druid bulk: {error}"));
            return ExitCode::FAILURE;
        }
    };

    let seconds = began.elapsed().as_secs_f64();
    #[expect(clippy::cast_precision_loss, reason = "a rate for people")]
    let rate = args.puts as f64 / seconds;
    let summary = format!(
        "{} writes in {seconds:.2} s, {rate:.0} a second, revision {revision}",
        args.puts
    );

    // If stdout is closed, the exit code still reports the result.
    let _ = output::say(Line::new(summary));
    ExitCode::SUCCESS
}

async fn write_all(args: &Args) -> Result<i64, BulkError> {
    let next = Arc::new(AtomicU64::new(0));
    let began = Instant::now();
    let mut writers = JoinSet::new();
    let mut clients = Vec::new();
    for _ in 0..CONNECTIONS {
        clients.push(Client::new(args.endpoint.clone(), None)?);
    }
    for (writer, client) in (0..args.at_once).zip(clients.iter().cycle()) {
        let (client, next, args) = (client.clone(), next.clone(), args.clone());
        let random = SmallRng::seed_from_u64(args.seed << 16 | writer);
        match args.objects_from {
            Some(first) => writers.spawn(write_objects(
                client,
                next,
                first..first + args.puts,
                args.half_encrypted,
            )),
            None => writers.spawn(write(client, next, args, random, began)),
        };
    }
    let mut revision = 0;
    while let Some(ended) = writers.join_next().await {
        revision = revision.max(ended??);
    }
    Ok(revision)
}

async fn write_objects(
    client: Client,
    next: Arc<AtomicU64>,
    numbers: Range<u64>,
    half_encrypted: bool,
) -> Result<i64, etcd::Error> {
    let mut revision = 0;
    loop {
        let first = numbers.start + next.fetch_add(OBJECTS_PER_TRANSACTION, Ordering::Relaxed);
        let batch = first..numbers.end.min(first + OBJECTS_PER_TRANSACTION);
        if batch.is_empty() {
            return Ok(revision);
        }
        let mut random = SmallRng::seed_from_u64(first);
        let mut pairs: Vec<_> = batch.map(|it| objects::object(it, &mut random)).collect();
        if half_encrypted {
            for (_, value) in pairs.iter_mut().step_by(2) {
                *value = objects::ciphertext(value.len(), &mut random);
            }
        }

        revision = client.txn_put(&pairs, DEADLINE).await?;
    }
}

async fn write(
    client: Client,
    next: Arc<AtomicU64>,
    args: Args,
    mut random: SmallRng,
    began: Instant,
) -> Result<i64, etcd::Error> {
    let mut revision = 0;
    let mut value = vec![0; args.value_size];
    loop {
        let number = next.fetch_add(1, Ordering::Relaxed);
        if number >= args.puts {
            return Ok(revision);
        }
        if let Some(due) = (number * 1_000_000).checked_div(args.rate) {
            tokio::time::sleep_until(began + Duration::from_micros(due)).await;
        }
        random.fill_bytes(&mut value);
        for byte in &mut value {
            *byte = ALPHABET[usize::from(*byte & 63)];
        }
        let key = format!("/bulk/{:08}", number % args.keys.max(1));
        revision = client.put(key.as_bytes(), &value, None, DEADLINE).await?;
    }
}
