//! The kubeconfig and audit policy of a test cluster.

use std::io;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde_json::json;

use super::layout::Layout;

/// Logs the metadata of each completed request, without the body.
pub(crate) const AUDIT_POLICY: &str = "\
apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived]
rules:
- level: Metadata
";

/// Returns a kubeconfig with the user's certificate and key embedded. The text is JSON, which is valid YAML.
pub(crate) fn kubeconfig(layout: &Layout, server: &str, user: &str) -> io::Result<String> {
    let embedded = |path: &Path| std::fs::read(path).map(|bytes| BASE64.encode(bytes));
    let config = json!({
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{
            "name": "druid",
            "cluster": {
                "server": server,
                "certificate-authority-data": embedded(&layout.ca())?,
            },
        }],
        "users": [{
            "name": user,
            "user": {
                "client-certificate-data": embedded(&layout.certificate(user))?,
                "client-key-data": embedded(&layout.key(user))?,
            },
        }],
        "contexts": [{
            "name": "druid",
            "context": { "cluster": "druid", "user": user, "namespace": "default" },
        }],
        "current-context": "druid",
    });
    Ok(format!("{config:#}\n"))
}
