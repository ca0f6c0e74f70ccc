//! Converts the output of the Helm chart to plain manifests.

/// Prefixes of the lines that apply only to a Helm release.
const HELM_LINES: [&str; 5] = [
    "# Source: ",
    "app.kubernetes.io/instance: ",
    "app.kubernetes.io/managed-by: Helm",
    "app.kubernetes.io/version: ",
    "helm.sh/chart: ",
];

/// Returns the lines of `helm template` that also apply to an installation without Helm.
pub fn manifest_lines(rendered: &str) -> Vec<&str> {
    let is_helm_line = |line: &str| {
        HELM_LINES
            .iter()
            .any(|it| line.trim_start().starts_with(it))
    };
    let lines = rendered.lines().filter(|it| !is_helm_line(it));
    lines.map(str::trim_end).collect()
}
