//! Runs the image build, push, SBOM and signing commands of images.md against a local registry.
//!
//! The first two stages of the `Containerfile` need internet access and a release build, so the test assembles their
//! files from the binary under test.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use testbed::debian::{self, NoProgram};
use testbed::image;
use testbed::packages::{Package, Packages};

use test_support::docs::{example, repository, run_in};

const TOOLS: Packages = Packages {
    name: "signing",
    packages: &[
        Package {
            file: "cosign-3.0.4-ha1ccbab_0.conda",
            sha256: "047e710de2ebe65c847d811f9f9d8cc39fec1ecca160ef2d38522bd5e825793b",
            megabytes: 26,
            programs: &["cosign"],
        },
        Package {
            file: "crane-0.21.6-hfc2019e_0.conda",
            sha256: "9ea6c7b64f5599813539a0c28f8a1359efe8fc05ac32fdc30793e0d5927d6ae9",
            megabytes: 5,
            programs: &["crane"],
        },
        Package {
            file: "syft-1.44.0-hfc2019e_0.conda",
            sha256: "52dd0df33a38f6c4d226431bba6da36e6af9a7ed85d1f30c6909bb307bca5f90",
            megabytes: 49,
            programs: &["syft"],
        },
    ],
    otherwise: "skip this test with `--skip images::`",
};

/// The shell expression with which the guide reads the etcd versions of the chart.
const LISTED_VERSIONS: &str = "$(grep -o '^3[0-9.]*' charts/druid/files/etcd-versions.txt)";

/// An in-memory image registry.
struct Registry {
    process: Child,
    address: String,
}

impl Registry {
    fn start(tools: &Path) -> Self {
        let mut process = Command::new(tools.join("crane"))
            .args(["registry", "serve", "--address=127.0.0.1:0"])
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let mut log = BufReader::new(process.stderr.take().unwrap()).lines();
        let first = log.next().unwrap().unwrap();
        std::thread::spawn(|| log.for_each(drop));
        let (_, port) = first.split_once("serving on port ").unwrap();
        let address = format!("127.0.0.1:{port}");
        Self { process, address }
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Returns the directory of cosign, crane and syft, or skips the test if podman cannot build here.
fn tools() -> Option<PathBuf> {
    if !rustix::process::geteuid().is_root() {
        test_support::skip("setting the file owners in an image requires root");
        return None;
    }
    for program in ["podman", "jq"] {
        match debian::need(&format!("command -v {program}"), program) {
            Ok(()) => {}
            Err(why @ NoProgram::NoPackages { .. }) => {
                test_support::skip(why);
                return None;
            }
            Err(why) => panic!("{why}"),
        }
    }
    Some(TOOLS.directory().unwrap())
}

/// Returns a shell command that confines the tools to `directory` and to this machine.
fn environment(directory: &Path, tools: &Path) -> String {
    let here = directory.display();
    let storage =
        format!("[storage]\ndriver='vfs'\ngraphroot='{here}/images'\nrunroot='{here}/run'");
    let engine =
        format!("[engine]\ntmp_dir='{here}/run'\nevents_logger='none'\ncgroup_manager='cgroupfs'");
    let registries = "[[registry]]\nlocation='127.0.0.1'\ninsecure=true";
    for (name, text) in [
        ("storage", &*storage),
        ("engine", &engine),
        ("registries", registries),
    ] {
        fs::write(directory.join(name), text).unwrap();
    }
    format!(
        "export HOME={here} TMPDIR={here} PATH={}:$PATH HTTPS_PROXY=http://127.0.0.1:1 NO_PROXY= no_proxy= \
         CONTAINERS_STORAGE_CONF={here}/storage CONTAINERS_CONF={here}/engine \
         CONTAINERS_REGISTRIES_CONF={here}/registries BUILDAH_LAYERS=false \
         COSIGN_PASSWORD=test SYFT_CHECK_FOR_APP_UPDATE=false",
        tools.display()
    )
}

#[test]
#[ignore = "slow: podman and cosign run the documented commands against a real registry"]
fn image_examples_build_push_and_sign() {
    let Some(tools) = tools() else { return };
    let directory = tempfile::tempdir().unwrap();
    let (here, registry) = (directory.path(), Registry::start(&tools));
    fs::create_dir(here.join("checkout")).unwrap();
    let containerfile = repository().join("Containerfile");
    fs::copy(containerfile, here.join("checkout/Containerfile")).unwrap();
    for release in image::RELEASES {
        let (druid, etcd) = (
            env!("CARGO_BIN_EXE_druid"),
            image::development_etcd(release).unwrap(),
        );
        image::druid_files(Path::new(druid), &etcd, &here.join(release).join("image")).unwrap();
    }
    let ours = ("registry.example", registry.address.as_str());
    let assembled = (" build ", " build --build-context build=../$etcd ");
    let two_versions = (LISTED_VERSIONS, "3.4.34 3.5.27");
    let commands = [
        environment(here, &tools),
        example("guides/images.md", "for etcd", &[two_versions]),
        example("guides/images.md", "ETCD=$etcd", &[ours, assembled]),
        example(
            "guides/images.md",
            "push registry.example/druid:etcd-$etcd",
            &[ours],
        ),
        example("guides/images.md", "done", &[]),
        example("guides/images.md", "generate-key-pair", &[]),
        example("guides/images.md", "--digestfile", &[ours]),
        example("guides/images.md", "IMAGE=", &[ours]),
        example("guides/images.md", "syft", &[]),
        example("guides/images.md", "cosign sign", &[]),
        example("guides/images.md", "cosign attest", &[]),
        example("guides/images.md", "cosign verify --", &[ours]),
        example("guides/images.md", "verify-attestation", &[ours]),
    ];
    let signed = run_in(&here.join("checkout"), &commands.join("\n"), 0);
    assert!(
        signed.contains("go.etcd.io/etcd/server/v3"),
        "{signed:.2000}"
    );

    let unsigned = commands[11].replace("3.5.27", "3.4.34");
    let refused = format!("{}\n(! {unsigned}) 2>&1", commands[0]);
    let why = run_in(&here.join("checkout"), &refused, 0);
    assert!(why.contains("no signatures found"), "{why}");

    add_a_patch_version(here, &commands[0], &registry);
}

/// Publishes the binary of 3.4.34 as the official archive of the guide's version, so that it differs from the binary
/// in the base image. Returns the URL of that release.
fn publish_etcd(here: &Path) -> String {
    let publish = "mkdir -p site/etcd-v3.5.38-linux-amd64
        cp 3.4.34/image/usr/local/bin/etcd site/etcd-v3.5.38-linux-amd64
        cd site
        tar -czf etcd-v3.5.38-linux-amd64.tar.gz etcd-v3.5.38-linux-amd64
        sha256sum *.tar.gz >SHA256SUMS";
    run_in(here, publish, 0);
    format!("file://{}/site", here.display())
}

/// Follows "Adding an etcd version" outside the checkout, and checks the binaries in the pushed image.
fn add_a_patch_version(here: &Path, environment: &str, registry: &Registry) {
    let (site, address) = (publish_etcd(here), registry.address.as_str());
    let ours = ("registry.example", address);
    let official = "https://github.com/etcd-io/etcd/releases/download/v3.5.38";
    let operator_image = format!("echo {address}/druid:etcd-3.5.27");
    let query = "kubectl -n druid-system get deployment druid -o 'jsonpath={..image}'";

    let commands = [
        environment.to_owned(),
        example("guides/images.md", "ARCHIVE=", &[]),
        example("guides/images.md", "curl", &[(official, &site)]),
        example("guides/images.md", "sha256sum", &[]),
        example("guides/images.md", "BASE=", &[(query, &operator_image)]),
        example("guides/images.md", "printf", &[]),
        example("guides/images.md", "build --file", &[ours]),
        example(
            "guides/images.md",
            "push registry.example/druid:etcd-3.5.38",
            &[ours],
        ),
        format!("crane export {address}/druid:etcd-3.5.38 - | tar -x usr/local/bin"),
        "cmp usr/local/bin/druid ../3.5.27/image/usr/local/bin/druid".to_owned(),
        "usr/local/bin/etcd --version".to_owned(),
    ];
    let directory = here.join("patch");
    fs::create_dir(&directory).unwrap();
    let output = run_in(&directory, &commands.join("\n"), 0);
    assert!(output.contains("etcd Version: 3.4.34"), "{output}");
}
