//! The rules for encrypted snapshots that depend only on names. The cryptography is in `druid-backup`.
//!
//! An encrypted snapshot is an age file whose only suffix is `.age`. etcd-backup-restore and earlier versions of druid
//! list such a name and refuse to restore it. A second suffix, as in `.gz.age` or `.age.gz`, would make earlier versions
//! of druid skip the object, and restore an older snapshot. The decrypted content shows its compression.

use super::listing::{Listing, Object};
use super::names::{Key, Layout};

/// The file of a key directory, or the data key of a Secret, whose identities encrypt.
pub const KEY_FILE: &str = "key.txt";

/// The most recipients of one snapshot. It bounds the size of a header.
pub const MAX_RECIPIENTS: usize = 32;

/// Returns the part of a key that the writer authenticates. It omits the prefix, so that a store can be copied.
pub fn authenticated_name(key: &Key) -> String {
    match key.layout {
        Layout::V1 { .. } | Layout::V2 => key.name.to_string(),
        Layout::Timeline(id) => format!("{id}/{}", key.name),
    }
}

/// Returns whether an object that was written as `written` may have the name `found`. A copy drops `.final`.
pub fn is_written_as(found: &str, written: &str) -> bool {
    found == written || written.strip_suffix(".final") == Some(found)
}

/// Returns the newest encrypted snapshot of any timeline. A store that has one accepts no more plaintext.
pub fn newest_encrypted(listing: &Listing) -> Option<&Object> {
    let all = listing.all_snapshots();
    all.filter(|it| it.key.name.is_encrypted())
        .max_by_key(|it| it.key.name.created())
}

/// Returns the unencrypted snapshots of the newest chain.
pub fn plaintext_in_newest_chain(listing: &Listing) -> impl Iterator<Item = &Object> {
    let (full, deltas) = listing.tail();
    let chain = full.into_iter().chain(deltas);
    chain.filter(|it| !it.key.name.is_encrypted())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::names::Prefix;

    fn listing(names: &[&str]) -> Listing {
        let keys: Vec<String> = names.iter().map(|it| format!("v2/{it}")).collect();
        Listing::read(
            &Prefix::default(),
            keys.iter().map(|it| (it.as_str(), Some(1))),
        )
    }

    #[test]
    fn encrypted_names_round_trip_and_form_a_chain() {
        let names = [
            "Full-00000000-00000005-10.gz",
            "Full-00000000-00000005-10.age.final",
            "Incr-00000006-00000007-20.age",
        ];
        let found = listing(&names);
        let chain = found.newest().unwrap();
        assert_eq!(chain.base.key.name.to_string(), names[1]);
        assert_eq!(chain.to.get(), 7);
        assert_eq!(
            newest_encrypted(&found).unwrap().key.name.to_string(),
            names[2]
        );
        assert_eq!(plaintext_in_newest_chain(&found).count(), 0);
    }

    #[test]
    fn plaintext_after_an_encrypted_full_snapshot_is_found() {
        let delta = "Incr-00000006-00000007-5.gz";
        let found = listing(&["Full-00000000-00000005-10.age", delta]);
        let plain: Vec<_> = plaintext_in_newest_chain(&found).collect();
        assert_eq!(plain, [&found.snapshots()[1]]);
        assert_eq!(newest_encrypted(&listing(&[delta])), None);
    }

    #[test]
    fn name_binds_the_timeline_directory_but_not_the_prefix() {
        let name = |prefix: &str, below: &str| {
            let key = format!("{prefix}/{below}/Full-00000000-00000005-10.age");
            authenticated_name(&Key::parse(&Prefix::parse(prefix).unwrap(), &key).unwrap())
        };
        let own = name("a", "v2");
        assert!(is_written_as(&name("b", "v2"), &own));
        assert!(!is_written_as(&name("a", "timelines/2-9f3c01ab"), &own));
        assert!(is_written_as(&own, &format!("{own}.final")));
        assert!(!is_written_as(&format!("{own}.final"), &own));
    }
}
