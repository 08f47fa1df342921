//! `Words`: the arguments of a command.
//!
//! Invariant: a command with up to [`INLINE_MAX`] arguments, such as a plain GET, SET or INCR, allocates no list.

use std::ops::Deref;

use bytes::Bytes;

const INLINE_MAX: usize = 2;

/// A list of arguments. They share the buffer in which they have arrived.
#[derive(Clone, Debug, Default)]
pub(crate) enum Words {
    #[default]
    None,
    One(Bytes),
    Two([Bytes; INLINE_MAX]),
    Many(Vec<Bytes>),
}

impl Words {
    #[inline]
    pub(crate) fn push(&mut self, word: Bytes) {
        *self = match std::mem::take(self) {
            Self::None => Self::One(word),
            Self::One(first) => Self::Two([first, word]),
            Self::Two([first, second]) => {
                let mut words = Vec::with_capacity(2 * INLINE_MAX);
                words.extend([first, second, word]);
                Self::Many(words)
            }
            Self::Many(mut words) => {
                words.push(word);
                Self::Many(words)
            }
        };
    }
}

impl Deref for Words {
    type Target = [Bytes];

    #[inline]
    fn deref(&self) -> &[Bytes] {
        match self {
            Self::None => &[],
            Self::One(word) => std::slice::from_ref(word),
            Self::Two(words) => words,
            Self::Many(words) => words,
        }
    }
}
