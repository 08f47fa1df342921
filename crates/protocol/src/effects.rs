//! The [effects](pentad_keyspace::effects) of the messages.
//!
//! Invariant: the matches have no wildcards, so a new kind of call or operation does not compile until it names its
//! effects. A kind that this version cannot decode has none, because the server refuses it.

use std::ops::Bound;

use bytes::Bytes;
use pentad_keyspace::effects::{Action, Effect, Effects, Target, Visitor, visit_commit};

use crate::staging::decode_part;
use crate::wire::complete::{
    Bounds, TurnRequest, WithinRequest, Write, WriteRequest, call, condition::Expect, operation::Kind,
    stage::Step, within_request::Kind as Read,
};

impl Effects for call::Kind {
    fn visit(&self, visitor: Visitor<'_>) {
        let read = |target| Effect::new(Action::Read, "", target);
        match self {
            Self::Write(WriteRequest { write: Some(write), .. }) => write.visit(visitor),
            Self::Write(WriteRequest { write: None, .. }) => visitor(Effect::on_store(Action::Write)),
            Self::Get(get) => visitor(read(Target::Key(&get.key))),
            Self::GetMulti(get) => {
                for key in &get.keys {
                    visitor(read(Target::Key(key)));
                }
            }
            Self::Range(range) => visitor(read(target_of(range.bounds.as_ref()))),
            Self::Describe(describe) => visitor(Effect::new(Action::Inspect, "", Target::Key(&describe.key))),
            // Clients that only write need the extent too. The reply counts only the keys that the token covers.
            Self::Extent(_) => visitor(Effect::on_namespace("")),
            Self::Batch(_) => visitor(read(Target::All)),
            Self::PruneBatches(_) => visitor(Effect::on_store(Action::Administer)),
            Self::Turn(turn) => turn.visit(visitor),
            Self::Within(within) => within.visit(visitor),
            // Each read on the view has effects of its own.
            Self::View(_) => {}
            // The reply omits the namespaces that the token does not cover.
            Self::Namespaces(_) => {}
        }
    }

    fn narrow_to_keys(&mut self) {
        if let Self::Write(WriteRequest { write: Some(write), .. }) = self {
            write.narrow_to_keys();
        }
    }
}

impl Effects for WithinRequest {
    fn visit(&self, visitor: Visitor<'_>) {
        visitor(Effect::on_namespace(&self.namespace));
        let mut add = |action, target| visitor(Effect::new(action, &self.namespace, target));
        match &self.kind {
            Some(Read::Get(get)) => add(Action::Read, Target::Key(&get.key)),
            Some(Read::GetMulti(get)) => {
                for key in &get.keys {
                    add(Action::Read, Target::Key(key));
                }
            }
            Some(Read::Range(range)) => add(Action::Read, target_of(range.bounds.as_ref())),
            Some(Read::Describe(describe)) => add(Action::Inspect, Target::Key(&describe.key)),
            Some(Read::Batch(_)) => add(Action::Read, Target::All),
            Some(Read::Extent(_)) | None => {}
        }
    }
}

/// A turn delays the writers of its keys, so it counts as a write of them.
impl Effects for TurnRequest {
    fn visit(&self, visitor: Visitor<'_>) {
        visitor(Effect::on_store(Action::Write));
        let others = self.others.iter().map(|other| (&other.namespace, &other.ranges));
        for (namespace, ranges) in [(&self.namespace, &self.ranges)].into_iter().chain(others) {
            for bounds in ranges {
                visitor(Effect::new(Action::Write, namespace, target_of(Some(bounds))));
            }
        }
    }
}

impl Effects for Write {
    fn visit(&self, visitor: Visitor<'_>) {
        visit_commit(self.previous, self.keys_max, visitor);
        let visitor: Visitor<'_> =
            if self.merges_hashes { &mut |effect| visitor(effect.merging_hashes()) } else { visitor };
        visit_conditions(self, visitor);
        visit_operations(self, visitor);
    }

    fn narrow_to_keys(&mut self) {
        self.merges_hashes = false;
        for operation in &mut self.operations {
            if let Some(Kind::DeleteWithHashed(delete)) = &mut operation.kind {
                operation.kind = Some(Kind::Delete(std::mem::take(delete)));
            }
        }
    }
}

/// The outcome of a condition reveals the state of its keys.
fn visit_conditions(write: &Write, visitor: Visitor<'_>) {
    let mut namespace = "";
    for condition in &write.conditions {
        let on_key = move |action| Effect::new(action, namespace, Target::Key(&condition.key));
        visitor(match &condition.expect {
            Some(Expect::Within(selected)) => {
                namespace = &selected.name;
                Effect::of_selection(namespace)
            }
            Some(Expect::Absent(_) | Expect::Present(_) | Expect::UnmodifiedSince(_)) => {
                on_key(Action::Inspect)
            }
            Some(Expect::Value(value)) => on_key(Action::Read).with_value(value),
            Some(Expect::StagedValue(_)) | None => on_key(Action::Read),
            Some(Expect::Range(range)) => {
                Effect::new(Action::Inspect, namespace, target_of(range.bounds.as_ref()))
            }
        });
    }
}

fn visit_operations(message: &Write, visitor: Visitor<'_>) {
    let mut namespace = "";
    for kind in message.kinds() {
        let write = move |target| Effect::new(Action::Write, namespace, target);
        match kind {
            Kind::Within(selected) => {
                namespace = &selected.name;
                visitor(Effect::of_selection(namespace));
            }
            Kind::Put(put) => visitor(write(Target::Key(&put.key)).storing().with_value(&put.value)),
            Kind::PutStaged(put) => visitor(write(Target::Key(&put.key)).storing()),
            Kind::PutHashed(put) => visitor(write(Target::Keyless).storing().with_value(&put.value)),
            Kind::Delete(delete) => visitor(write(Target::Key(&delete.key))),
            Kind::DeleteWithHashed(delete) => visitor(write(Target::KeyAndHash(&delete.key))),
            Kind::DeleteHashed(_) => visitor(write(Target::All)),
            Kind::DeleteRange(delete) => visitor(write(target_of(delete.bounds.as_ref()))),
            Kind::Increment(increment) => {
                visitor(Effect::new(Action::Update, namespace, Target::Key(&increment.key)).storing())
            }
            Kind::SetExpiry(set) => visitor(write(Target::Key(&set.key))),
            Kind::Rename(rename) => {
                visitor(write(Target::Key(&rename.from)));
                visitor(write(Target::Key(&rename.to)).storing());
            }
            Kind::MakeNamespace(made) => visitor(Effect::new(Action::Write, &made.name, Target::Namespace)),
            Kind::DropNamespace(dropped) => visitor(Effect::new(Action::Write, &dropped.name, Target::All)),
            Kind::Stage(stage) => match &stage.step {
                Some(Step::Part(part)) => {
                    visitor(
                        Effect::new(Action::Write, "", Target::Part(&EncodedPart(part))).with_value(part),
                    );
                }
                Some(Step::Piece(piece)) => visitor(write(Target::Store).with_value(piece)),
                Some(Step::Discard(_)) | None => visitor(write(Target::Store)),
            },
            Kind::StagedWrite(_) => visitor(write(Target::StagedParts)),
            Kind::Tail(_) => visitor(write(Target::Store)),
        }
    }
}

/// A part of a staged write. Only a visitor that asks for its effects pays for the decoding.
struct EncodedPart<'a>(&'a Bytes);

impl Effects for EncodedPart<'_> {
    fn visit(&self, visitor: Visitor<'_>) {
        // The server refuses an invalid part for that reason.
        if let Ok(part) = decode_part(self.0) {
            part.visit(visitor);
        }
    }
}

impl Bounds {
    /// The ends of bounds that are not a prefix.
    #[doc(hidden)]
    pub fn ends(&self) -> (Bound<&Bytes>, Bound<&Bytes>) {
        let start =
            if self.start_exclusive { Bound::Excluded(&self.start) } else { Bound::Included(&self.start) };
        let end = match (self.end_inclusive, self.end.is_empty()) {
            (true, _) => Bound::Included(&self.end),
            (false, false) => Bound::Excluded(&self.end),
            (false, true) => Bound::Unbounded,
        };
        (start, end)
    }
}

fn target_of(bounds: Option<&Bounds>) -> Target<'_> {
    match bounds {
        None => Target::All,
        Some(bounds) if bounds.prefix => Target::Prefix(&bounds.start),
        Some(bounds) => {
            let (start, end) = bounds.ends();
            Target::Range(start.map(|key| &key[..]), end.map(|key| &key[..]))
        }
    }
}
