//! Checks the published files, without a cluster.

use std::process::Command;

use serde_json::Value;
use test_support::docs::{arguments, example};
use testbed::etcd::DEVELOPMENT_RELEASES;

use crate::registry::{Registry, VERSION};

#[test]
#[ignore = "slow: only a published release has the archives, SBOMs and registry digests to compare"]
fn release_is_complete_and_cannot_be_overwritten() {
    let registry = Registry::shared();
    let read = |name: &str| std::fs::read_to_string(registry.downloads().join(name)).unwrap();
    let build = format!("druid-{VERSION}-linux-amd64");

    let (images, manifest) = (read("images.txt"), read("install.yaml"));
    for etcd in DEVELOPMENT_RELEASES {
        let tag = format!(":etcd-{etcd}-druid-{VERSION}@sha256:");
        let image = images.lines().find(|it| it.contains(&tag)).unwrap();
        assert!(manifest.contains(image), "{image}");
        let sbom = read(&format!("{build}-etcd-{etcd}.cdx.json"));
        assert!(sbom.contains("go.etcd.io/bbolt"), "{etcd}");
    }

    let krew: Value = serde_saphyr::from_str(&read("druid.yaml")).unwrap();
    let platforms = krew["spec"]["platforms"].as_array().unwrap();
    assert_eq!(platforms.len(), 3);
    for platform in platforms {
        let labels = &platform["selector"]["matchLabels"];
        let [os, arch] = ["os", "arch"].map(|it| labels[it].as_str().unwrap());
        let archive = format!("druid-{VERSION}-{os}-{arch}.tar.gz");
        assert_eq!(platform["uri"], format!("./{archive}"));
        let sha256 = platform["sha256"].as_str().unwrap();
        assert!(read("SHA256SUMS").contains(&format!("{sha256}  {archive}\n")));
    }

    let licenses = read(&format!("{build}-licenses.txt"));
    assert!(licenses.contains("Tokio Contributors") && !licenses.contains("\nproptest v"));

    for (output, expected) in [("dist", "is not empty"), ("again", "is already published")] {
        let refused = registry.publish(output).output().unwrap();
        let why = String::from_utf8_lossy(&refused.stderr);
        assert!(!refused.status.success() && why.contains(expected), "{why}");
    }
}

#[test]
#[ignore = "slow: only the release archive shows that its binaries rehearse without an installed etcd"]
fn extracted_druid_rehearses_where_there_is_no_etcd() {
    let registry = Registry::shared();
    let directory = tempfile::tempdir().unwrap();
    let bin = directory.path();

    let build = format!("{VERSION}-linux-amd64");
    let placeholders = [
        ("VERSION-OS-ARCH", build.as_str()),
        ("/usr/local/bin", bin.to_str().unwrap()),
    ];
    let extract = example("guides/plugin.md", "tar -xzf", &placeholders);
    let extracted = Command::new("tar")
        .args(arguments(&extract))
        .current_dir(registry.downloads())
        .status()
        .unwrap();
    assert!(extracted.success(), "{extract}");

    let rehearsal = Command::new(bin.join("druid"))
        .args(["rehearse", "--members=1", "--keys=200"])
        .arg("--stop-after=upgrade")
        .env("PATH", bin)
        .current_dir(bin)
        .output()
        .unwrap();
    assert!(rehearsal.status.success(), "{rehearsal:?}");
}
