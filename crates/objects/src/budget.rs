//! Limits the memory that one object needs while it is decoded and printed.
//!
//! The stored size is no measure of that: `{"a":1}` takes a hundred times its size as a `serde_json::Value`, and each
//! printed line is indented by its depth. The decoders therefore charge an estimate for each part of an object.

use crate::problem::ObjectProblem;

/// Leaves half of 128 MiB for the rest of a command.
const MAX_BYTES: usize = 64 << 20;
/// A map allocates a B-tree node with room for 11 entries at its first entry.
const MAP_BYTES: usize = 540;
/// An entry of a map or a list, with spare capacity, and the smallest allocations for a name and a string.
const ENTRY_BYTES: usize = 160;
/// Two spaces per level, in a buffer that grows by doubling and is copied once.
const INDENTATION_BYTES: usize = 6;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SizeLimit {
    Enforced,
    Lifted,
}

#[derive(Debug)]
pub(crate) struct Budget {
    remaining_bytes: usize,
}

impl Budget {
    pub(crate) fn new(limit: SizeLimit) -> Self {
        let remaining_bytes = match limit {
            SizeLimit::Enforced => MAX_BYTES,
            SizeLimit::Lifted => usize::MAX,
        };
        Self { remaining_bytes }
    }

    pub(crate) fn charge_map(&mut self) -> Result<(), ObjectProblem> {
        self.charge(MAP_BYTES)
    }

    pub(crate) fn charge_entry(&mut self, depth: usize) -> Result<(), ObjectProblem> {
        self.charge(ENTRY_BYTES)?;
        self.charge_line(depth)
    }

    fn charge_line(&mut self, depth: usize) -> Result<(), ObjectProblem> {
        self.charge(depth * INDENTATION_BYTES)
    }

    /// Charges JSON that starts at `depth`, without parsing or validating it.
    pub(crate) fn charge_json(
        &mut self,
        json: &[u8],
        mut depth: usize,
    ) -> Result<(), ObjectProblem> {
        let mut bytes = json.iter().copied().peekable();
        while let Some(byte) = bytes.next() {
            match byte {
                b'"' => self.charge_json_string(&mut bytes, depth)?,
                // An empty map allocates nothing. Managed fields have one for each field.
                b'{' if bytes.next_if_eq(&b'}').is_some() => {}
                b'{' => {
                    depth += 1;
                    self.charge_map()?;
                    self.charge_entry(depth)?;
                }
                b'[' => {
                    depth += 1;
                    self.charge_entry(depth)?;
                }
                b',' => self.charge_entry(depth)?,
                b'}' | b']' => {
                    depth = depth.saturating_sub(1);
                    self.charge_line(depth)?;
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Consumes a string up to its closing quote. YAML indents each line of the string.
    fn charge_json_string(
        &mut self,
        bytes: &mut impl Iterator<Item = u8>,
        depth: usize,
    ) -> Result<(), ObjectProblem> {
        while let Some(byte) = bytes.next()
            && byte != b'"'
        {
            // A line feed is `\n` or `\u000a`.
            if byte == b'\\' && matches!(bytes.next(), Some(b'n' | b'u')) {
                self.charge_line(depth)?;
            }
        }
        Ok(())
    }

    fn charge(&mut self, bytes: usize) -> Result<(), ObjectProblem> {
        let remaining_bytes = self.remaining_bytes.checked_sub(bytes);
        self.remaining_bytes = remaining_bytes.ok_or(ObjectProblem::ObjectTooLarge)?;
        Ok(())
    }
}
