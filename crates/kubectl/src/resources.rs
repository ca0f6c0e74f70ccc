//! `kubectl druid list-resources`.

use std::process::ExitCode;

use druid_common::clock;
use druid_util::lines::Lines;
use futures_util::{StreamExt as _, stream};

use super::api::MAX_CONCURRENT_REQUESTS;
use super::args::{Format, ListResourcesArgs, RawFormat};
use super::connect::Cluster;
use super::error::KubectlError;
use super::output::{colours, eprint_line, show};
use super::several::{keys, print_errors};
use crate::logic::{Key, OwnedObjects, Resource, owned_objects, raw};

pub(super) async fn run(
    cluster: &Cluster,
    args: &ListResourcesArgs,
) -> Result<ExitCode, KubectlError> {
    let targets = args.etcds.given().chosen(&cluster.namespace)?;
    let keys = keys(cluster, &targets).await?;
    let (mut existing, mut failed) = (Vec::new(), Vec::new());
    for key in keys {
        match cluster.at(&key.0).etcd(&key.1).await {
            Ok(_) => existing.push(key),
            Err(error) => failed.push(error),
        }
    }
    let complete = match args.output {
        RawFormat::Text => print_summary(cluster, args, &existing, Format::Text).await,
        RawFormat::Json => print_summary(cluster, args, &existing, Format::Json).await,
        RawFormat::Yaml => print_summary(cluster, args, &existing, Format::Yaml).await,
        RawFormat::JsonRaw => print_raw(cluster, args, &existing).await,
    };
    Ok(if print_errors(&failed) || !complete {
        ExitCode::FAILURE
    } else {
        ExitCode::SUCCESS
    })
}

/// Returns every combination of an Etcd and a kind.
fn requests<'a>(
    args: &'a ListResourcesArgs,
    keys: &'a [Key],
) -> impl Iterator<Item = (usize, &'a Key, Resource)> {
    let kinds = || args.filter.0.iter().copied();
    let each = keys.iter().enumerate();
    each.flat_map(move |(at, key)| kinds().map(move |kind| (at, key, kind)))
}

/// Prints the resources, and returns whether all kinds could be listed.
async fn print_summary(
    cluster: &Cluster,
    args: &ListResourcesArgs,
    keys: &[Key],
    format: Format,
) -> bool {
    let asked = requests(args, keys).map(async |(at, key, of)| {
        let found = cluster.at(&key.0).owned_metadata(of, &key.1).await;
        (at, of, found)
    });
    let answers: Vec<_> = stream::iter(asked)
        .buffered(MAX_CONCURRENT_REQUESTS)
        .collect()
        .await;
    let mut all: Vec<_> = keys.iter().map(OwnedObjects::new).collect();
    for (at, of, found) in answers {
        let Some(one) = all.get_mut(at) else { continue };
        match found {
            Ok(found) => one.add(of, found),
            Err(error) => one.add_unlisted(of, error.to_string()),
        }
    }
    show(&all, format, || {
        owned_objects(&all, clock::now(), colours())
    });
    all.iter().all(|it| it.unknown.is_empty())
}

/// Prints the resources, and returns whether all kinds could be listed.
async fn print_raw(cluster: &Cluster, args: &ListResourcesArgs, keys: &[Key]) -> bool {
    let asked = requests(args, keys).map(async |(_, key, of)| {
        let found = cluster.at(&key.0).owned_raw(of, &key.1).await;
        (of, found)
    });
    let answers: Vec<_> = stream::iter(asked)
        .buffered(MAX_CONCURRENT_REQUESTS)
        .collect()
        .await;
    let (mut all, mut complete) = (Vec::new(), true);
    for (of, found) in answers {
        match found {
            Ok(found) => all.extend(found.into_iter().map(|it| (of, it))),
            Err(error) => {
                eprint_line(format_args!("error: {}: {error}", of.plural()));
                complete = false;
            }
        }
    }
    let values = all.into_iter().filter_map(|(of, object)| {
        let object = serde_json::to_value(object).ok()?;
        Some((of, object))
    });
    show(&raw(values.collect()), Format::Json, Lines::default);
    complete
}
