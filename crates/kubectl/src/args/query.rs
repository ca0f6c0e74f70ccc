//! The command lines of the backup queries. Each is derived from that of `druid COMMAND STORE`: the Etcd replaces the
//! store and its flags, and the other arguments are validated here and forwarded to the query pod.

use std::path::PathBuf;

use clap::builder::{NonEmptyStringValueParser, Resettable};
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Arg, ArgGroup, ArgMatches, Args as _, Command, FromArgMatches, Subcommand, ValueHint};
use druid_backup::commands::{self, output::Format};
use druid_operator_core::render::SecretKey;
use druid_store::selection::StoreSelection;
use druid_util::quantity;
use jiff::Timestamp;

use crate::logic::Name;
use crate::logic::query::display::Content;
use crate::logic::query::pod::MEMORY_REQUEST;

// The IDs of the arguments that need special handling.
const ALLOW_UNAUTHENTICATED: &str = "allow_unauthenticated";
const NAMESPACE: &str = "namespace";
const PROVIDER_CONFIG: &str = "encryption_provider_config";
const PROVIDER_SECRET: &str = "encryption_provider_secret";

/// The key under which Gardener stores the configuration of a kube-apiserver.
const DEFAULT_PROVIDER_KEY: &str = "encryption-configuration.yaml";

struct Definition {
    name: &'static str,
    local_args: fn(Command) -> Command,
    /// One of these arguments is required. The local command cannot enforce that, because its `STORE` is optional or
    /// can be followed by a second store.
    requires_any: &'static [&'static str],
    example: &'static str,
}

const QUERIES: [Definition; 5] = [
    Definition {
        name: "history",
        local_args: commands::history::Args::augment_args,
        requires_any: &[],
        example: "cm settings -n shop --since '2h ago'",
    },
    Definition {
        name: "diff",
        local_args: commands::diff::Args::augment_args,
        requires_any: &["from_revision", "from_time"],
        example: "-n shop --from-time '1h ago' --patch",
    },
    Definition {
        name: "get",
        local_args: commands::get::Args::augment_args,
        requires_any: &["key", "keys_only"],
        example: "/config/app --to-revision 4711 > value",
    },
    Definition {
        name: "objects",
        local_args: commands::objects::Args::augment_args,
        requires_any: &[],
        example: "-n shop --deleted-since '1h ago' --export --show-secrets > shop.yaml",
    },
    Definition {
        name: "usage",
        local_args: commands::usage::Args::augment_args,
        requires_any: &[],
        example: "--since '24h ago'",
    },
];

#[derive(Clone, Debug)]
pub(crate) struct QueryArgs {
    pub(crate) command: &'static str,
    pub(crate) pod: PodArgs,
    /// The query's own flags, then `--` and its positional arguments.
    pub(crate) forwarded: Vec<String>,
    pub(crate) namespace_flag: NamespaceFlag,
    pub(crate) allow_unauthenticated: bool,
    pub(crate) provider_file: Option<PathBuf>,
    pub(crate) provider_secret: Option<SecretKey>,
    pub(crate) content: Content,
    /// Whether the plugin adds how far the cluster is ahead of the backup.
    pub(crate) reports_lag: bool,
}

/// The meaning of `-n`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum NamespaceFlag {
    SelectsEtcd,
    SelectsObjects(Option<String>),
}

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct PodArgs {
    /// The Etcd, as NAME or NAMESPACE/NAME.
    #[arg(value_name = super::ETCD)]
    pub(crate) etcd: Name,
    /// The druid image that runs the query. Default: the sidecar's image.
    #[arg(long, help_heading = "Query pod", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) image: Option<String>,
    /// The memory limit. Default: 512Mi, or the sidecar's resources if the namespace rejects that.
    #[arg(long, help_heading = "Query pod", value_name = "SIZE", value_parser = memory_limit)]
    pub(crate) memory: Option<u64>,
    /// The node, which needs disk space for the database. Default: any node, or the leader's for a Local store.
    #[arg(long, help_heading = "Query pod", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) node: Option<String>,
}

/// The processes in a query pod.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum AgentCommand {
    /// Keep the pod running until its query has ended.
    Wait,
    /// Run a druid command for the plugin.
    Run {
        #[arg(last = true, required = true)]
        arguments: Vec<String>,
    },
}

impl Definition {
    fn local_command(&self) -> Command {
        (self.local_args)(Command::new(self.name))
    }

    fn plugin_command(&self) -> Command {
        let local = self.local_command();
        let mut command = PodArgs::augment_args(Command::new(self.name))
            .args(forwarded_args(&local))
            .args_override_self(true)
            .about(local.get_about().cloned().unwrap_or_default())
            .long_about(self.long_about(&local))
            .after_long_help(self.exit_codes_and_example(&local));

        if let Some(flag) = find(&local, ALLOW_UNAUTHENTICATED) {
            let help = "Also read snapshots that are not encrypted, or were not written with the Etcd's key";
            command = command.arg(
                flag.clone()
                    .requires(Resettable::Reset)
                    .help(help)
                    .long_help(None),
            );
        }
        if let Some(flag) = find(&local, PROVIDER_CONFIG) {
            command = command.args(
                [flag.clone(), provider_secret_arg()].map(|it| it.help_heading("Encryption")),
            );
        }
        if !self.requires_any.is_empty() {
            let group = ArgGroup::new("required").args(self.requires_any);
            // clap's own usage line would list the group before the Etcd.
            let usage = format!(
                "kubectl druid {} [OPTIONS] <ETCD> <ARGUMENTS>...",
                self.name
            );
            command = command
                .group(group.multiple(true).required(true))
                .override_usage(usage);
        }
        command
    }

    fn long_about(&self, local: &Command) -> String {
        let mut text = format!(
            "{}.\n\nRuns `druid {}` on the Etcd's backups, in a temporary pod that has the sidecar's credentials and \
             keys. Requires the RBAC permissions to create pods and to exec into them.",
            local.get_about().cloned().unwrap_or_default(),
            self.name
        );
        if find(local, NAMESPACE).is_some() {
            text += " In this command, -n and -A select objects in the backup. Specify an Etcd outside the context's \
                     namespace as NAMESPACE/NAME.";
        }
        text
    }

    fn exit_codes_and_example(&self, local: &Command) -> String {
        let Self { name, example, .. } = self;
        let help = local
            .get_after_long_help()
            .cloned()
            .unwrap_or_default()
            .to_string();
        let exit_codes = help
            .split("Examples:")
            .next()
            .unwrap_or_default()
            .trim_end();
        format!(
            "{exit_codes} The exit code is also 1 if the pod or the connection fails.\n\n\
             Examples:\n  kubectl druid {name} control-plane/main {example}"
        )
    }

    fn parse(&self, matches: &ArgMatches) -> Result<QueryArgs, clap::Error> {
        let local = self.local_command();

        let namespace_flag = match find(&local, NAMESPACE) {
            Some(arg) => NamespaceFlag::SelectsObjects(typed_values(arg, matches)?.pop()),
            None => NamespaceFlag::SelectsEtcd,
        };
        let prints_value = self.name == "get"
            && value(matches, "output") == Some(Format::Text)
            && value(matches, "keys_only") != Some(true);

        Ok(QueryArgs {
            command: self.name,
            pod: PodArgs::from_arg_matches(matches)?,
            forwarded: forwarded_words(&local, matches)?,
            namespace_flag,
            allow_unauthenticated: value(matches, ALLOW_UNAUTHENTICATED) == Some(true),
            provider_file: value(matches, PROVIDER_CONFIG),
            provider_secret: value(matches, PROVIDER_SECRET),
            content: if prints_value {
                Content::Value
            } else {
                Content::Text
            },
            reports_lag: self.name == "history",
        })
    }
}

fn find<'a>(command: &'a Command, id: &str) -> Option<&'a Arg> {
    command.get_arguments().find(|arg| arg.get_id() == id)
}

/// Returns the value of an argument that only some queries have.
fn value<T: Clone + Send + Sync + 'static>(matches: &ArgMatches, id: &str) -> Option<T> {
    matches.try_get_one(id).ok().flatten().cloned()
}

/// Returns the arguments that mean the same in a pod: all except those that name a store or a local path.
fn forwarded_args(local: &Command) -> impl Iterator<Item = &Arg> {
    let store = StoreSelection::augment_args(Command::new("store"));
    local.get_arguments().filter(move |arg| {
        let is_store_flag = find(&store, arg.get_id().as_str()).is_some();
        let is_path = arg.get_value_hint() == ValueHint::AnyPath;
        !is_store_flag && !is_path
    })
}

fn forwarded_words(local: &Command, matches: &ArgMatches) -> Result<Vec<String>, clap::Error> {
    let mut flags = Vec::new();
    let mut positionals = vec!["--".to_owned()];

    for arg in forwarded_args(local) {
        for value in typed_values(arg, matches)? {
            match arg.get_long() {
                Some(name) if arg.get_action().takes_values() => {
                    flags.push(format!("--{name}={value}"));
                }
                Some(name) => flags.push(format!("--{name}")),
                None => positionals.push(value),
            }
        }
    }
    Ok([flags, positionals].concat())
}

/// Returns the values that the user has typed. Defaults are left out, because an older image may lack their flags.
fn typed_values(arg: &Arg, matches: &ArgMatches) -> Result<Vec<String>, clap::Error> {
    let id = arg.get_id().as_str();
    if matches.value_source(id) != Some(ValueSource::CommandLine) {
        return Ok(Vec::new());
    }

    // "5m ago" counts from now, however long the pod takes to start.
    if let Some(time) = value::<Timestamp>(matches, id) {
        return Ok(vec![time.to_string()]);
    }

    let values = matches.get_raw(id).into_iter().flatten();
    let texts: Option<Vec<_>> = values.map(|it| it.to_str().map(str::to_owned)).collect();
    texts.ok_or_else(|| {
        let message = format!("the {id} is not valid UTF-8; write such a byte as \\xNN");
        clap::Error::raw(ErrorKind::InvalidUtf8, message)
    })
}

fn provider_secret_arg() -> Arg {
    Arg::new(PROVIDER_SECRET)
        .long("encryption-provider-secret")
        .value_name("NAME[/KEY]")
        .value_parser(secret_key)
        .conflicts_with(PROVIDER_CONFIG)
        .help(format!(
            "A Secret in the Etcd's namespace with the API server's configuration for encryption at rest. Default \
             key: {DEFAULT_PROVIDER_KEY}"
        ))
}

fn secret_key(text: &str) -> Result<SecretKey, &'static str> {
    let (secret, key) = text.split_once('/').unwrap_or((text, DEFAULT_PROVIDER_KEY));
    if secret.parse::<Name>().is_err() || key.is_empty() || key.contains('/') {
        return Err("expected the NAME of a Secret, or NAME/KEY");
    }
    Ok(SecretKey {
        field: "--encryption-provider-secret",
        secret: secret.to_owned(),
        key: key.to_owned(),
    })
}

fn memory_limit(text: &str) -> Result<u64, &'static str> {
    match quantity::bytes(text) {
        Ok(bytes) if bytes >= MEMORY_REQUEST => Ok(bytes),
        Ok(_) | Err(_) => Err("expected a size of at least 16Mi, such as 1Gi"),
    }
}

impl Subcommand for QueryArgs {
    fn augment_subcommands(plugin: Command) -> Command {
        plugin.subcommands(QUERIES.iter().map(Definition::plugin_command))
    }

    fn augment_subcommands_for_update(plugin: Command) -> Command {
        Self::augment_subcommands(plugin)
    }

    fn has_subcommand(name: &str) -> bool {
        QUERIES.iter().any(|query| query.name == name)
    }
}

impl FromArgMatches for QueryArgs {
    fn from_arg_matches(plugin: &ArgMatches) -> Result<Self, clap::Error> {
        for query in &QUERIES {
            if let Some(matches) = plugin.subcommand_matches(query.name) {
                return query.parse(matches);
            }
        }
        Err(clap::Error::new(ErrorKind::MissingSubcommand))
    }

    fn update_from_arg_matches(&mut self, plugin: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(plugin)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An underscore stands for a space within an argument.
    fn parse(line: &str) -> Result<QueryArgs, clap::Error> {
        let words = ["kubectl-druid"].into_iter().chain(line.split(' '));
        let plugin = crate::Args::augment_args(Command::new("plugin"));
        let matches = plugin.try_get_matches_from(words.map(|it| it.replace('_', " ")))?;
        QueryArgs::from_arg_matches(&matches)
    }

    #[test]
    fn only_the_typed_arguments_of_the_query_are_forwarded() {
        for (line, forwarded) in [
            ("objects a/main --context c --memory 1Gi", "--"),
            (
                "objects main cm a b -nshop --export",
                "--namespace=shop --export -- cm a b",
            ),
            ("-n shop objects main", "--namespace=shop --"),
            ("objects main --encryption-provider-config file", "--"),
            ("get main -n control-plane -- -key", "-- -key"),
        ] {
            assert_eq!(parse(line).unwrap().forwarded.join(" "), forwarded);
        }
    }

    #[test]
    fn relative_times_are_resolved_before_the_pod_starts() {
        for query in &QUERIES {
            let local = query.local_command();
            let times = forwarded_args(&local)
                .filter(|arg| arg.get_value_names() == Some(&["TIME".into()]));
            for arg in times {
                assert!(
                    arg.get_value_parser().type_id() == std::any::TypeId::of::<Timestamp>(),
                    "{}",
                    arg.get_id()
                );
            }
        }

        let forwarded = parse("history main --since 5m_ago").unwrap().forwarded;
        let (_, time) = forwarded[0].split_once('=').unwrap();
        assert_eq!(druid_common::text::time(time).unwrap().to_string(), time);
    }

    #[test]
    fn namespace_flag_selects_the_etcd_only_in_queries_without_objects() {
        let meaning = |line| parse(line).unwrap().namespace_flag;
        assert_eq!(meaning("get main key -n a"), NamespaceFlag::SelectsEtcd);
        assert_eq!(meaning("objects main"), NamespaceFlag::SelectsObjects(None));
        assert_eq!(
            meaning("objects main -n a"),
            NamespaceFlag::SelectsObjects(Some("a".to_owned()))
        );
    }

    #[test]
    fn only_a_raw_value_is_escaped_for_a_terminal() {
        for (line, content) in [
            ("get main key", Content::Value),
            ("get main key -o json", Content::Text),
            ("get main --keys-only", Content::Text),
            ("usage main", Content::Text),
        ] {
            assert_eq!(parse(line).unwrap().content, content, "{line}");
        }
    }

    #[test]
    fn invalid_arguments_and_store_flags_are_rejected() {
        for line in [
            "get main",
            "diff main cm",
            "history s3://bucket/main",
            "history main --since soon",
            "history main --store-prefix other",
            "history main --memory 512",
            "objects main --temp-dir /tmp",
            "objects main --encryption-key key.txt",
            "objects main --to-revision 1 --to-time 5m_ago",
            "objects main --encryption-provider-secret a/",
            "objects main --encryption-provider-secret a --encryption-provider-config b",
        ] {
            assert!(parse(line).is_err(), "{line}");
        }
    }
}
