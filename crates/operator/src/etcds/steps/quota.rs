//! Queries the members for the decision of [`druid_operator_core::etcds::quota`].

use druid_operator_core::etcds::EffectiveSpec;
use druid_operator_core::etcds::quota::check_lowered_quota;

use crate::etcds::Context;
use crate::etcds::cache::ObserverCache;
use crate::etcds::observe::objects::cluster_objects;
use crate::etcds::observe::observer::Observer;
use crate::object_key::ObjectKey;
use crate::request::ApiError;

/// Returns the spec to continue with. Makes no request unless the quota is lowered.
pub(crate) async fn without_refused_quota(
    context: &Context,
    key: &ObjectKey,
    latest: Box<EffectiveSpec>,
    cache: &mut ObserverCache,
) -> Result<Box<EffectiveSpec>, ApiError> {
    // The operator does not query externally managed members.
    let applied = latest.before_lowered_quota().map(Box::new);
    let Some(applied) = applied.filter(|applied| applied.spec.has_pods()) else {
        return Ok(latest);
    };

    let objects = cluster_objects(&context.apis, key, &applied.spec).await?;
    let mut observer = Observer::start(context, key, &applied.spec, objects, cache).await;
    observer.fall_back_to_relay(&applied.spec).await?;

    let cluster = &observer.latest().survey.etcd;
    Ok(Box::new(check_lowered_quota(*latest, *applied, cluster)))
}
