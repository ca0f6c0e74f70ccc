//! File helpers: atomic writes, bounded reads, ownership, change detection, positional reads, scratch files, free space and early writeback.

pub mod atomic;
pub mod bounded;
pub mod chown;
pub mod read_at;
pub mod scratch;
pub mod stamp;
pub mod volume;
pub mod writeback;

/// Restricts a file to its owner, unless that is another user. Kubelet's `fsGroup` gives access to the files that root has
/// left on a volume, but only the owner may change their mode.
pub fn make_private(path: &std::path::Path) -> std::io::Result<()> {
    match std::fs::set_permissions(path, std::os::unix::fs::PermissionsExt::from_mode(0o600)) {
        Err(error) if error.kind() == std::io::ErrorKind::PermissionDenied => Ok(()),
        result => result,
    }
}
