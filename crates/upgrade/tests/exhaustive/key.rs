//! Hashes of model states. The search stores these keys instead of the visited states.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasherDefault, Hash, Hasher};
use std::ops::Deref;
use std::rc::Rc;

/// Two 64-bit hashes, so that a collision is negligible among millions of states.
pub(crate) type Key = (u64, u64);

pub(crate) fn key(state: &impl Hash) -> Key {
    let mut both = DoubleHash(0x9e37_79b9_7f4a_7c15, 0xd1b5_4a32_d192_ed03);
    state.hash(&mut both);
    (both.0, both.1)
}

pub(crate) type KeyMap<T> = HashMap<Key, T, BuildHasherDefault<KeyHasher>>;
pub(crate) type KeySet = HashSet<Key, BuildHasherDefault<KeyHasher>>;

/// Hashes a [`Key`] with XOR, because its words are already hashes.
#[derive(Default)]
pub(crate) struct KeyHasher(u64);

impl Hasher for KeyHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, _: &[u8]) {
        unreachable!("a key is two words");
    }

    fn write_u64(&mut self, word: u64) {
        self.0 ^= word;
    }
}

/// A large part of a state that most transitions do not change. Clones share the value and its cached hash.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Shared<T>(Rc<(Key, T)>);

impl<T: Hash> From<T> for Shared<T> {
    fn from(value: T) -> Self {
        Self(Rc::new((key(&value), value)))
    }
}

impl<T> Clone for Shared<T> {
    fn clone(&self) -> Self {
        Self(Rc::clone(&self.0))
    }
}

impl<T> Deref for Shared<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0.1
    }
}

impl<T> Hash for Shared<T> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.0.hash(state);
    }
}

/// Computes two folded-multiply hashes in one pass. Speed matters, because each state has hundreds of bytes.
struct DoubleHash(u64, u64);

impl DoubleHash {
    #[expect(
        clippy::cast_possible_truncation,
        reason = "splits the product into its halves"
    )]
    fn fold(state: u64, word: u64, key: u64) -> u64 {
        let product = u128::from(state ^ word) * u128::from(key);
        let [low, high] = [product, product >> 64].map(|part| part as u64);
        low ^ high.rotate_left(29) ^ word
    }

    fn word(&mut self, word: u64) {
        self.0 = Self::fold(self.0, word, 0xa076_1d64_78bd_642f);
        self.1 = Self::fold(self.1, word, 0xe703_7ed1_a0b4_28db);
    }
}

impl Hasher for DoubleHash {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        let (words, rest) = bytes.as_chunks();
        for word in words {
            self.word(u64::from_le_bytes(*word));
        }
        if !rest.is_empty() {
            // A variable-length copy would call `memcpy` for each name.
            let append = |word, byte: &u8| word << 8 | u64::from(*byte);
            self.word(rest.iter().rev().fold(0, append));
        }
    }

    fn write_u8(&mut self, number: u8) {
        self.word(number.into());
    }

    fn write_u16(&mut self, number: u16) {
        self.word(number.into());
    }

    fn write_u32(&mut self, number: u32) {
        self.word(number.into());
    }

    fn write_u64(&mut self, number: u64) {
        self.word(number);
    }

    fn write_usize(&mut self, number: usize) {
        self.word(number as u64);
    }
}
