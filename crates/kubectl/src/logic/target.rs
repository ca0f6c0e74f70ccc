//! Selects the Etcds of a command, and decides whether it requires confirmation.

use std::str::FromStr;

use thiserror::Error;

const MAX_NAMES_IN_PROMPT: usize = 10;

/// An Etcd on the command line: `NAME` or `NAMESPACE/NAME`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Name {
    pub namespace: Option<String>,
    pub name: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("expected NAME or NAMESPACE/NAME, consisting of lowercase letters, digits, `-` and `.`")]
pub struct NoName;

impl FromStr for Name {
    type Err = NoName;

    fn from_str(text: &str) -> Result<Self, NoName> {
        let (namespace, name) = match text.split_once('/') {
            Some((namespace, name)) => (Some(namespace), name),
            None => (None, text),
        };
        let letter = |it: u8| it.is_ascii_lowercase() || it.is_ascii_digit();
        let is_good = |it: &str| {
            it.bytes().all(|it| letter(it) || it == b'-' || it == b'.')
                && it.bytes().next().is_some_and(letter)
        };
        if !is_good(name) || !namespace.is_none_or(is_good) {
            return Err(NoName);
        }
        Ok(Self {
            namespace: namespace.map(str::to_owned),
            name: name.to_owned(),
        })
    }
}

/// Returns whether `-n` has no effect, because every Etcd is specified with another namespace.
pub fn ignores_namespace_flag(namespace: &str, etcds: &[Name]) -> bool {
    let is_elsewhere = |etcd: &Name| etcd.namespace.as_ref().is_some_and(|own| own != namespace);
    !etcds.is_empty() && etcds.iter().all(is_elsewhere)
}

/// Returns the other Etcd that the user of a backup query may mean. There `-n` selects objects, but in every other command
/// it selects the Etcd, so the same arguments would read one cluster's backups and restore another cluster.
pub(crate) fn namesake(
    etcd: &Name,
    context_namespace: &str,
    object_namespace: &str,
) -> Option<Name> {
    if etcd.namespace.is_some() || object_namespace == context_namespace {
        return None;
    }
    format!("{object_namespace}/{}", etcd.name).parse().ok()
}

/// The namespace and name of an Etcd.
pub type Key = (String, String);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TargetArgs {
    pub names: Vec<Name>,
    pub all_namespaces: bool,
    pub selector: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Targets {
    /// Explicit names, sorted and deduplicated.
    Named(Vec<Key>),
    /// All Etcds in a scope.
    Found(Scope),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Scope {
    /// `None` means all namespaces.
    pub namespace: Option<String>,
    pub selector: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error(
    "no Etcd specified: pass one or more NAME or NAMESPACE/NAME arguments, -l SELECTOR, or -A for all namespaces"
)]
pub struct NotChosen;

impl TargetArgs {
    /// Returns the targets of a read-only command. The default is every Etcd in the namespace.
    pub fn to_read(self, namespace: &str) -> Targets {
        if !self.names.is_empty() {
            let key = |it: Name| {
                let namespace = it.namespace.unwrap_or_else(|| namespace.to_owned());
                (namespace, it.name)
            };
            let mut keys: Vec<_> = self.names.into_iter().map(key).collect();
            keys.sort();
            keys.dedup();
            return Targets::Named(keys);
        }
        Targets::Found(Scope {
            namespace: (!self.all_namespaces).then(|| namespace.to_owned()),
            selector: self.selector,
        })
    }

    /// Returns the targets of a command that requires an explicit selection.
    pub fn chosen(self, namespace: &str) -> Result<Targets, NotChosen> {
        if self == Self::default() {
            return Err(NotChosen);
        }
        Ok(self.to_read(namespace))
    }
}

impl Targets {
    /// Returns the namespaces to query. `None` means all namespaces.
    pub fn namespaces(&self) -> Vec<Option<String>> {
        match self {
            Self::Named(keys) => {
                let mut all: Vec<_> = keys.iter().map(|(it, _)| Some(it.clone())).collect();
                all.dedup();
                all
            }
            Self::Found(scope) => vec![scope.namespace.clone()],
        }
    }

    /// Returns the message for an empty result.
    pub fn empty_message(&self) -> String {
        let scope = match self {
            Self::Named(_) => return "no Etcds".to_owned(),
            Self::Found(scope) => scope,
        };
        let labels = scope.selector.as_ref();
        let labels = labels.map_or_else(String::new, |it| format!(" with labels {it}"));
        match &scope.namespace {
            None => format!("no Etcds{labels} in any namespace"),
            Some(namespace) => {
                format!("no Etcds{labels} in namespace {namespace}; use -A for all namespaces")
            }
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Consent {
    /// The Etcds were named explicitly, or `--yes` was passed.
    Given,
    /// The user must confirm this prompt.
    Ask(String),
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{0} No terminal is available for confirmation; pass --yes")]
pub struct Unanswered(pub String);

/// Requires confirmation for Etcds that `-A` or a selector matched, unless `yes` is set. Fails if confirmation is
/// required and there is no terminal.
pub fn consent(
    request: &str,
    targets: &Targets,
    keys: &[Key],
    yes: bool,
    terminal: bool,
) -> Result<Consent, Unanswered> {
    let found = match targets {
        Targets::Named(_) => false,
        Targets::Found(_) => !keys.is_empty(),
    };
    if yes || !found {
        return Ok(Consent::Given);
    }
    let mut names: Vec<_> = keys
        .iter()
        .take(MAX_NAMES_IN_PROMPT)
        .map(qualified_name)
        .collect();
    if keys.len() > MAX_NAMES_IN_PROMPT {
        names.push(format!("and {} more", keys.len() - MAX_NAMES_IN_PROMPT));
    }
    let names = names.join(", ");
    let question = match keys.len() {
        1 => format!("{request} of 1 Etcd: {names}?"),
        all => format!("{request} of {all} Etcds: {names}?"),
    };
    if terminal {
        Ok(Consent::Ask(question))
    } else {
        Err(Unanswered(question))
    }
}

pub fn is_yes(answer: &str) -> bool {
    ["y", "yes"].contains(&answer.trim().to_ascii_lowercase().as_str())
}

pub(crate) fn qualified_name((namespace, name): &Key) -> String {
    format!("{namespace}/{name}")
}

/// Returns a command of the plugin for this Etcd, which the user can copy.
pub(crate) fn command(subcommand: &str, (namespace, name): &Key) -> String {
    format!("kubectl druid {subcommand} {name} -n {namespace}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(namespace: &str, name: &str) -> Key {
        (namespace.to_owned(), name.to_owned())
    }

    fn given(names: &[&str]) -> TargetArgs {
        TargetArgs {
            names: names.iter().map(|it| it.parse().unwrap()).collect(),
            ..TargetArgs::default()
        }
    }

    #[test]
    fn name_accepts_a_namespace_prefix() {
        for bad in [
            "", "/", "a/", "/a", "a/b/c", "-A", "a b", "..", "../x", "Main",
        ] {
            assert_eq!(bad.parse::<Name>(), Err(NoName), "{bad}");
        }
        let both = given(&["main", "shoot/main", "other/x", "here/main", "main"]).to_read("here");
        let keys = vec![key("here", "main"), key("other", "x"), key("shoot", "main")];
        assert_eq!(both, Targets::Named(keys), "each once, in order");
        let namespaces = ["here", "other", "shoot"].map(|it| Some(it.to_owned()));
        assert_eq!(both.namespaces(), namespaces);
    }

    #[test]
    fn only_read_commands_default_to_the_namespace() {
        let here = Scope {
            namespace: Some("here".to_owned()),
            selector: None,
        };
        let nothing = TargetArgs::default();
        assert_eq!(nothing.clone().to_read("here"), Targets::Found(here));
        assert_eq!(nothing.chosen("here"), Err(NotChosen));
        assert!(NotChosen.to_string().contains("-A"));
        let labelled = TargetArgs {
            selector: Some("a=b".to_owned()),
            ..TargetArgs::default()
        };
        let Ok(Targets::Found(scope)) = labelled.clone().chosen("here") else {
            panic!("{labelled:?}");
        };
        assert_eq!(scope.namespace.as_deref(), Some("here"));
        let all = TargetArgs {
            all_namespaces: true,
            ..labelled
        };
        let all = all.chosen("here").unwrap();
        assert_eq!(all.namespaces(), [None]);
        assert_eq!(
            all.empty_message(),
            "no Etcds with labels a=b in any namespace"
        );
    }

    #[test]
    fn selectors_require_confirmation_and_names_do_not() {
        let (request, keys) = ("Pause the upgrade", [key("a", "x"), key("b", "y")]);
        let named = Targets::Named(keys.to_vec());
        let found = Targets::Found(Scope {
            namespace: None,
            selector: None,
        });
        let of =
            |targets, keys: &[Key], yes, terminal| consent(request, targets, keys, yes, terminal);
        assert_eq!(of(&named, &keys, false, false), Ok(Consent::Given));
        assert_eq!(of(&found, &keys, true, false), Ok(Consent::Given));
        assert_eq!(of(&found, &[], false, false), Ok(Consent::Given));
        let question = "Pause the upgrade of 2 Etcds: a/x, b/y?".to_owned();
        let asked = of(&found, &keys, false, true);
        assert_eq!(asked, Ok(Consent::Ask(question)));
        let refused = of(&found, &keys, false, false).unwrap_err().to_string();
        assert!(refused.contains("a/x, b/y? No terminal"), "{refused}");
        let many: Vec<_> = (0..12).map(|at| key("n", &format!("e{at}"))).collect();
        let Ok(Consent::Ask(question)) = of(&found, &many, false, true) else {
            panic!("not asked");
        };
        assert!(question.ends_with("n/e9, and 2 more?"), "{question}");
    }

    #[test]
    fn only_y_and_yes_confirm() {
        let answers = ["y\n", "Yes", " y ", "n", "", "\n", "yep", "no"];
        let is = [true, true, true, false, false, false, false, false];
        assert_eq!(answers.map(is_yes), is);
    }
}
