//! Failures of the local disk.

use std::path::Path;

use super::forks::backed_up;
use super::*;

/// `--temp-dir` can be on another volume, so the error must not name that directory.
#[test]
fn write_error_names_the_directory_of_the_new_database() {
    let fixture = backed_up();
    let database = tempfile::NamedTempFile::new().unwrap();
    let read_only = File::open(database.path()).unwrap();

    let result = fixture.source(&fixture.listing(), Target::Latest, |source| {
        let plan = Plan::without_members();
        database::replay(
            &source,
            &plan,
            &read_only,
            Path::new("/var/etcd"),
            &Unobserved,
        )
    });

    let message = result.unwrap_err().to_string();
    assert!(message.starts_with("/var/etcd: "), "{message}");
}
