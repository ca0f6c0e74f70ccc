//! One object of the input, and its identity.

use std::fmt;

use druid_objects::{Ownership, is_type_name_of};
use serde::Serialize;
use serde_json::Value;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Manifest {
    pub(crate) id: ObjectId,
    pub(crate) api_version: String,
    /// The object without its ownership. Its metadata is a map.
    pub(crate) object: Value,
    pub(crate) ownership: Ownership,
    /// Whether `--overwrite` names the object.
    pub(crate) may_overwrite: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(crate) struct GroupKind {
    /// Empty for the core group.
    pub(crate) group: String,
    pub(crate) kind: String,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(crate) struct ObjectId {
    #[serde(flatten)]
    pub(crate) group_kind: GroupKind,
    pub(crate) namespace: Option<String>,
    pub(crate) name: String,
}

impl GroupKind {
    pub(crate) fn from_crd(crd: &Value) -> Self {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        Self {
            group: text(&crd["spec"]["group"]),
            kind: text(&crd["spec"]["names"]["kind"]),
        }
    }
}

impl ObjectId {
    pub(crate) fn new(api_version: &str, kind: &str, namespace: Option<&str>, name: &str) -> Self {
        let (group, _) = api_version.split_once('/').unwrap_or_default();
        Self {
            group_kind: GroupKind {
                group: group.to_owned(),
                kind: kind.to_owned(),
            },
            namespace: namespace.map(str::to_owned),
            name: name.to_owned(),
        }
    }

    pub(crate) fn crd(name: &str) -> Self {
        Self::new(
            "apiextensions.k8s.io/v1",
            "CustomResourceDefinition",
            None,
            name,
        )
    }

    pub(crate) fn default_account(namespace: Option<&str>) -> Self {
        Self::new("v1", "ServiceAccount", namespace, "default")
    }

    /// Returns the target of one of this object's owner references. A reference does not show whether the owner is
    /// cluster-scoped, so the result always has this object's namespace.
    pub(crate) fn owner(&self, reference: &Value) -> Self {
        let field = |name: &str| reference[name].as_str().unwrap_or_default();
        Self::new(
            field("apiVersion"),
            field("kind"),
            self.namespace.as_deref(),
            field("name"),
        )
    }

    pub(crate) fn is_core(&self, kind: &str) -> bool {
        self.group_kind.group.is_empty() && self.group_kind.kind == kind
    }

    pub(crate) fn is_crd(&self) -> bool {
        *self == Self::crd(&self.name)
    }

    /// Returns whether `TYPE/NAME`, as kubectl accepts it, names this object.
    pub(crate) fn is_named(&self, type_and_name: &str) -> bool {
        let Some((type_name, name)) = type_and_name.split_once('/') else {
            return false;
        };
        let GroupKind { group, kind } = &self.group_kind;
        name.eq_ignore_ascii_case(&self.name) && is_type_name_of(type_name, group, kind)
    }

    /// Returns `KIND/NAME`, as `--overwrite` takes it.
    pub(crate) fn kind_and_name(&self) -> String {
        format!("{}/{}", self.group_kind.kind.to_lowercase(), self.name)
    }
}

impl fmt::Display for ObjectId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.kind_and_name())?;
        match &self.namespace {
            Some(namespace) => write!(f, " (-n {namespace})"),
            None => Ok(()),
        }
    }
}

/// Returns the items of a list that may be missing.
pub(crate) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}
