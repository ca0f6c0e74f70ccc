//! The commands of the manual that name things of the reader's. The tests of `testbed` and `xtask` have this file, too.

use std::path::{Path, PathBuf};

/// Its name, as seen from `docs/`.
pub const README: &str = "../README.md";

pub fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// The commands in the `console` blocks of a page of `docs/`, each on one line. They name things of the reader's.
pub fn examples(page: &str) -> Vec<String> {
    let text = std::fs::read_to_string(repository().join("docs").join(page)).unwrap();
    let blocks = text.split("\n```console\n").skip(1);
    let blocks = blocks.map(|it| it.split_once("\n```").unwrap().0.replace("\\\n", ""));
    let all = blocks.collect::<Vec<_>>().join("\n");
    all.lines().map(str::to_owned).collect()
}

/// The shortest of them that has `part` in it, with things of the test's in place of the reader's.
pub fn example(page: &str, part: &str, instead: &[(&str, &str)]) -> String {
    let found = examples(page).into_iter().filter(|it| it.contains(part));
    let found = found.min_by_key(String::len);
    let mut command = found.unwrap_or_else(|| panic!("{page} has no {part}"));
    for (written, ours) in instead {
        assert!(command.contains(written), "{command} has no {written}");
        command = command.replace(written, ours);
    }
    command
}
