//! The bulk of the data, beside the few keys of the random program.

use std::collections::BTreeMap;
use std::io::{Read as _, Seek as _, SeekFrom, Write as _};

use pentad_any::keyspace::{At, Blocking, wait};
use pentad_any::{Batch, Bytes, Expiry, KeyRange, Scan, Store, TableDefinition};
use pentad_testkit::{Random, spread};
use pentad_testkit_nodes::spend_stream_budget;

use super::run::Run;
use crate::state::DEADLINE;

/// The prefix of the rows and of the table, for a limited token.
pub(super) const PREFIX: &str = "shop:";
pub(super) const TABLE: &str = "shop:users";
pub(super) const USERS: TableDefinition<u64, String> = TableDefinition::new(TABLE);
/// The main keyspace and a namespace share the rows.
pub(super) const KEYSPACES: [&str; 2] = ["", "branch"];

/// A longer stream takes another way in some place, or with some length of segments.
const STREAM_LIMITS: [usize; 7] = [0, 16 << 10, 64 << 10, 128 << 10, 256 << 10, 512 << 10, 1 << 20];
/// Further limits, which are too much for a size bound or a small disk.
const LONG_STREAM_LIMITS: [usize; 3] = [2 << 20, 8 << 20, 32 << 20];

/// The number of rows, and their values.
#[derive(Clone, Copy)]
pub(super) struct Shape {
    pub(super) name: &'static str,
    pub(super) rows: u64,
    pub(super) is_compressible: bool,
    pub(super) value: fn(u64) -> Vec<u8>,
}

pub(super) const SHAPES: [Shape; 5] = [
    RECORDS,
    RECORDS,
    Shape { name: "of noise", rows: 1000, is_compressible: false, value: |it| Random::new(it).bytes(700) },
    Shape { name: "of pages", rows: 80, is_compressible: true, value: |it| record(it).repeat(30) },
    Shape { name: "of numbers", rows: 2000, is_compressible: false, value: |it| it.to_be_bytes().into() },
];
const RECORDS: Shape = Shape { name: "of records", rows: 2000, is_compressible: true, value: record };

/// It shrinks only with a dictionary.
fn record(number: u64) -> Vec<u8> {
    [Random::new(number % 3).bytes(400), spread(number).to_be_bytes().into()].concat()
}

pub(super) fn key(number: u64) -> String {
    format!("{PREFIX}row:{number:05}")
}

/// Values and deadlines by their keys.
pub(super) type Rows = BTreeMap<Bytes, (Bytes, Option<u64>)>;

pub(super) fn rows(store: &Store, namespace: &str, range: KeyRange) -> Rows {
    let view = wait(store.keyspace().view(At::NOW)).unwrap();
    let Some(view) = wait(view.namespace(namespace)).unwrap() else { return Rows::new() };
    let rows = Blocking(view.scan(Scan { deadlines: true, ..Scan::new(range) })).map(Result::unwrap);
    rows.map(|row| (Bytes::copy_from_slice(&row.key), (row.value.unwrap().to_vec().into(), row.deadline)))
        .collect()
}

impl Run {
    /// Commits to the store and to the model.
    pub(super) fn commit(&self, batch: Batch) {
        self.store().commit(batch.clone()).unwrap();
        self.model().commit(batch).unwrap();
    }

    pub(super) fn fill(&mut self) {
        self.load(0..self.plan.shape.rows);
        for store in [self.store(), self.model()] {
            store.table(USERS).put(1, "Ada".to_owned()).unwrap();
        }
        self.delete_around_table();
    }

    /// Writes these rows in a scattered order. Every fifth one has a deadline.
    pub(super) fn load(&mut self, numbers: std::ops::Range<u64>) {
        for store in [self.store(), self.model()] {
            store.open_namespace(KEYSPACES[1]).unwrap();
        }
        let generation = self.random.bits();
        let mut numbers = Vec::from_iter(numbers);
        numbers.sort_by_key(|number| spread(number ^ generation));
        for numbers in numbers.chunks(usize::try_from(self.plan.shape.rows / 8).unwrap()) {
            let mut batch = Batch::new();
            for &number in numbers {
                let expiry = if number % 5 == 0 { Expiry::At(DEADLINE) } else { Expiry::Never };
                batch.in_namespace(KEYSPACES[usize::from(number % 4 == 0)]);
                batch.put_expiring(key(number), (self.plan.shape.value)(number ^ generation), expiry);
                for delete in &mut self.deletes {
                    delete.rows.remove(key(number).as_bytes());
                }
            }
            self.commit(batch);
        }
    }

    pub(super) fn overwrite(&mut self) {
        let first = self.random.below(self.plan.shape.rows);
        self.load(first..self.plan.shape.rows);
        self.note_large_write();
    }

    pub(super) fn put_streams(&mut self) {
        if !self.plan.setup.has("size_bound") && !self.plan.needs_small_disk() && self.random.percent(30) {
            self.put_stream("stream", &LONG_STREAM_LIMITS);
            self.end_promises_of_undo();
        }
        if !self.plan.setup.has("size_bound") && !self.plan.needs_small_disk() && self.random.percent(50) {
            self.put_streams_beyond_the_budget();
        }
        self.put_stream("stream", &STREAM_LIMITS);
        self.put_stream("short stream", &[0, 500]);
        self.note_large_write();
    }

    /// A client sends up to 256 such streams within their write, and more as a pack.
    fn put_streams_beyond_the_budget(&mut self) {
        let store = self.store();
        let _in_memory = spend_stream_budget(&**store.keyspace());
        let (mut streams, mut values) = (Batch::new(), Batch::new());
        for number in 0..self.random.pick(&[1, 256, 257]) {
            let (key, value) = (format!("stream {number}"), self.random.bytes(600));
            let mut stream = store.stream().unwrap();
            stream.write_all(&value).unwrap();
            streams.put_content(&key, stream.finish().unwrap(), Expiry::Never);
            values.put(key, value);
        }
        store.commit(streams).unwrap();
        self.model().commit(values).unwrap();
    }

    /// Puts a stream just below, at or just above one of the limits, and reads it back from some position.
    fn put_stream(&mut self, key: &str, limits: &[usize]) {
        let length = (self.random.pick(limits) + self.random.index(3)).saturating_sub(1);
        let mut value = self.random.bytes(1000).repeat(length.div_ceil(1000));
        value.truncate(length);
        let store = self.store();
        let mut stream = store.stream().unwrap();
        stream.write_all(&value).unwrap();
        if self.random.percent(50) {
            let mut batch = Batch::new();
            batch.put_content(key, stream.finish().unwrap(), Expiry::Never);
            store.commit(batch).unwrap();
        } else {
            let mut transaction = store.transaction().unwrap();
            transaction.put_content(key, stream.finish().unwrap(), Expiry::Never);
            transaction.commit().unwrap();
        }
        self.model().put(key, &value).unwrap();

        let start = self.random.index(length + 1);
        let mut reader = store.reader(key).unwrap().unwrap();
        reader.seek(SeekFrom::Start(start as u64)).unwrap();
        let mut rest = Vec::new();
        reader.read_to_end(&mut rest).unwrap();
        assert!(rest == value[start..], "a stream of {length} bytes differs after byte {start}");
    }
}
