//! Numbers that must not be mixed up: each has a type of its own.

use std::fmt;

macro_rules! number {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub u64);

        impl $name {
            /// The next number.
            ///
            /// # Panics
            ///
            /// After 2^64 - 1, which no store reaches.
            #[inline]
            pub fn next(self) -> Self {
                Self(self.0.checked_add(1).expect("a 64-bit counter does not run out"))
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }

        impl From<$name> for u64 {
            #[inline]
            fn from(number: $name) -> u64 {
                number.0
            }
        }
    };
}

number! {
    /// The number of a commit in the order that users see: 1, 2, 3 … without a hole. 0 stands for the empty
    /// store.
    Sequence
}
number! {
    /// The number of a frame in the log, counted from 1 without a hole over frames of every kind. Recovery
    /// and checksums rely on it.
    FrameNumber
}
number! {
    /// A byte position in the whole log, as if all segments were joined. It only grows.
    LogOffset
}
number! {
    /// Store time: nanoseconds since 1970-01-01 UTC. It never runs backwards (see `docs/format.md`).
    Timestamp
}
number! {
    /// The number in the name of a segment file. A store never uses one twice.
    SegmentId
}
