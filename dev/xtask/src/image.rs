//! Builds the container image without a container engine. An image contains druid, one etcd version, their shared
//! libraries and a few system files.
//!
//! This module defines the content, `archive` writes the OCI format, and `etcd` obtains the etcd binary.

mod archive;
mod etcd;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::json;
use thiserror::Error;

pub use archive::architecture;
use archive::{Content, Entry, Image, Layer};
pub use etcd::{EtcdError, OPERATOR_RELEASE, RELEASES, development_etcd, of_archives};

/// The UID and GID that containers run as.
const USER: u32 = 65532;
const HOME: &str = "home/nonroot";

/// Locations of the CA bundle in common distributions.
const CA_BUNDLES: [&str; 3] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/cert.pem",
];

#[derive(Debug, Error)]
pub enum ImageError {
    #[error(transparent)]
    Etcd(#[from] EtcdError),
    #[error("cannot list the shared libraries of {}: {why}", program.display())]
    Libraries {
        program: PathBuf,
        /// The output of `ldd`.
        why: String,
    },
    #[error("no CA bundle found on this machine; install ca-certificates")]
    Authorities,
    #[error("cannot create {}: {source}; check disk space and permissions", path.display())]
    File { path: PathBuf, source: io::Error },
}

/// The name of locally built images, without the tag. No registry serves this name.
pub const REPOSITORY: &str = "druid.local/druid";

/// Returns the image name for an etcd version, such as `druid.local/druid:etcd-3.5.27`.
pub fn name(release: &str) -> String {
    name_in(REPOSITORY, release)
}

pub fn name_in(repository: &str, release: &str) -> String {
    format!("{repository}:{}", tag(release))
}

/// Returns the image tag for an etcd version, such as `etcd-3.5.27`.
pub fn tag(release: &str) -> String {
    format!("etcd-{release}")
}

/// Returns the path that `cargo xtask image` writes to and `cargo xtask deploy` loads from.
pub fn default_archive() -> PathBuf {
    crate::root().join("target/image/druid.tar")
}

/// Writes an archive with one test image per etcd version, using the binaries of [`crate::etcd`].
pub fn druid(program: &Path, releases: &[&str], archive: &Path) -> Result<(), ImageError> {
    let etcds = releases.iter().map(|it| Ok((*it, development_etcd(it)?)));
    let etcds = etcds.collect::<Result<Vec<_>, EtcdError>>()?;
    let mut config = config();
    if let Some(variables) = config["Env"].as_array_mut() {
        variables.extend(crate::go_environment().map(|(name, it)| json!(format!("{name}={it}"))));
    }
    write_images(&base(program)?, &etcds, &config, archive)
}

/// Writes an archive with one image per etcd binary. The images share their base layer.
pub fn druid_with(
    program: &Path,
    etcds: &[(&str, PathBuf)],
    archive: &Path,
) -> Result<(), ImageError> {
    write_images(&base(program)?, etcds, &config(), archive)
}

/// Writes an archive with one image of a release: it has a version label, and the license files.
pub fn released(
    program: &Path,
    etcd: (&str, PathBuf),
    version: &str,
    licenses: &[PathBuf],
    archive: &Path,
) -> Result<(), ImageError> {
    let mut base = base(program)?;
    base.push(directory("licenses"));
    base.extend(licenses.iter().map(|path| {
        let name = path.file_name().unwrap_or_default().display();
        Entry {
            mode: 0o644,
            ..program_at(&format!("licenses/{name}"), path)
        }
    }));
    let mut config = config();
    config["Labels"] = json!({ "org.opencontainers.image.version": version });
    write_images(&base, &[etcd], &config, archive)
}

fn write_images(
    base: &Layer,
    etcds: &[(&str, PathBuf)],
    config: &serde_json::Value,
    archive: &Path,
) -> Result<(), ImageError> {
    let layers = etcds.iter().map(|(_, etcd)| etcd_layer(etcd));
    let layers = layers.collect::<Result<Vec<_>, _>>()?;
    let images: Vec<_> = etcds
        .iter()
        .zip(&layers)
        .map(|((release, _), etcd)| Image {
            name: name(release),
            layers: vec![base, etcd],
            config: config.clone(),
        })
        .collect();
    write(&images, archive)
}

/// Returns the OCI runtime configuration. A container's arguments start with the druid subcommand.
fn config() -> serde_json::Value {
    json!({
        "User": format!("{USER}:{USER}"),
        "Env": ["PATH=/usr/local/bin".to_owned(), format!("HOME=/{HOME}")],
        "Entrypoint": ["druid"],
        "WorkingDir": format!("/{HOME}"),
    })
}

/// Writes the root file system of one image to a directory.
pub fn druid_files(program: &Path, etcd: &Path, directory: &Path) -> Result<(), ImageError> {
    archive::unpack(&[&base(program)?, &etcd_layer(etcd)?], directory).map_err(file(directory))
}

/// Writes an archive with an image that has only `program`, which must be statically linked, as its entrypoint `command`.
pub fn single_program(
    program: &Path,
    command: &str,
    name: &str,
    archive: &Path,
) -> Result<(), ImageError> {
    let layer = vec![program_at(command, program)];
    let image = Image {
        name: name.to_owned(),
        layers: vec![&layer],
        config: json!({ "Entrypoint": [command], "Env": ["PATH=/"], "User": "65535:65535" }),
    };
    write(&[image], archive)
}

fn write(images: &[Image<'_>], path: &Path) -> Result<(), ImageError> {
    if let Some(directory) = path.parent() {
        std::fs::create_dir_all(directory).map_err(file(directory))?;
    }
    archive::write(images, path).map_err(file(path))
}

fn file(path: &Path) -> impl FnOnce(io::Error) -> ImageError + use<> {
    let path = path.to_owned();
    move |source| ImageError::File { path, source }
}

fn directory(path: &str) -> Entry {
    Entry {
        path: path.to_owned(),
        mode: 0o755,
        owner: 0,
        content: Content::Directory,
    }
}

fn text(path: &str, text: String) -> Entry {
    Entry {
        path: path.to_owned(),
        mode: 0o644,
        owner: 0,
        content: Content::Text(text),
    }
}

fn program_at(path: &str, program: &Path) -> Entry {
    Entry {
        path: path.to_owned(),
        mode: 0o755,
        owner: 0,
        content: Content::File(program.to_owned()),
    }
}

fn etcd_layer(etcd: &Path) -> Result<Layer, ImageError> {
    let mut layer = libraries(etcd)?;
    layer.push(program_at("usr/local/bin/etcd", etcd));
    Ok(layer)
}

fn base(druid: &Path) -> Result<Layer, ImageError> {
    let authorities = CA_BUNDLES
        .iter()
        .map(Path::new)
        .find(|path| path.is_file())
        .ok_or(ImageError::Authorities)?;
    let mut layer: Layer = ["etc", "etc/ssl", "etc/ssl/certs", "home"]
        .iter()
        .chain(&["usr", "usr/local", "usr/local/bin"])
        .map(|path| directory(path))
        .collect();
    layer.push(Entry {
        owner: USER,
        ..directory(HOME)
    });
    layer.push(Entry {
        mode: 0o1777,
        ..directory("tmp")
    });
    let passwd = |id, name, home| format!("{name}:x:{id}:{id}:{name}:{home}:/sbin/nologin\n");
    layer.push(text(
        "etc/passwd",
        passwd(0, "root", "/root") + &passwd(USER, "nonroot", &format!("/{HOME}")),
    ));
    layer.push(text("etc/group", format!("root:x:0:\nnonroot:x:{USER}:\n")));
    layer.push(text("etc/nsswitch.conf", "hosts: files dns\n".to_owned()));
    layer.push(Entry {
        mode: 0o644,
        ..program_at("etc/ssl/certs/ca-certificates.crt", authorities)
    });
    layer.extend(libraries(druid)?);
    layer.push(program_at("usr/local/bin/druid", druid));
    // The init container of a member with a Local store runs `chown`.
    layer.push(Entry {
        path: "usr/local/bin/chown".to_owned(),
        mode: 0o777,
        owner: 0,
        content: Content::Link("druid"),
    });
    Ok(layer)
}

/// Returns the shared libraries of a binary, with their parent directories.
fn libraries(program: &Path) -> Result<Layer, ImageError> {
    let failed = |why: String| ImageError::Libraries {
        program: program.to_owned(),
        why,
    };
    let output = Command::new("ldd")
        .arg(program)
        // cargo sets this variable for its child processes.
        .env_remove("LD_LIBRARY_PATH")
        .env("LC_ALL", "C")
        .stdin(Stdio::null())
        .output()
        .map_err(|error| failed(format!("ldd: {error}")))?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned()
        + &String::from_utf8_lossy(&output.stderr);
    if text.contains("not a dynamic executable") {
        return Ok(Vec::new());
    }
    let needed = parse_ldd(&text).map_err(failed)?;

    let mut layer = Layer::new();
    let mut directories = BTreeSet::new();
    for (destination, source) in &place_libraries(needed) {
        let name = destination.strip_prefix("/").unwrap_or(destination);
        let mut above: Vec<_> = name.ancestors().skip(1).collect();
        above.pop();
        for each in above.into_iter().rev() {
            if directories.insert(each.to_owned()) {
                layer.push(directory(&each.to_string_lossy()));
            }
        }
        layer.push(program_at(&name.to_string_lossy(), source));
    }
    Ok(layer)
}

/// The files on this machine, by the name under which a binary requests them. The name of the loader is a path.
type NeededLibraries = BTreeMap<String, PathBuf>;

/// Returns the files on this machine by their paths in the image.
///
/// An image has no `ld.so.cache`, so the loader searches only its built-in directories. The directory of libc is one of
/// them, but that of a separately installed compiler's `libgcc_s` is not.
fn place_libraries(mut needed: NeededLibraries) -> BTreeMap<PathBuf, PathBuf> {
    let libc_directory = needed.get("libc.so.6").and_then(|path| path.parent());
    let directory = libc_directory.unwrap_or(Path::new("/lib")).to_owned();

    // Older versions of glibc load these libraries at runtime for name resolution.
    for name in ["libnss_dns.so.2", "libnss_files.so.2", "libresolv.so.2"] {
        let path = directory.join(name);
        if path.exists() {
            needed.entry(name.to_owned()).or_insert(path);
        }
    }

    // `join` keeps the absolute path of the loader.
    let place = |(name, source)| (directory.join(name), source);
    needed.into_iter().map(place).collect()
}

/// Parses the output of `ldd`: `NAME => PATH (ADDRESS)`, or `PATH (ADDRESS)` for the loader.
fn parse_ldd(text: &str) -> Result<NeededLibraries, String> {
    let mut needed = NeededLibraries::new();
    for line in text.lines().map(str::trim) {
        let entry = line.split(" (").next().unwrap_or(line);
        let (name, path) = entry.split_once(" => ").unwrap_or((entry, entry));
        if path.starts_with('/') {
            needed.insert(name.to_owned(), PathBuf::from(path));
        } else if path.contains("not found") {
            return Err(line.to_owned());
        }
    }
    if needed.is_empty() {
        return Err(text.trim().to_owned());
    }
    Ok(needed)
}

#[cfg(test)]
mod tests;
