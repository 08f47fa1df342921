//! Long-lived readers: snapshots, partly read ranges and values that are held while the store changes.

use std::collections::VecDeque;

use pentad_engine::{Range, Sequence, Snapshot, Store, Value};

use super::check::{borrowed, rows};
use super::model::State;
use super::request::Bytes;
use super::world::World;

/// A reader, and the content that it must keep showing.
#[derive(Debug)]
pub(crate) enum Reader {
    Snapshot { snapshot: Snapshot, sequence: u64, state: Box<State>, now: u64 },
    Range { range: Box<Range>, rest: VecDeque<(Vec<u8>, Bytes)> },
    Value { value: Value, expected: Bytes },
}

/// The end of a range from which a row is read.
#[derive(Clone, Copy)]
enum End {
    Front,
    Back,
}

impl Reader {
    pub(crate) fn snapshot(store: &Store, sequence: u64, state: &State) -> pentad_engine::Result<Self> {
        let snapshot = store.snapshot()?;
        Ok(Self::Snapshot { snapshot, sequence, state: Box::new(state.clone()), now: store.now().0 })
    }

    /// A snapshot at an older sequence.
    pub(crate) fn at(store: &Store, sequence: u64, state: &State) -> pentad_engine::Result<Self> {
        let snapshot = store.at(Sequence(sequence))?;
        let now = snapshot.time().0;
        Ok(Self::Snapshot { snapshot, sequence, state: Box::new(state.clone()), now })
    }

    /// A range of which `taken` rows are already read, alternately from its ends.
    pub(crate) fn range(store: &Store, state: &State, taken: usize) -> Self {
        let now = store.now().0;
        let rest = state.rows(now).map(|(key, entry)| (key.clone(), entry.value.clone())).collect();
        let mut reader = Self::Range { range: Box::new(store.range::<&[u8]>(..)), rest };
        for at in 0..taken {
            reader.read_row(if at % 2 == 0 { End::Front } else { End::Back }, "a range just begun");
        }
        reader
    }

    fn read_row(&mut self, end: End, context: &str) {
        let Self::Range { range, rest } = self else { return };
        let (row, expected) = match end {
            End::Front => (range.next(), rest.pop_front()),
            End::Back => (range.next_back(), rest.pop_back()),
        };
        let row = row.map(|row| row.unwrap_or_else(|error| panic!("{context}: row: {error}")));
        let seen = row.as_ref().map(|(key, value)| (&key[..], &value[..]));
        let expected = expected.as_ref().map(|(key, value)| (&key[..], &value[..]));
        assert_eq!(seen, expected, "{context}: a range held over other operations");
    }

    /// Compares the reader with its expected content. After a close, only a value may be checked.
    pub(crate) fn check(&mut self, context: &str) {
        match self {
            Self::Value { value, expected } => {
                assert_eq!(value[..], expected[..], "{context}: a value held over other operations");
            }
            Self::Range { .. } => {
                self.read_row(End::Front, context);
                self.read_row(End::Back, context);
            }
            Self::Snapshot { snapshot, sequence, state, now } => {
                assert_eq!(snapshot.sequence().0, *sequence, "{context}: sequence of a snapshot");
                let model: Vec<_> =
                    state.rows(*now).map(|(key, entry)| (&key[..], &entry.value[..])).collect();
                let seen = rows(snapshot.range::<&[u8]>(..), context);
                assert_eq!(borrowed(&seen), model, "{context}: rows of the snapshot at {sequence}");
                let count = snapshot.count::<&[u8]>(..).unwrap();
                assert_eq!(count, model.len() as u64, "{context}: keys of the snapshot at {sequence}");
                for key in state.keyed.keys() {
                    let value =
                        snapshot.get(key).unwrap_or_else(|error| panic!("{context}: snapshot: {error}"));
                    let expected = state.get(key, *now).map(|entry| &entry.value[..]);
                    assert_eq!(
                        value.as_deref(),
                        expected,
                        "{context}: {key:?} in the snapshot at {sequence}"
                    );
                }
            }
        }
    }
}

impl World {
    /// Checks every held reader, and lets the followers catch up.
    pub(crate) fn check_readers(&mut self) {
        let context = self.context();
        let faults = self.disk.take_faults();
        if let Some(store) = &self.store {
            self.followers.iter_mut().for_each(|follower| follower.follow(store, &self.past, &context));
        }
        for reader in &mut self.readers {
            reader.check(&context);
        }
        faults.into_iter().for_each(|fault| self.disk.inject(fault));
    }
}
