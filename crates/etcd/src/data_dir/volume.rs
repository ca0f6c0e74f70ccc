//! Volume ownership. A file next to the data directory names the owning namespace, so that a volume mounted into the
//! wrong pod is not mistaken for an empty or corrupt one.

use std::fs::File;
use std::io::{self, Read as _};

use druid_common::files::make_private;
use druid_sidecar_core::initialize::VolumeOwner;

use super::{DataDir, DataDirError, records};

pub(crate) const SAFE_GUARD: &str = "safe_guard";

/// A namespace has at most 63 bytes.
const MAX_OWNER_BYTES: u64 = 4096;

/// Returns the owner, and claims a volume that has none. Without a namespace (`POD_NAMESPACE`), every volume is
/// accepted.
pub fn volume(dir: &DataDir, namespace: Option<&str>) -> Result<VolumeOwner, DataDirError> {
    let Some(namespace) = namespace.filter(|namespace| !namespace.is_empty()) else {
        return Ok(VolumeOwner::Ours);
    };
    let path = dir.parent.join(SAFE_GUARD);
    let failed = || DataDirError::io(&path);
    let owner = match File::open(&path) {
        Ok(file) => {
            make_private(&path).map_err(failed())?;
            let mut text = Vec::new();
            file.take(MAX_OWNER_BYTES)
                .read_to_end(&mut text)
                .map_err(failed())?;
            String::from_utf8_lossy(&text).trim().to_owned()
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
        Err(error) => return Err(failed()(error)),
    };
    if owner == namespace {
        return Ok(VolumeOwner::Ours);
    }
    if !owner.is_empty() {
        return Ok(VolumeOwner::Foreign(owner));
    }

    records::write(&dir.parent, SAFE_GUARD, namespace)?;
    Ok(VolumeOwner::Ours)
}
