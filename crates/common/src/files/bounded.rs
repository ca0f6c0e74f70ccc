//! Reads a whole input into memory, up to a limit. A wrong path, such as a database or `/dev/zero`, is refused quickly.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// The limit for configuration files, credentials, keys and certificates. A system's CA bundle has less than 1 MiB.
pub const MAX_SMALL_FILE_MIB: u64 = 16;

/// Reads a file that a user or a Secret provides.
pub fn read_small(path: &Path) -> io::Result<Vec<u8>> {
    read(File::open(path)?, MAX_SMALL_FILE_MIB)
}

pub fn read(input: impl Read, max_mib: u64) -> io::Result<Vec<u8>> {
    let limit = max_mib << 20;
    let mut bytes = Vec::new();
    input.take(limit + 1).read_to_end(&mut bytes)?;

    if bytes.len() as u64 > limit {
        let message = format!("the file is larger than the limit of {max_mib} MiB");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, message));
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn input_past_the_limit_is_refused() {
        let exact = io::repeat(0).take(1 << 20);
        assert_eq!(read(exact, 1).unwrap().len(), 1 << 20);

        let endless = read_small(Path::new("/dev/zero")).unwrap_err();
        assert_eq!(
            endless.to_string(),
            "the file is larger than the limit of 16 MiB"
        );
    }
}
