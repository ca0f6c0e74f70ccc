//! Sizes the parts of an upload: large enough for the provider's part count limit, small enough to bound memory.

/// The minimum part size of S3, and the default of `--min-chunk-size`.
pub(crate) const SMALLEST_PART: u64 = 5 << 20;

/// Memory budget of an upload. It has space for five parts of the minimum size in flight.
const MEMORY_BUDGET: u64 = 32 << 20;

/// In addition to the parts in flight, one part is being filled.
const BUFFERED_PARTS: u64 = 1;

/// Limits from `--min-chunk-size`, `--max-parallel-chunk-uploads` and the provider.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Limits {
    /// Minimum part size in bytes.
    pub(crate) min_part: u64,
    /// Maximum number of parts in flight.
    pub(crate) parallel: usize,
    /// The provider's maximum number of parts per object.
    pub(crate) parts: u64,
}

/// How one object is uploaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Plan {
    /// Size in bytes of each part except the last. A smaller object is uploaded in one request.
    pub(crate) part: usize,
    /// Number of parts in flight.
    pub(crate) parallel: usize,
}

impl Limits {
    /// Plans the upload of an object of up to `at_most` bytes.
    pub(crate) fn plan(&self, at_most: Option<u64>) -> Plan {
        let needed = at_most.unwrap_or(0).div_ceil(self.parts.max(1));
        let part = self.min_part.max(SMALLEST_PART).max(needed);
        let fit = (MEMORY_BUDGET / part).saturating_sub(BUFFERED_PARTS).max(1);
        Plan {
            part: usize::try_from(part).unwrap_or(usize::MAX),
            parallel: self
                .parallel
                .clamp(1, usize::try_from(fit).unwrap_or(usize::MAX)),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const DEFAULT: Limits = Limits {
        min_part: SMALLEST_PART,
        parallel: 5,
        parts: 9999,
    };

    #[test]
    fn typical_database_is_uploaded_with_the_minimum_part_size() {
        let plan = Plan {
            part: 5 << 20,
            parallel: 5,
        };
        assert_eq!(DEFAULT.plan(Some(345 << 20)), plan);
        assert_eq!(DEFAULT.plan(Some(8 << 30)), plan);
        assert_eq!(DEFAULT.plan(None), plan);
    }

    proptest! {
        #[test]
        fn part_count_stays_within_the_provider_limit(
            at_most in 0_u64..1 << 45, min_part in 0_u64..1 << 30, parts in 1_u64..20_000,
            parallel in 0_usize..64,
        ) {
            let plan = Limits { min_part, parallel, parts }.plan(Some(at_most));
            prop_assert!(at_most.div_ceil(plan.part as u64) <= parts);
            prop_assert!(plan.part as u64 >= SMALLEST_PART.max(min_part));
            prop_assert!(plan.parallel >= 1 && plan.parallel <= parallel.max(1));
            let held = (plan.parallel as u64 + BUFFERED_PARTS) * plan.part as u64;
            prop_assert!(plan.parallel == 1 || held <= MEMORY_BUDGET);
        }
    }
}
