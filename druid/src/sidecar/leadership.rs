//! Whether the member beside this sidecar leads.

/// What is known of it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Leadership {
    /// It does not answer, or knows no leader.
    #[default]
    Unknown,
    /// Another leads.
    Follows,
    /// It leads.
    Leads,
}
