//! Tests the content of images and that their binaries run.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read as _;
use std::os::unix::fs::MetadataExt as _;

use serde_json::Value;
use sha2::{Digest as _, Sha256};

use super::*;

/// A dynamically linked binary that stands in for druid.
const PROGRAM: &str = "/bin/ls";

#[test]
fn libraries_are_parsed_from_ldd_output() {
    let text =
        "\tlinux-vdso.so.1 (0x1)\n\tlibc.so.6 => /lib/x/libc.so.6 (0x2)\n\t/lib64/ld.so (0x3)\n";
    let expected = [
        ("libc.so.6", "/lib/x/libc.so.6"),
        ("/lib64/ld.so", "/lib64/ld.so"),
    ];
    let expected = expected.map(|(name, path)| (name.to_owned(), PathBuf::from(path)));
    assert_eq!(parse_ldd(text).unwrap(), BTreeMap::from(expected));
    let missing = "\tliba.so => not found\n\t/lib64/ld.so (0x3)\n";
    assert_eq!(parse_ldd(missing).unwrap_err(), "liba.so => not found");
    assert_eq!(parse_ldd("nothing\n").unwrap_err(), "nothing");
}

#[test]
fn libraries_are_placed_where_the_loader_finds_them_without_a_cache() {
    let text = "\tlibgcc_s.so.1 => /opt/compiler/lib/libgcc_s.so.1 (0x1)\n\
                \tlibc.so.6 => /lib/x/libc.so.6 (0x2)\n\
                \t/lib64/ld.so => /usr/lib64/ld.so (0x3)\n";
    let expected = [
        ("/lib/x/libgcc_s.so.1", "/opt/compiler/lib/libgcc_s.so.1"),
        ("/lib/x/libc.so.6", "/lib/x/libc.so.6"),
        ("/lib64/ld.so", "/usr/lib64/ld.so"),
    ];
    let expected = expected.map(|(destination, source)| (destination.into(), source.into()));

    let placed = place_libraries(parse_ldd(text).unwrap());
    assert_eq!(placed, BTreeMap::from(expected));
}

#[test]
fn unknown_version_is_rejected_with_the_known_versions() {
    let dir = tempfile::tempdir().unwrap();
    let archive = dir.path().join("a.tar");
    let error = druid(Path::new(PROGRAM), &["3.3.0"], &archive).unwrap_err();
    assert_eq!(
        error.to_string(),
        "etcd 3.3.0 is not available; use one of 3.4.34, 3.5.27, 3.5.34, 3.5.37, 3.6.15, 3.6.18, 3.7.2, 3.7.5, or pass \
         --archives to use etcd's official archives"
    );
    assert!(!archive.exists());
}

fn read(archive: &Path) -> BTreeMap<String, Vec<u8>> {
    let mut files = BTreeMap::new();
    for entry in tar::Archive::new(File::open(archive).unwrap())
        .entries()
        .unwrap()
    {
        let mut entry = entry.unwrap();
        let mut bytes = Vec::new();
        entry.read_to_end(&mut bytes).unwrap();
        let path = entry.path().unwrap().display().to_string();
        assert!(files.insert(path, bytes).is_none());
    }
    files
}

#[test]
fn archive_is_content_addressed_and_reproducible() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("deep/druid.tar");
    druid(Path::new(PROGRAM), &RELEASES, &path).unwrap();
    let files = read(&path);
    let json = |name: &str| serde_json::from_slice::<Value>(&files[name]).unwrap();
    let blob = |of: &Value| {
        of["digest"]
            .as_str()
            .unwrap()
            .replace("sha256:", "blobs/sha256/")
    };
    let mut blobs = 0;
    for (name, bytes) in &files {
        if let Some(digest) = name.strip_prefix("blobs/sha256/") {
            assert_eq!(crate::hex(&Sha256::digest(bytes)), digest);
            blobs += 1;
        }
    }
    // Each image has an etcd layer, a configuration and a manifest. The base layer is shared.
    assert_eq!(blobs, 7);
    let index = json("index.json");
    let manifests = index["manifests"].as_array().unwrap();
    for (release, manifest) in RELEASES.iter().zip(manifests) {
        let name = &manifest["annotations"]["io.containerd.image.name"];
        assert_eq!(*name, format!("druid.local/druid:etcd-{release}"));
        let manifest = json(&blob(manifest));
        let config = json(&blob(&manifest["config"]));
        assert_eq!(config["config"]["Entrypoint"], serde_json::json!(["druid"]));
        assert_eq!(config["config"]["User"], "65532:65532");
        for (layer, id) in manifest["layers"]
            .as_array()
            .unwrap()
            .iter()
            .zip(config["rootfs"]["diff_ids"].as_array().unwrap())
        {
            assert_eq!(layer["digest"], *id);
            assert_eq!(layer["size"], files[&blob(layer)].len());
        }
    }
    let again = dir.path().join("again.tar");
    druid(Path::new(PROGRAM), &RELEASES, &again).unwrap();
    assert!(std::fs::read(&path).unwrap() == std::fs::read(&again).unwrap());
}

#[test]
fn the_containerfile_starts_containers_as_our_image_does() {
    let text = std::fs::read_to_string(crate::root().join("Containerfile")).unwrap();
    let (_, last) = text.split_once("\nFROM scratch\n").unwrap();
    let values = |word: &str| -> Vec<String> {
        last.lines()
            .filter_map(|line| line.strip_prefix(word)?.strip_prefix(' '))
            .map(str::to_owned)
            .collect()
    };
    let config = config();
    assert_eq!(values("USER"), [config["User"].as_str().unwrap()]);
    assert_eq!(values("WORKDIR"), [config["WorkingDir"].as_str().unwrap()]);
    assert_eq!(values("ENTRYPOINT"), [config["Entrypoint"].to_string()]);
    assert_eq!(serde_json::json!(values("ENV")), config["Env"]);
}

#[test]
fn containerfile_pins_base_images_by_digest() {
    let text = std::fs::read_to_string(crate::root().join("Containerfile")).unwrap();
    let bases = text.lines().filter_map(|line| line.strip_prefix("FROM "));
    let is_pulled = |base: &&str| *base != "scratch" && !base.starts_with("compile ");
    let bases: Vec<_> = bases.filter(is_pulled).collect();
    assert!(!bases.is_empty());
    for base in bases {
        let digest = base.split("@sha256:").nth(1).unwrap_or_default();
        let digest = digest.split(' ').next().unwrap_or_default();
        let is_one = digest.len() == 64 && digest.chars().all(|it| it.is_ascii_hexdigit());
        assert!(is_one, "{base}");
    }
}

/// Returns the files that the Rust sources in `directory` embed, except in tests.
fn embedded_files(directory: &Path) -> Vec<PathBuf> {
    let mut embedded = Vec::new();
    for entry in std::fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.file_stem().is_some_and(|stem| stem == "tests") {
            continue;
        }
        if path.is_dir() {
            embedded.extend(embedded_files(&path));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let source = std::fs::read_to_string(&path).unwrap();
            let product = source.split("#[cfg(test)]\nmod tests {").next().unwrap();
            let product: String = product.split_whitespace().collect();
            for start in ["include_str!(\"", "include_bytes!(\""] {
                let calls = product.split(start).skip(1);
                embedded.extend(calls.map(|call| directory.join(call.split('"').next().unwrap())));
            }
        }
    }
    embedded
}

/// No test runs the stage that compiles, so only a user would notice that it lacks a file.
#[test]
fn containerfile_copies_every_embedded_file() {
    let root = crate::root().canonicalize().unwrap();
    let text = std::fs::read_to_string(root.join("Containerfile")).unwrap();
    let (compile, _) = text.split_once("\nFROM compile ").unwrap();
    let copied: Vec<_> = compile
        .lines()
        .filter_map(|line| line.strip_prefix("COPY ")?.split(' ').next())
        .map(|source| root.join(source))
        .collect();

    let sources = ["crates", "dev/xtask", "druid"].map(|directory| root.join(directory));
    let embedded: Vec<_> = sources.iter().flat_map(|it| embedded_files(it)).collect();
    assert!(!embedded.is_empty());
    for file in embedded {
        let file = file.canonicalize().unwrap();
        assert!(copied.iter().any(|it| file.starts_with(it)), "{file:?}");
    }
}

/// `chown` and `chroot` require root.
#[test]
fn image_binaries_run_in_a_chroot() {
    if !rustix::process::geteuid().is_root() {
        return test_support::skip("chroot requires root");
    }
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().join("root");
    druid_files(
        Path::new(PROGRAM),
        &development_etcd("3.5.27").unwrap(),
        &root,
    )
    .unwrap();
    for (program, argument, expected) in [
        ("druid", "/home", "nonroot"),
        ("etcd", "--version", "etcd Version: 3.5.27"),
    ] {
        let output = Command::new("chroot")
            .args(["--userspec=65532:65532"])
            .arg(&root)
            .args([&format!("/usr/local/bin/{program}"), argument])
            .output()
            .unwrap();
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        assert!(text.starts_with(expected), "{output:?}");
    }
    let link = std::fs::read_link(root.join("usr/local/bin/chown")).unwrap();
    assert_eq!(link, Path::new("druid"));
    let home = std::fs::metadata(root.join(HOME)).unwrap();
    assert_eq!(
        (home.uid(), home.gid(), home.mode() & 0o7777),
        (USER, USER, 0o755)
    );
    assert_eq!(
        std::fs::metadata(root.join("tmp")).unwrap().mode() & 0o7777,
        0o1777
    );
}
