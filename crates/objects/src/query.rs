//! Selects objects by type, namespace and name, as `kubectl get` does.
//!
//! The names of custom resources are known only from the CRDs, which arrive in the same pass as the objects. So the
//! caller keeps the keys that the query [`needs`](Query::needs), lets it [`resolve`](Query::resolve) its types, and then
//! checks which keys it [`selects`](Query::selects).

use std::collections::BTreeSet;

use serde_json::Value;
use thiserror::Error;

use crate::key::{API_SERVICES, CRDS, ObjectKey};
use crate::schema;

const SHORT_NAMES: &str = "cj=cronjob cm=configmap crd=customresourcedefinition crds=customresourcedefinition \
    csr=certificatesigningrequest deploy=deployment ds=daemonset ep=endpoints ev=event hpa=horizontalpodautoscaler \
    ing=ingress ip=ipaddress limits=limitrange netpol=networkpolicy no=node ns=namespace pc=priorityclass \
    pdb=poddisruptionbudget po=pod psp=podsecuritypolicy pv=persistentvolume pvc=persistentvolumeclaim \
    quota=resourcequota rc=replicationcontroller rs=replicaset sa=serviceaccount sc=storageclass sts=statefulset \
    svc=service vac=volumeattributesclass";
/// CRDs can join this category too.
const CATEGORY_ALL: [&str; 10] = [
    "po", "rc", "svc", "ds", "deploy", "rs", "sts", "hpa", "cj", "job",
];

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum QueryError {
    #[error("expected TYPE[,TYPE...] [NAME...] or one TYPE/NAME after the backup store")]
    Arguments,
    #[error(
        "the backup has no resource type \"{0}\" at this revision; check the spelling, or select a revision at which its CRD existed"
    )]
    UnknownType(String),
}

/// The default selects every object.
#[derive(Clone, Debug, Default)]
pub struct Query {
    /// Empty for all types.
    types: Vec<TypeName>,
    /// `None` for all namespaces.
    namespace: Option<String>,
    /// Empty for all names.
    names: Vec<String>,
}

#[derive(Clone, Debug)]
struct TypeName {
    /// `NAME[[.VERSION].GROUP]`.
    text: String,
    /// The matching resources, as in [`ObjectKey`].
    resources: BTreeSet<String>,
}

impl Query {
    pub fn parse(arguments: &[&str], namespace: Option<&str>) -> Result<Self, QueryError> {
        let parts: Vec<_> = arguments.iter().flat_map(|it| it.split('/')).collect();
        if parts.len() > arguments.len().max(2) || parts.contains(&"") {
            return Err(QueryError::Arguments);
        }
        let types = parts.iter().take(1).flat_map(|it| it.split(','));
        Ok(Self {
            types: types.map(TypeName::parse).collect(),
            namespace: namespace.map(str::to_owned),
            names: parts.iter().skip(1).map(|&it| it.to_owned()).collect(),
        })
    }

    pub fn has_types(&self) -> bool {
        !self.types.is_empty()
    }

    pub fn names(&self) -> &[String] {
        &self.names
    }

    /// Returns the flag that selects the namespaces.
    pub fn scope(&self) -> String {
        match &self.namespace {
            Some(namespace) => format!("-n {namespace}"),
            None => "-A".to_owned(),
        }
    }

    /// Returns whether a type is not built in, or is a category that CRDs can join.
    pub fn has_custom_types(&self) -> bool {
        self.types
            .iter()
            .any(|wanted| wanted.text == "all" || wanted.resources.is_empty())
    }

    pub fn needs(&self, key: &ObjectKey<'_>) -> bool {
        let may_be_custom = key.is_crd() || key.resource.contains('/') && self.is_in_scope(key);
        self.selects(key) || may_be_custom && !self.types.is_empty()
    }

    /// Adds the custom resources. A built-in type takes precedence if it has objects, because it may not exist in the
    /// Kubernetes version of the backup. `crds` is consumed only if it is needed.
    pub fn resolve<'a>(
        &mut self,
        keys: impl Iterator<Item = ObjectKey<'a>>,
        crds: impl Iterator<Item = Value>,
    ) -> Result<(), QueryError> {
        let stored: BTreeSet<_> = keys.map(|it| it.resource).collect();
        let has_objects =
            |it: &TypeName| it.resources.iter().any(|it| stored.contains(it.as_str()));
        let mut open: Vec<_> = self
            .types
            .iter_mut()
            .filter(|it| it.text == "all" || !has_objects(it))
            .collect();
        if open.is_empty() {
            return Ok(());
        }
        for crd in crds {
            for wanted in &mut open {
                wanted.define(&crd);
            }
        }
        for wanted in &mut open {
            // The resources of an aggregated API server have no CRD.
            for resource in &stored {
                if wanted.is_plural_of(resource) {
                    wanted.resources.insert((*resource).to_owned());
                }
            }
        }

        match open.iter().find(|wanted| wanted.resources.is_empty()) {
            Some(unknown) => Err(QueryError::UnknownType(unknown.text.clone())),
            None => Ok(()),
        }
    }

    pub fn selects(&self, key: &ObjectKey<'_>) -> bool {
        let matches = |wanted: &TypeName| wanted.matches(key.resource);
        self.is_in_scope(key) && (self.types.is_empty() || self.types.iter().any(matches))
    }

    /// Without a type, a namespace comprises its content and its Namespace object.
    fn is_in_scope(&self, key: &ObjectKey<'_>) -> bool {
        let is_in_namespace = match (self.namespace.as_deref(), key.namespace) {
            (None, _) => true,
            (Some(wanted), Some(found)) => wanted == found,
            (Some(wanted), None) => {
                !self.types.is_empty() || (key.resource, key.name) == ("namespaces", wanted)
            }
        };
        is_in_namespace && (self.names.is_empty() || self.names.iter().any(|it| it == key.name))
    }
}

impl TypeName {
    fn parse(text: &str) -> Self {
        let mut parsed = Self {
            text: text.to_lowercase(),
            resources: BTreeSet::new(),
        };
        let stored_as_json = [CRDS, API_SERVICES].into_iter().filter_map(|it| {
            let (group, singular) = it.strip_suffix('s')?.split_once('/')?;
            Some((group, singular.to_owned(), it.to_owned()))
        });
        let kinds = schema::kinds().map(|(group, kind)| (group, kind.to_lowercase(), plural(kind)));
        for (group, singular, resource) in kinds.chain(stored_as_json) {
            if short_names(&singular)
                .chain([&*singular, &plural(&singular)])
                .any(|it| parsed.is(group, it) || text == "all" && CATEGORY_ALL.contains(&it))
            {
                parsed.resources.insert(resource);
            }
        }
        parsed
    }

    /// A type that is not resolved, for example because its CRD is gone, matches by its plural name.
    fn matches(&self, resource: &str) -> bool {
        if self.resources.is_empty() {
            return self.is_plural_of(resource);
        }
        self.resources.contains(resource) || self.text == resource
    }

    fn is_plural_of(&self, resource: &str) -> bool {
        let (group, plural) = resource.split_once('/').unwrap_or(("", resource));
        self.is(group, plural)
    }

    /// The version is ignored, because each object is stored in only one.
    fn is(&self, group: &str, name: &str) -> bool {
        let Some((wanted, qualifier)) = self.text.split_once('.') else {
            return self.text.eq_ignore_ascii_case(name);
        };
        let versioned = qualifier
            .split_once('.')
            .filter(|(version, _)| matches!(version.as_bytes(), [b'v', b'1'..=b'9', ..]));
        wanted.eq_ignore_ascii_case(name)
            && (qualifier == group || versioned.is_some_and(|it| it.1 == group))
    }

    fn define(&mut self, crd: &Value) {
        let names = &crd["spec"]["names"];
        let lists = ["shortNames", "categories"]
            .iter()
            .filter_map(|it| names[it].as_array());
        let all = lists
            .flatten()
            .chain(["plural", "singular", "kind"].map(|it| &names[it]));
        let [group, plural] =
            [&crd["spec"]["group"], &names["plural"]].map(|it| it.as_str().unwrap_or_default());
        if all.filter_map(Value::as_str).any(|it| self.is(group, it)) {
            self.resources.insert(format!("{group}/{plural}"));
        }
    }
}

/// Returns whether a type on the command line, such as `deploy` or `deployments.apps`, names a kind. The short names and
/// irregular plurals of custom resources are not recognized, because only their CRDs have them.
pub fn is_type_name_of(text: &str, group: &str, kind: &str) -> bool {
    let wanted = TypeName::parse(text);
    let singular = kind.to_lowercase();

    short_names(&singular)
        .chain([&*singular, &plural(kind)])
        .any(|name| wanted.is(group, name))
}

fn short_names(singular: &str) -> impl Iterator<Item = &str> {
    let pairs = SHORT_NAMES.split(' ');
    pairs.filter_map(move |pair| pair.strip_suffix(singular)?.strip_suffix('='))
}

fn plural(kind: &str) -> String {
    let singular = kind.to_lowercase();
    match singular.strip_suffix('y') {
        Some(stem) => format!("{stem}ies"),
        None if singular.ends_with("ss") => singular + "es",
        None if singular.ends_with('s') => singular,
        None => singular + "s",
    }
}
