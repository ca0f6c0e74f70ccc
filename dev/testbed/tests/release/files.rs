//! Checks the published files, without a cluster.

use serde_json::Value;
use testbed::image::ALL_RELEASES;

use crate::registry::{Registry, VERSION};

#[test]
#[ignore = "slow: publishes a release"]
fn release_is_complete_and_cannot_be_overwritten() {
    let registry = Registry::shared();
    let read = |name: &str| std::fs::read_to_string(registry.downloads().join(name)).unwrap();
    let build = format!("druid-{VERSION}-linux-amd64");

    let (images, manifest) = (read("images.txt"), read("install.yaml"));
    for etcd in ALL_RELEASES {
        let tag = format!(":etcd-{etcd}-druid-{VERSION}@sha256:");
        let image = images.lines().find(|it| it.contains(&tag)).unwrap();
        assert!(manifest.contains(image), "{image}");
        let sbom = read(&format!("{build}-etcd-{etcd}.cdx.json"));
        assert!(sbom.contains("go.etcd.io/bbolt"), "{etcd}");
    }

    let krew: Value = serde_saphyr::from_str(&read("druid.yaml")).unwrap();
    let sha256 = krew["spec"]["platforms"][0]["sha256"].as_str().unwrap();
    assert!(read("SHA256SUMS").contains(&format!("{sha256}  {build}.tar.gz\n")));

    let licenses = read(&format!("{build}-licenses.txt"));
    assert!(licenses.contains("Tokio Contributors") && !licenses.contains("\nproptest v"));

    for (output, expected) in [("dist", "is not empty"), ("again", "is already published")] {
        let refused = registry.publish(output).output().unwrap();
        let why = String::from_utf8_lossy(&refused.stderr);
        assert!(!refused.status.success() && why.contains(expected), "{why}");
    }
}
