//! Signs the release with a key, and verifies it as releasing.md describes. Keyless signing needs Sigstore's services.

use std::fs;
use std::path::Path;

use test_support::docs::{example, run_in};

use crate::registry::{Registry, VERSION, tools};

/// Runs commands in `directory`, without the developer's credentials and without access to Sigstore.
fn run(directory: &Path, commands: &str, code: i32) -> String {
    let environment = format!(
        "export XDG_RUNTIME_DIR=$PWD DOCKER_CONFIG=$PWD TUF_ROOT=$PWD/tuf PATH={}:$PATH \
         HTTPS_PROXY=http://127.0.0.1:1 NO_PROXY= no_proxy= COSIGN_PASSWORD=test",
        tools().display()
    );
    let script = format!("exec 2>&1\n{environment}\n{commands}");
    run_in(directory, &script, code)
}

#[test]
#[ignore = "slow: cosign signs and verifies the digests of a release in a real registry"]
fn only_the_published_images_and_chart_are_signed() {
    let registry = Registry::shared();
    let repository = registry.repository();
    let directory = tempfile::tempdir().unwrap();
    let (here, dist) = (directory.path(), directory.path().join("target/dist"));
    let package = format!("druid-{VERSION}.tgz");
    let restore = |name: &str| fs::copy(registry.downloads().join(name), dist.join(name)).unwrap();
    fs::create_dir_all(&dist).unwrap();

    let ours = ("registry.example/druid", repository.as_str());
    let xtask = ("cargo xtask release", "xtask release --test");
    let sign = example("releasing.md", "--sign", &[ours, xtask]);
    let verify_images = example("releasing.md", "images.txt", &[]);
    let verify_chart = example(
        "releasing.md",
        "charts/druid",
        &[ours, ("VERSION", VERSION)],
    );
    run(here, &example("releasing.md", "generate-key-pair", &[]), 0);

    restore(&package);
    fs::write(dist.join("images.txt"), format!("{repository}:latest\n")).unwrap();
    let why = run(here, &sign, 1);
    assert!(why.contains("with a digest"), "{why}");

    restore("images.txt");
    fs::write(dist.join(&package), "another chart").unwrap();
    let why = run(here, &sign, 1);
    assert!(why.contains("nothing was signed"), "{why}");
    for verify in [&verify_images, &verify_chart] {
        let why = run(here, &format!("! {verify}"), 0);
        assert!(why.contains("no signatures found"), "{why}");
    }

    restore(&package);
    run(here, &sign, 0);
    run(here, &verify_images, 0);
    run(here, &verify_chart, 0);
    let part = format!("{repository}:etcd-3.5.27-druid-{VERSION}-amd64");
    let verify = "cosign verify --key cosign.pub --insecure-ignore-tlog";
    run(here, &format!("{verify} {part}"), 0);
}
