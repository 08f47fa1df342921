//! Lists the [effects](pentad_keyspace::effects) of each call: which keys it uses, and how.
//!
//! A call passes its effects to a visitor, one at a time. A server checks them against the client's token, and
//! takes the size and the written keys of a write from them. For example:
//!
//! ```text
//! get "a"                       Read   Key("a")
//! put "a" if "b" is absent      Write  Store,   Inspect  Key("b"),   Write  Key("a")
//! ```
//!
//! `Inspect` reveals the existence or the version of a key, but not its value. The target `Store` asks for
//! the right to an action, without any particular key.
//!
//! Invariant: the matches have no wildcards, so a new kind of call or operation does not compile until it
//! names its effects. A kind that this version cannot decode has no effects, because the server refuses it.

use std::ops::Bound;

use bytes::Bytes;
use pentad_keyspace::effects::{Action, Effect, Effects, Target, Visitor, visit_commit};

use crate::staging::decode_part;
use crate::wire::{
    Bounds, TurnRequest, WithinRequest, Write, WriteRequest, call, condition::Expect, operation::Kind,
    stage::Step, within_request::Kind as ReadKind,
};

/// The name of the default keyspace, which a call uses unless it selects a namespace.
const DEFAULT_KEYSPACE: &str = "";

impl Effects for call::Kind {
    fn visit(&self, visitor: Visitor<'_>) {
        let read = |target| Effect::new(Action::Read, DEFAULT_KEYSPACE, target);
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
            Self::Describe(describe) => {
                visitor(Effect::new(Action::Inspect, DEFAULT_KEYSPACE, Target::Key(&describe.key)))
            }
            // The extent is the number of keys and the range of retained commits. Clients that only write
            // need it too, so it is no read. The reply counts only the keys that the token covers.
            Self::Extent(_) => visitor(Effect::on_namespace(DEFAULT_KEYSPACE)),
            // A commit from the batch log may have any key.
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

/// A read in a namespace has the effects of the plain read, and also reveals whether the namespace exists.
impl Effects for WithinRequest {
    fn visit(&self, visitor: Visitor<'_>) {
        visitor(Effect::on_namespace(&self.namespace));
        let mut add = |action, target| visitor(Effect::new(action, &self.namespace, target));
        match &self.kind {
            Some(ReadKind::Get(get)) => add(Action::Read, Target::Key(&get.key)),
            Some(ReadKind::GetMulti(get)) => {
                for key in &get.keys {
                    add(Action::Read, Target::Key(key));
                }
            }
            Some(ReadKind::Range(range)) => add(Action::Read, target_of(range.bounds.as_ref())),
            Some(ReadKind::Describe(describe)) => add(Action::Inspect, Target::Key(&describe.key)),
            Some(ReadKind::Batch(_)) => add(Action::Read, Target::All),
            Some(ReadKind::Extent(_)) | None => {}
        }
    }
}

/// A turn holds back the other writers of its keys, so it counts as a write of these keys.
impl Effects for TurnRequest {
    fn visit(&self, visitor: Visitor<'_>) {
        visitor(Effect::on_store(Action::Write));
        // The request has its first namespace in fields of its own, and all further namespaces in `others`.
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
        // If the write merges hashes, each effect on a key also covers the entry under the hash of that key.
        let visitor: Visitor<'_> =
            if self.merges_hashes { &mut |effect| visitor(effect.merging_hashes()) } else { visitor };
        visit_conditions(self, visitor);
        visit_operations(self, visitor);
    }

    /// Keeps the deletes and puts by key away from the entries that are stored under a hash alone.
    fn narrow_to_keys(&mut self) {
        self.merges_hashes = false;
        for operation in &mut self.operations {
            if let Some(Kind::DeleteWithHashed(delete)) = &mut operation.kind {
                operation.kind = Some(Kind::Delete(std::mem::take(delete)));
            }
        }
    }
}

/// Visits the effects of the conditions. The outcome of a condition reveals the state of its keys, so it
/// counts as an inspection, or as a read if it compares a value.
fn visit_conditions(write: &Write, visitor: Visitor<'_>) {
    let mut namespace = DEFAULT_KEYSPACE;
    for condition in &write.conditions {
        let on_key = move |action| Effect::new(action, namespace, Target::Key(&condition.key));
        let effect = match &condition.expect {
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
        };
        visitor(effect);
    }
}

/// Visits the effects of the operations. `Within` selects the namespace of the operations that follow it.
fn visit_operations(message: &Write, visitor: Visitor<'_>) {
    let mut namespace = DEFAULT_KEYSPACE;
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
            // A hash may belong to any key.
            Kind::DeleteHashed(_) => visitor(write(Target::All)),
            Kind::DeleteRange(delete) => visitor(write(target_of(delete.bounds.as_ref()))),
            // An increment returns the sum, so it writes the key and also reveals its value.
            Kind::Increment(crate::wire::Increment { key, .. })
            | Kind::CheckedIncrement(crate::wire::CheckedIncrement { key, .. }) => {
                visitor(Effect::new(Action::Update, namespace, Target::Key(key)).storing())
            }
            Kind::SetExpiry(set) => visitor(write(Target::Key(&set.key))),
            Kind::Rename(rename) => {
                visitor(write(Target::Key(&rename.from)));
                visitor(write(Target::Key(&rename.to)).storing());
            }
            Kind::MakeNamespace(made) => visitor(Effect::new(Action::Write, &made.name, Target::Namespace)),
            Kind::DropNamespace(dropped) => visitor(Effect::new(Action::Write, &dropped.name, Target::All)),
            // A step of an upload changes no key yet. The operations in a part of a write need their rights
            // already. A piece of a value and a pack have no keys.
            Kind::Stage(stage) => match &stage.step {
                Some(Step::Part(part)) => {
                    let encoded = EncodedPart(part);
                    let effect = Effect::new(Action::Write, DEFAULT_KEYSPACE, Target::Part(&encoded));
                    visitor(effect.with_value(part));
                }
                Some(Step::Piece(piece) | Step::Pack(piece)) => {
                    visitor(write(Target::Store).with_value(piece))
                }
                Some(Step::Discard(_)) | None => visitor(write(Target::Store)),
            },
            Kind::StagedWrite(_) => visitor(write(Target::StagedParts)),
            Kind::Tail(_) => visitor(write(Target::Store)),
        }
    }
}

/// A part of a write that is uploaded in several steps. It is decoded only if a visitor asks for its effects.
struct EncodedPart<'a>(&'a Bytes);

impl Effects for EncodedPart<'_> {
    fn visit(&self, visitor: Visitor<'_>) {
        // An invalid part has no effects, because the server refuses it anyway.
        if let Ok(part) = decode_part(self.0) {
            part.visit(visitor);
        }
    }
}

impl Bounds {
    /// The start and the end of the range. Only for bounds that are not a prefix.
    #[doc(hidden)]
    pub fn ends(&self) -> (Bound<&Bytes>, Bound<&Bytes>) {
        let start =
            if self.start_exclusive { Bound::Excluded(&self.start) } else { Bound::Included(&self.start) };
        let end = if self.end_inclusive {
            Bound::Included(&self.end)
        } else if self.end.is_empty() {
            Bound::Unbounded
        } else {
            Bound::Excluded(&self.end)
        };
        (start, end)
    }
}

/// The keys that `bounds` select. A message without bounds selects all keys.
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
