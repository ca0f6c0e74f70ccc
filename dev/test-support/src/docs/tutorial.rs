//! Follows the tutorial, and compares the output that it shows with the real output.

use std::collections::BTreeSet;
use std::path::PathBuf;

use testbed::packages::{Package, Packages};

use super::{fenced, read};

const PAGE: &str = "getting-started/first-cluster.md";

const ETCDCTL: Packages = Packages {
    name: "etcdctl",
    packages: &[Package {
        file: "etcd-3.4.16-ha8f183a_0.tar.bz2",
        sha256: "0ecaf7feef2caa0eb0d9f7fb5054c40a54d269167020ec870f8697617361e8a4",
        megabytes: 24,
        programs: &["etcdctl"],
    }],
    otherwise: "skip this test with `--skip tutorial`",
};

/// Returns the directory of the `etcdctl` that the tutorial's reader has installed, and downloads it if necessary.
pub fn etcdctl_directory() -> PathBuf {
    ETCDCTL.directory().unwrap()
}

/// Runs the tutorial with `run`, which returns stdout. Calls `before_cleanup` while the Etcd exists.
pub fn follow(run: impl Fn(&str) -> String, before_cleanup: impl FnOnce()) {
    let mut blocks = fenced(PAGE);
    let (_, cleanup) = blocks.pop().unwrap();

    let mut printed = String::new();
    for (language, content) in blocks {
        match language.as_str() {
            // A reader sees both streams.
            "sh" => printed = run(&format!("exec 2>&1\n{content}")),
            "text" => assert_shows(&content, &printed),
            other => panic!("{PAGE}: unsupported code block type {other:?}"),
        }
    }

    before_cleanup();
    run(&cleanup);
}

/// Returns the pages that the section "Next steps" lists, in reading order, relative to `docs/`.
pub fn next_steps() -> Vec<String> {
    let text = read(PAGE);
    let (_, rest) = text.split_once("\n## Next steps\n").unwrap();
    let (section, _) = rest.split_once("\n## ").unwrap();

    let pages: Vec<_> = section
        .split("](../")
        .skip(1)
        .map(|link| link.split_once(')').unwrap().0.to_owned())
        .collect();
    assert!(!pages.is_empty(), "{section}");
    pages
}

/// Returns the words that are the same in every run.
fn stable_words(text: &str) -> BTreeSet<&str> {
    text.split_whitespace().filter(|it| is_stable(it)).collect()
}

fn is_stable(word: &str) -> bool {
    let is_time_or_amount = word.contains(|it: char| it.is_ascii_digit());
    let is_generated_name = word.starts_with("main-");
    let is_omission = word == "…";
    !(is_time_or_amount || is_generated_name || is_omission)
}

/// Compares words instead of lines, because the leader, and so the order of the lines, differs between runs.
fn assert_shows(shown: &str, printed: &str) {
    let missing = &stable_words(shown) - &stable_words(printed);
    assert!(
        missing.is_empty(),
        "{PAGE} shows {missing:?}, but the commands printed:\n{printed}"
    );
}
