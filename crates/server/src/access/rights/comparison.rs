//! Compares the check on effects with the released one, for random calls and tokens.

use std::task::{Context, Poll};

use bytes::Bytes;
use pentad_keyspace::direct::{Drafts, NamespaceDraft};
use pentad_keyspace::draft::{self, Draft, End, Source};
use pentad_keyspace::effects::{Visitor, written_keys};
use pentad_keyspace::turns::{Cut, Span};
use pentad_keyspace::{At, Batch, Error, Expect, Expiry, Lookup, Result, Step};
use pentad_protocol::wire::complete::{
    self as wire, call, condition, operation::Kind, stage, within_request::Kind as Read,
};
use pentad_testkit::Random;
use prost::Message as _;

use super::*;

const NAMES: [&str; 7] = ["", "", "", "a", "b", CATALOG, TOKENS];

struct Draw(Random);

impl Draw {
    fn flag(&mut self) -> bool {
        self.0.percent(25)
    }

    fn name(&mut self) -> String {
        self.0.pick(&NAMES).to_owned()
    }

    fn key(&mut self) -> Bytes {
        let length = self.0.index(4);
        self.0.picks(length, b"aaab\xff\xff").into()
    }

    fn some<T>(&mut self, draw: impl Fn(&mut Self) -> T) -> Vec<T> {
        (0..self.0.index(4)).map(|_| draw(self)).collect()
    }

    fn rights(&mut self) -> Rights {
        let record = TokenRecord {
            scopes: self
                .0
                .pick::<&[u32]>(&[&[], &[1], &[2], &[2], &[1, 2], &[1, 2], &[1, 2], &[3], &[4]])
                .to_vec(),
            namespace: self.0.percent(50).then(|| self.name()),
            prefix: self.0.pick::<&[u8]>(&[b"", b"", b"a", b"a", b"ab", b"a\xff", b"\xff"]).into(),
            ..TokenRecord::default()
        };
        Rights { record, prepares_writes: self.flag() }
    }

    fn bounds(&mut self) -> Option<wire::Bounds> {
        match self.0.index(8) {
            0 => None,
            1 => Some(wire::Bounds::prefix(self.key())),
            _ => Some(wire::Bounds {
                start: self.key(),
                end: self.key(),
                start_exclusive: self.flag(),
                end_inclusive: self.flag(),
                prefix: self.flag(),
            }),
        }
    }

    fn range(&mut self) -> KeyRange {
        let mut bound = || {
            self.0.pick(&[Bound::Included(()), Bound::Excluded(()), Bound::Unbounded]).map(|()| self.key())
        };
        KeyRange { start: bound(), end: bound() }
    }

    fn condition(&mut self) -> wire::Condition {
        let expect = match self.0.index(7) {
            0 => condition::Expect::Absent(Default::default()),
            1 => condition::Expect::Present(Default::default()),
            2 => condition::Expect::UnmodifiedSince(1),
            3 => condition::Expect::Value(self.key()),
            4 => condition::Expect::StagedValue(Default::default()),
            5 => condition::Expect::Range(wire::RangeUnchanged { bounds: self.bounds(), keys: 0, since: 0 }),
            _ => condition::Expect::Within(wire::Namespace { name: self.name() }),
        };
        wire::Condition { key: self.key(), expect: self.0.percent(95).then_some(expect) }
    }

    fn operation(&mut self) -> wire::Operation {
        let key = self.key();
        let namespace = wire::Namespace { name: self.name() };
        let stage = |step| Kind::Stage(wire::Stage { step: Some(step), ..Default::default() });
        let kind = match self.0.index(21) {
            0 => Kind::Put(wire::Put { key, ..Default::default() }),
            1 => Kind::PutStaged(wire::PutStaged { key, ..Default::default() }),
            2 => Kind::PutHashed(Default::default()),
            3 => Kind::Delete(wire::Delete { key }),
            4 => Kind::DeleteWithHashed(wire::Delete { key }),
            5 => Kind::DeleteHashed(1),
            6 => Kind::DeleteRange(wire::DeleteRange { bounds: self.bounds() }),
            7 => Kind::Increment(wire::Increment { key, delta: 1 }),
            8 => Kind::SetExpiry(wire::SetExpiry { key, expiry: None }),
            9 => Kind::Rename(wire::Rename { from: key, to: self.key() }),
            10 => Kind::MakeNamespace(namespace),
            11 => Kind::DropNamespace(namespace),
            12 => stage(stage::Step::Part(self.write().encode_to_vec().into())),
            13 => stage(stage::Step::Part(key)),
            14 => stage(stage::Step::Piece(key)),
            15 => Kind::StagedWrite(Default::default()),
            16 => Kind::Tail(Default::default()),
            _ => Kind::Within(namespace),
        };
        wire::Operation { kind: self.0.percent(95).then_some(kind) }
    }

    fn write(&mut self) -> wire::Write {
        let conditions = if self.flag() { self.some(Self::condition) } else { Vec::new() };
        wire::Write {
            conditions,
            operations: self.some(Self::operation),
            previous: self.flag(),
            always: false,
            keys_max: self.flag().then_some(1),
        }
    }

    fn read(&mut self) -> Read {
        match self.0.index(6) {
            0 => Read::Get(wire::GetRequest { key: self.key(), ..Default::default() }),
            1 => Read::GetMulti(wire::GetMultiRequest { keys: self.some(Self::key), ..Default::default() }),
            2 => Read::Range(wire::RangeRequest { bounds: self.bounds(), ..Default::default() }),
            3 => Read::Describe(wire::DescribeRequest { key: self.key(), ..Default::default() }),
            4 => Read::Extent(Default::default()),
            _ => Read::Batch(Default::default()),
        }
    }

    fn turn_keys(&mut self) -> wire::TurnKeys {
        wire::TurnKeys { namespace: self.name(), ranges: self.some(|draw| draw.bounds().unwrap_or_default()) }
    }

    fn call(&mut self) -> call::Kind {
        match self.0.index(24) {
            0 => call::Kind::PruneBatches(Default::default()),
            1 => call::Kind::View(Default::default()),
            2 => call::Kind::Namespaces(Default::default()),
            3 => call::Kind::Write(Default::default()),
            4 | 5 => {
                let wire::TurnKeys { namespace, ranges } = self.turn_keys();
                call::Kind::Turn(wire::TurnRequest {
                    namespace,
                    ranges,
                    others: self.some(Self::turn_keys),
                    ..Default::default()
                })
            }
            6..10 => call::Kind::Within(wire::WithinRequest {
                namespace: self.name(),
                kind: self.0.percent(95).then(|| self.read()),
            }),
            10..13 => match self.read() {
                Read::Get(read) => call::Kind::Get(read),
                Read::GetMulti(read) => call::Kind::GetMulti(read),
                Read::Range(read) => call::Kind::Range(read),
                Read::Describe(read) => call::Kind::Describe(read),
                Read::Extent(read) => call::Kind::Extent(read),
                Read::Batch(read) => call::Kind::Batch(read),
            },
            _ => self.write().into(),
        }
    }

    fn step(&mut self) -> Step {
        let key = self.key();
        match self.0.index(18) {
            0 => Step::When { key, expect: Expect::Absent },
            1 => Step::When { key, expect: Expect::Present },
            2 => Step::When { key, expect: Expect::Unmodified(1) },
            3 => Step::When { key, expect: Expect::Value(self.key()) },
            4 => Step::WhenRange { range: self.range(), keys: 0, since: 0 },
            5 => Step::Put { key, value: self.key().into(), expiry: Expiry::Never },
            6 => Step::PutHashed { hash: 1, value: key.into() },
            7 => Step::Delete { key },
            8 => Step::DeleteWithHashed { key },
            9 => Step::DeleteHashed { hash: 1 },
            10 => Step::DeleteRange { range: self.range() },
            11 => Step::Increment { key, delta: 1 },
            12 => Step::SetExpiry { key, expiry: Expiry::Never },
            13 => Step::Rename { from: key, to: self.key() },
            14 => Step::DropNamespace(self.name()),
            _ => Step::InNamespace(self.name()),
        }
    }
}

struct NoRows;

impl Source for NoRows {
    type Row = Bytes;
    type Error = Error;

    fn key(row: &Bytes) -> &Bytes {
        row
    }

    fn own_row(key: Bytes, _: Option<Bytes>) -> Result<Bytes> {
        Ok(key)
    }

    fn poll_row(&mut self, _: End, _: &mut Context<'_>) -> Poll<Option<Result<Bytes>>> {
        Poll::Ready(None)
    }

    fn seek_past(&mut self, _: &Span, _: End) {}
}

/// Demands equal verdicts with equal texts, and that neither verdict is rare.
fn compare(verdicts: impl Fn(&mut Draw, &Rights) -> [Verdict; 2]) {
    const SEEDS: u64 = 500_000;
    let mut permitted = 0;
    for seed in 0..SEEDS {
        let mut draw = Draw(Random::of(&[seed]));
        let rights = draw.rights();
        let [new, old] = verdicts(&mut draw, &rights);
        assert_eq!(new, old, "seed {seed}: {:?}", rights.record);
        permitted += u64::from(new.is_ok() && rights.is_restricted());
    }
    assert!((SEEDS / 50..SEEDS / 2).contains(&permitted), "{permitted}");
}

fn old_verdict(rights: &Rights, call: &call::Kind) -> Verdict {
    let allows = if rights.prepares_writes { oracle::allows_for_write } else { oracle::allows };
    allows(&rights.record, call)
}

#[test]
fn messages_agree() {
    compare(|draw, rights| {
        let call = draw.call();
        if let call::Kind::Write(wire::WriteRequest { write: Some(write), .. }) = &call
            && crate::writes::check_write(write).is_ok()
        {
            assert_eq!(format!("{:?}", written_keys(write)), format!("{:?}", oracle::keys_of(write)));
        }
        [rights.check(&call), old_verdict(rights, &call)]
    });
}

#[test]
fn batches_agree() {
    compare(|draw, rights| {
        let mut batch = Batch::new();
        batch.steps = draw.some(Draw::step);
        batch.previous = draw.flag();
        batch.keys_max = draw.flag().then_some(1);
        [rights.check(&batch), oracle::allows_batch(&rights.record, &batch, rights.prepares_writes)]
    });
}

#[test]
fn ranges_and_streams_agree() {
    compare(|draw, rights| {
        let name = draw.name();
        let range = draw.range();
        let (action, scopes) = draw.0.pick::<(_, &[_])>(&[
            (Action::Read, &[Scope::Read]),
            (Action::Write, &[Scope::Write]),
            (Action::Update, &[Scope::Write, Scope::Read]),
        ]);
        let new = rights.check(&Effect::new(action, &name, (&range).into()));
        [new, oracle::allows_ranges(&rights.record, scopes, &name, &[range.into()])]
    });
    compare(|draw, rights| {
        let name = draw.name();
        let prefix = draw.key();
        [
            rights.check(&Effect::new(Action::Read, &name, Target::Prefix(&prefix))),
            oracle::allows_stream(&rights.record, &name, &prefix),
        ]
    });
}

struct OneToken(TokenRecord);

impl crate::access::TokenStore for OneToken {
    fn find(&self, _: &str) -> crate::error::Result<Option<TokenRecord>> {
        Ok(Some(self.0.clone()))
    }

    fn now_ns(&self) -> crate::error::Result<u64> {
        Ok(0)
    }

    fn refused(&self, _: crate::telemetry::Reason, _: &str) {}
}

#[tokio::test]
async fn local_reads_agree() {
    use crate::access::{Access, Bearer};
    let dir = tempfile::tempdir().unwrap();
    let owner = crate::standalone::owner_of(&pentad_engine::Store::open(dir.path()).unwrap());
    for name in NAMES {
        owner.keyspace().namespace(name, true).await.unwrap();
    }
    for seed in 0..100_000 {
        let mut draw = Draw(Random::of(&[seed]));
        let rights = draw.rights();
        let mut guest = owner.clone();
        guest.access =
            Access::Limited(Bearer::certified("a", std::sync::Arc::new(OneToken(rights.record.clone()))));
        if rights.prepares_writes {
            guest = guest.preparing_writes();
        }
        let namespace = draw.name();
        let keyspace = guest.keyspace_of(&namespace);
        let key = draw.key();
        let lookup = draw.0.pick(&[Lookup::Key(&key), Lookup::KeyOrHash(&key), Lookup::Hash(1)]);
        let by_key =
            |read| if matches!(lookup, Lookup::Hash(_)) { Read::Range(Default::default()) } else { read };
        let now = pentad_keyspace::Consistency::Eventual;
        let range = draw.range();
        let (error, read) = match draw.0.index(4) {
            0 => (
                keyspace.get(lookup, now).await.err(),
                by_key(Read::Get(wire::GetRequest { key: key.clone(), ..Default::default() })),
            ),
            1 => (
                keyspace.info(lookup, now).await.err(),
                by_key(Read::Describe(wire::DescribeRequest { key: key.clone(), ..Default::default() })),
            ),
            2 => (keyspace.status(now).await.err(), Read::Extent(Default::default())),
            _ => (
                keyspace.scan(pentad_keyspace::Scan::new(range.clone()), now).await.err(),
                Read::Range(wire::RangeRequest { bounds: Some(range.into()), ..Default::default() }),
            ),
        };
        match old_verdict(&rights, &call::Kind::Within(wire::WithinRequest { namespace, kind: Some(read) })) {
            Ok(()) => assert!(error.is_none(), "seed {seed}: {error:?}"),
            Err(missing) => {
                assert!(error.is_some_and(|error| error.to_string().contains(&missing)), "seed {seed}")
            }
        }
    }
}

#[tokio::test]
async fn drafts_agree() {
    let dir = tempfile::tempdir().unwrap();
    let owner = crate::standalone::owner_of(&pentad_engine::Store::open(dir.path()).unwrap());
    let view = owner.keyspace().view(At::NOW).await.unwrap();
    compare(|draw, rights| {
        let mut parts = draw.some(|draw| {
            let mut draft = Draft::<Bytes, Expiry, NoRows>::new(view.direct().unwrap().memory());
            for _ in 0..draw.0.index(3) {
                match draw.0.index(4) {
                    0 => draft.reads.add_key(&draw.key()),
                    1 => draft.write(&draw.key(), draft::Write::Delete),
                    2 => draft.delete_range(Cut::span(&draw.range())),
                    _ => assert!(draft.pop(&draw.key(), End::Front, |_| NoRows).is_none()),
                }
            }
            draft
        });
        let names = draw.0.picks(parts.len(), &NAMES);
        let namespaces = parts.iter_mut().map(|part| NamespaceDraft {
            view: &*view,
            writes: part.take_writes(),
            reads: &part.reads,
        });
        let drafts = Drafts {
            namespaces: namespaces.collect(),
            steps: draw.some(Draw::step),
            durability: Default::default(),
            turn: None,
            is_exclusive: false,
        };
        [
            rights.check(&|visitor: Visitor<'_>| drafts.visit(&names, visitor)),
            oracle::allows_drafts(&rights.record, &names, &drafts, rights.prepares_writes),
        ]
    });
}
