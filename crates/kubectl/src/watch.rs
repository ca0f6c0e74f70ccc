//! `kubectl druid upgrade status -w`.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::process::ExitCode;
use std::time::Duration;

use druid_common::clock;
use druid_util::lines::Line;
use futures_util::StreamExt as _;
use futures_util::stream::{BoxStream, select_all};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressFinish, ProgressStyle};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::runtime::WatchStreamExt as _;
use kube::runtime::watcher::{self, Event, watcher};

use super::api::Object;
use super::args::Format;
use super::connect::Cluster;
use super::output::{INTERRUPTED, colours, document, eprint_line, is_live, say};
use crate::logic::{
    Changes, Documents, EtcdObject, Key, Progress, Scope, StoredStates, Targets, bars,
};

/// Must be shorter than [`super::connect::IDLE_TIMEOUT`].
const WATCH_TIMEOUT_SECONDS: u32 = 25;
const REDRAW_INTERVAL: Duration = Duration::from_secs(1);

/// Shows the progress until the command is interrupted or stdout is closed.
pub(super) async fn run(
    cluster: &Cluster,
    targets: &Targets,
    found: Vec<EtcdObject>,
    format: Format,
) -> ExitCode {
    tokio::select! {
        read = follow(cluster, targets, found, format) => match read {
            // A closed pipe is a normal way to end a watch.
            Ok(()) | Err(_) => ExitCode::SUCCESS,
        },
        _ = tokio::signal::ctrl_c() => {
            if is_live() && format == Format::Text {
                // Start the shell prompt on a new line.
                let _ = say(Line::default());
            }
            INTERRUPTED.into()
        }
    }
}

async fn follow(
    cluster: &Cluster,
    targets: &Targets,
    found: Vec<EtcdObject>,
    format: Format,
) -> io::Result<()> {
    let watches = watches(cluster, targets);
    let mut screen = Screen::new(format);
    let states = cluster.readable_states(targets, &found).await;
    // Under etcd-druid's CRD, an upgrade can advance without any change of the Etcd.
    let state_watches = states.iter().flat_map(|_| state_watches(cluster, targets));
    let mut state_events = select_all(state_watches);
    let mut etcds = Etcds::new(watches.len(), found, states.unwrap_or_default());
    screen.show(&etcds)?;
    let each = watches
        .into_iter()
        .enumerate()
        .map(|(at, watch)| watch.map(move |event| (at, event)).boxed());
    let mut events = select_all(each);
    let mut tick = tokio::time::interval(REDRAW_INTERVAL);
    loop {
        tokio::select! {
            event = events.next() => match event {
                Some((at, Ok(event))) => if etcds.apply(at, event) {
                    screen.show(&etcds)?;
                },
                Some((_, Err(error))) => screen.problem(&describe_error(cluster, "watch Etcds", error)),
                None => return Ok(()),
            },
            Some(event) = state_events.next() => match event {
                Ok(event) => if etcds.apply_state(event) {
                    screen.show(&etcds)?;
                },
                Err(error) => screen.problem(&describe_error(cluster, "watch ConfigMaps", error)),
            },
            _ = tick.tick() => screen.tick(&etcds),
        }
    }
}

type Watch<K> = BoxStream<'static, watcher::Result<Event<K>>>;

/// Returns one watch per named Etcd, or a single watch for a scope.
fn watches(cluster: &Cluster, targets: &Targets) -> Vec<Watch<Object>> {
    let config = || watcher::Config::default().timeout(WATCH_TIMEOUT_SECONDS);
    let watch = |namespace: Option<&str>, config| {
        let api = cluster.etcds(namespace);
        watcher(api, config).default_backoff().boxed()
    };
    match targets {
        Targets::Named(keys) => keys
            .iter()
            .map(|(namespace, name)| {
                let named = config().fields(&format!("metadata.name={name}"));
                watch(Some(namespace), named)
            })
            .collect(),
        Targets::Found(Scope {
            namespace,
            selector,
        }) => {
            let config = match selector {
                Some(selector) => config().labels(selector),
                None => config(),
            };
            vec![watch(namespace.as_deref(), config)]
        }
    }
}

/// One watch of the state `ConfigMaps` for each namespace, or one for all namespaces.
fn state_watches(cluster: &Cluster, targets: &Targets) -> Vec<Watch<ConfigMap>> {
    let watch = |namespace: Option<String>| {
        let config = watcher::Config::default().timeout(WATCH_TIMEOUT_SECONDS);
        let config = config.labels(&StoredStates::selector());
        let api = cluster.of(namespace.as_deref());
        watcher(api, config).default_backoff().boxed()
    };
    targets.namespaces().into_iter().map(watch).collect()
}

/// An Etcd as the API server returned it, and with the fields that its CRD may have pruned.
struct KnownEtcd {
    returned: EtcdObject,
    restored: EtcdObject,
}

impl KnownEtcd {
    fn entry(returned: EtcdObject, states: &StoredStates) -> (Key, Self) {
        let restored = states.restore(returned.clone());
        (returned.key(), Self { returned, restored })
    }
}

struct Etcds {
    known: BTreeMap<Key, KnownEtcd>,
    states: StoredStates,
    /// The partial result of a relist, per watch.
    listed: Vec<BTreeMap<Key, EtcdObject>>,
    /// The Etcds that each watch has reported.
    keys: Vec<BTreeSet<Key>>,
}

impl Etcds {
    fn new(watches: usize, found: Vec<EtcdObject>, states: StoredStates) -> Self {
        let entries = found.into_iter().map(|it| KnownEtcd::entry(it, &states));
        let known: BTreeMap<_, _> = entries.collect();
        let mut keys = vec![BTreeSet::new(); watches];
        for (at, key) in known.keys().enumerate() {
            // Either one watch covers all Etcds, or each Etcd has its own watch, in the same order.
            if let Some(keys) = keys.get_mut(if watches == 1 { 0 } else { at }) {
                keys.insert(key.clone());
            }
        }
        Self {
            known,
            states,
            listed: vec![BTreeMap::new(); watches],
            keys,
        }
    }

    /// Applies a watch event, and returns whether the output may have changed.
    fn apply(&mut self, at: usize, event: Event<Object>) -> bool {
        let (Some(listed), Some(keys)) = (self.listed.get_mut(at), self.keys.get_mut(at)) else {
            return false;
        };
        match event {
            Event::Init => listed.clear(),
            Event::InitApply(object) => {
                let found = EtcdObject::of(object);
                listed.insert(found.key(), found);
            }
            Event::InitDone => {
                for gone in std::mem::take(keys) {
                    self.known.remove(&gone);
                }
                let listed = std::mem::take(listed);
                *keys = listed.keys().cloned().collect();
                let entry = |it| KnownEtcd::entry(it, &self.states);
                self.known.extend(listed.into_values().map(entry));
                return true;
            }
            Event::Apply(object) => {
                let (key, found) = KnownEtcd::entry(EtcdObject::of(object), &self.states);
                keys.insert(key.clone());
                self.known.insert(key, found);
                return true;
            }
            Event::Delete(object) => {
                let key = EtcdObject::of(object).key();
                keys.remove(&key);
                self.known.remove(&key);
                return true;
            }
        }
        false
    }

    /// Applies a change of a state ConfigMap, and returns whether the output may have changed.
    fn apply_state(&mut self, event: Event<ConfigMap>) -> bool {
        let is_listing = matches!(event, Event::InitApply(_));
        let key = match event {
            Event::Init => return false,
            Event::InitDone => return true,
            Event::InitApply(config_map) | Event::Apply(config_map) => {
                self.states.insert(config_map)
            }
            Event::Delete(config_map) => self.states.remove(&config_map),
        };
        let Some(etcd) = key.and_then(|it| self.known.get_mut(&it)) else {
            return false;
        };
        etcd.restored = self.states.restore(etcd.returned.clone());
        !is_listing
    }

    fn progress(&self) -> Vec<Progress> {
        Progress::all(self.known.values().map(|it| &it.restored))
    }
}

enum Screen {
    Live(ProgressBar),
    Lines {
        changes: Changes,
        problem: String,
    },
    Documents {
        changes: Documents<Progress>,
        format: Format,
    },
}

impl Screen {
    fn new(format: Format) -> Self {
        if format != Format::Text {
            return Self::Documents {
                changes: Documents::default(),
                format,
            };
        }
        if !is_live() {
            return Self::Lines {
                changes: Changes::default(),
                problem: String::new(),
            };
        }
        let bar = ProgressBar::with_draw_target(None, ProgressDrawTarget::stdout())
            .with_finish(ProgressFinish::Abandon);
        if let Ok(style) = ProgressStyle::with_template("{msg}") {
            bar.set_style(style);
        }
        Self::Live(bar)
    }

    fn show(&mut self, etcds: &Etcds) -> io::Result<()> {
        let all = etcds.progress();
        match self {
            Self::Live(bar) => draw(bar, &all),
            Self::Lines { changes, problem } => {
                problem.clear();
                for line in changes.next(&all, clock::now()) {
                    say(line)?;
                }
            }
            Self::Documents { changes, format } => {
                for change in changes.next(&all) {
                    document(&change, *format)?;
                }
            }
        }
        Ok(())
    }

    /// Redraws the ages.
    fn tick(&self, etcds: &Etcds) {
        match self {
            Self::Live(bar) => draw(bar, &etcds.progress()),
            Self::Lines { .. } | Self::Documents { .. } => {}
        }
    }

    /// Warns that the output may be stale. The watch restarts automatically.
    fn problem(&mut self, error: &str) {
        let message = format!("warning: the watch failed and is restarting: {error}");
        match self {
            Self::Live(bar) => bar.suspend(|| eprint_line(&message)),
            Self::Documents { .. } => eprint_line(&message),
            Self::Lines { problem, .. } if *problem == message => {}
            Self::Lines { problem, .. } => {
                eprint_line(&message);
                *problem = message;
            }
        }
    }
}

fn describe_error(cluster: &Cluster, what: &'static str, error: watcher::Error) -> String {
    let error = match error {
        watcher::Error::InitialListFailed(error)
        | watcher::Error::WatchStartFailed(error)
        | watcher::Error::WatchFailed(error) => error,
        watcher::Error::WatchError(status) => kube::Error::Api(status),
        error @ watcher::Error::NoResourceVersion => return error.to_string(),
    };
    cluster.failed(what, error).to_string()
}

fn draw(bar: &ProgressBar, all: &[Progress]) {
    bar.set_message(bars(all, clock::now(), colours()).trim_end().to_owned());
    bar.tick();
}
