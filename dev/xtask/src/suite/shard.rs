//! Splits the slow tests into parts that can run on separate machines.

use std::num::NonZeroUsize;
use std::str::FromStr;

use thiserror::Error;

use super::group::Group;

/// Part `number` of `count`, counted from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Shard {
    number: NonZeroUsize,
    count: NonZeroUsize,
}

#[derive(Debug, Error, PartialEq, Eq)]
#[error("expected K/N with K from 1 to N, such as 2/8")]
pub(super) struct InvalidShard;

impl FromStr for Shard {
    type Err = InvalidShard;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (number, count) = text.split_once('/').ok_or(InvalidShard)?;
        match (number.parse(), count.parse()) {
            (Ok(number), Ok(count)) if number <= count => Ok(Self { number, count }),
            _ => Err(InvalidShard),
        }
    }
}

impl Shard {
    /// Assigns the tests to the shards in turn, and returns this shard's.
    ///
    /// The tests of one group take similar times, so equal shares of each group balance the shards without a table of
    /// durations.
    pub(super) fn select(self, mut groups: Vec<Group>) -> Vec<Group> {
        // Cargo reports the test binaries in the order in which their builds finish.
        groups.sort_by_key(Group::name);

        let mut numbers = (1..=self.count.get()).cycle();
        let mut selected = Vec::new();
        for group in groups {
            let mut tests = group.tests().to_vec();
            tests.retain(|_| numbers.next() == Some(self.number.get()));
            if !tests.is_empty() {
                selected.push(group.with_tests(tests));
            }
        }
        selected
    }
}

#[cfg(test)]
mod tests {
    use super::super::build::TestBinary;
    use super::*;

    #[test]
    fn each_test_is_in_one_shard_whatever_the_order_of_the_binaries() {
        let binary = TestBinary {
            directory: "/a/druid".into(),
            target: "integration".to_owned(),
            path: "/t/integration-1".into(),
        };
        let groups = Group::split(&binary, "a::1 a::2 a::3 b::1 c::1".split(' '), "");
        let reversed = groups.iter().rev().cloned().collect();
        let tests = |shard: &str, groups| {
            let selected = shard.parse::<Shard>().unwrap().select(groups);
            selected
                .iter()
                .flat_map(Group::tests)
                .cloned()
                .collect::<Vec<_>>()
        };

        assert_eq!(tests("1/2", groups), ["a::1", "a::3", "c::1"]);
        assert_eq!(tests("2/2", reversed), ["a::2", "b::1"]);
    }

    #[test]
    fn a_shard_outside_the_range_is_rejected() {
        for text in ["0/8", "9/8", "1/0", "8", "", "a/b"] {
            assert_eq!(text.parse::<Shard>(), Err(InvalidShard), "{text}");
        }
    }
}
