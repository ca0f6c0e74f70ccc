//! Pushes the images and their multi-architecture indexes with crane, and writes their SBOMs with syft.

use std::collections::BTreeMap;
use std::path::Path;

use xtask::command::{output, succeed};
use xtask::image;

use super::{Build, Release, Result, files};

/// The file that lists the images by digest.
pub(super) const LIST: &str = "images.txt";

/// The digest of the index for each etcd version.
pub(super) type Digests = BTreeMap<String, String>;

/// Pushes all images, and lists them in [`LIST`] for mirroring and signing.
pub(super) fn push(
    release: &Release<'_>,
    builds: &[Build],
    etcd_versions: &[String],
) -> Result<Digests> {
    let mut digests = Digests::new();
    let mut references = Vec::new();
    for etcd in etcd_versions {
        let name = image::name_in(&release.repository.to_string(), etcd) + &release.tag_suffix();
        let mut index = release.tool("crane");
        // crane pushes an archive with Docker's media types, and the index must match them.
        index.args(["index", "append", "--docker-empty-base", "--tag", &name]);
        for build in builds.iter().filter(|it| it.has_images()) {
            let archive = build.image(etcd);
            let name = format!("{name}-{}", build.platform.architecture);
            let pushed = output(release.tool("crane").arg("push").arg(&archive).arg(&name))
                .map_err(|why| {
                    format!("{why}; check --registry, and log in with `docker login`")
                })?;
            index.args(["--manifest", pushed.trim()]);
            write_sbom(release, &archive, pushed.trim())?;
        }
        let pushed = output(&mut index)?;
        let (_, digest) = pushed
            .trim()
            .split_once('@')
            .ok_or_else(|| format!("crane printed no digest for {name}; retry the release"))?;
        references.push(format!("{name}@{digest}\n"));
        digests.insert(etcd.clone(), digest.to_owned());
    }
    files::write(&release.output.join(LIST), &references.concat())?;
    Ok(digests)
}

fn write_sbom(release: &Release<'_>, archive: &Path, reference: &str) -> Result<()> {
    let sbom = release
        .output
        .join(files::name(archive))
        .with_extension("cdx.json");
    let mut syft = release.tool("syft");
    syft.env("SYFT_CHECK_FOR_APP_UPDATE", "false");
    syft.args(["scan", "--from=docker-archive"]).arg(archive);
    syft.args([
        "--source-name",
        reference,
        "--source-version",
        release.version,
    ]);
    Ok(succeed(syft.arg(format!(
        "--output=cyclonedx-json={}",
        sbom.display()
    )))?)
}
