//! The majority of a raft cluster.

use std::ops::{Add, Div};

/// Returns the smallest majority of `voters`. Callers count members in several integer types.
pub fn quorum<T>(voters: T) -> T
where
    T: From<u8> + Add<Output = T> + Div<Output = T>,
{
    voters / T::from(2) + T::from(1)
}

pub fn is_majority(count: usize, voters: usize) -> bool {
    count >= quorum(voters)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn half_is_no_majority() {
        assert_eq!([1_u16, 2, 3, 4, 5].map(quorum), [1, 2, 2, 3, 3]);
        assert!(!is_majority(2, 4));
        assert!(!is_majority(0, 0));
    }
}
