//! The effects of a call: which keys it uses, and how.
//!
//! An `Effect` is an `Action`, such as a read or a write, on a `Target`, such as a key or a range. A message,
//! a batch and the drafts of a transaction each list their effects by passing them to a `Visitor`. For
//! example, a batch with a condition on the version of `a` and a put of `b` lists:
//!
//! ```text
//! Write    Store       the commit itself
//! Inspect  Key("a")    the condition
//! Write    Key("b")    the put
//! ```
//!
//! A server checks a client's token against that list, and computes the size of a write from it. `written_keys`
//! takes from it the keys for the queue of turns.
//!
//! Invariant: the list has every key that the call changes, or on which its answer depends. The matches have
//! no wildcards, so a new step does not compile until it names its effects.

use std::ops::Bound;

use pentad_core::limits::clip_key;
use pentad_core::turns::{Cut, KeySet, RangeExtent, Span};

use crate::batch::{Batch, Content, Expect, Step};
use crate::direct::Drafts;
use crate::range::KeyRange;
use crate::view::Lookup;

/// One use of the store.
#[derive(Clone, Copy)]
pub struct Effect<'a> {
    pub action: Action,
    /// The empty name means the main keyspace.
    pub namespace: &'a str,
    pub target: Target<'a>,
    /// The bytes that the call carries for this effect: the value of a put or of a condition. Empty if there
    /// is no value, or if the value comes from elsewhere, as in a rename or an upload.
    pub value: &'a [u8],
    /// Whether the effect may store a value. A server uses this to limit what a restricted token puts into
    /// the internal namespaces. A delete, a new deadline and the claim of a turn store nothing. But a draft
    /// lists only the spans of its writes, so all writes of a draft count as storing.
    pub stores: bool,
}

/// The way in which a call uses its target. It decides the scope that a token needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Names the target, and learns nothing about single keys.
    Name,
    /// Learns whether keys exist, and their versions.
    Inspect,
    /// Learns values.
    Read,
    /// Writes keys, and learns no values.
    Write,
    /// Writes keys, and learns their values.
    Update,
    /// Manages the store or the cluster, for example by pruning the log.
    Administer,
}

/// The part of the store that an effect concerns.
#[derive(Clone, Copy)]
pub enum Target<'a> {
    /// No particular namespace and no key.
    Store,
    /// The keys of all namespaces together, as in the size of the store.
    AllNamespaces,
    /// The existence of the namespace.
    Namespace,
    Key(&'a [u8]),
    /// A key, and the entry that was stored under its hash without a key.
    KeyAndHash(&'a [u8]),
    /// An entry without a key.
    Keyless,
    Prefix(&'a [u8]),
    Range(Bound<&'a [u8]>, Bound<&'a [u8]>),
    /// Any entry of the namespace. A hash counts as this, because it may belong to any key.
    All,
    /// The number of keys in the namespace.
    KeyCount,
    /// One part of a write that is sent in several calls, and that a later call commits. The token must
    /// permit the part's own effects now, although they change no key yet.
    Part(&'a dyn Effects),
    /// The keys of the parts that earlier calls have sent. This call does not list them.
    StagedParts,
}

/// Receives the effects of a call, one at a time.
pub type Visitor<'v> = &'v mut dyn FnMut(Effect<'_>);

/// A call that can list its effects.
pub trait Effects {
    /// Passes each effect of the call to `visitor`.
    fn visit(&self, visitor: Visitor<'_>);

    /// Changes the call itself: each write of a [key and its hash](Target::KeyAndHash) becomes a write of the
    /// key alone. A server does this for a token that is limited to a prefix, because such a token reaches no
    /// entry without a key.
    fn narrow_to_keys(&mut self) {}
}

/// The keys that a call may change. If the call commits parts that were sent earlier, their keys are not
/// listed, and the result is the set `KeySet::unknown`.
pub fn written_keys(call: &dyn Effects) -> KeySet {
    let mut keys = KeySet::default();
    call.visit(&mut |effect| {
        if matches!(effect.target, Target::StagedParts) {
            keys = KeySet::unknown();
        } else if let Some(span) = effect.written_span() {
            keys.add(effect.namespace, span);
        }
    });
    keys
}

impl<'a> Effect<'a> {
    #[inline]
    pub fn new(action: Action, namespace: &'a str, target: Target<'a>) -> Self {
        Self { action, namespace, target, value: &[], stores: false }
    }

    /// An effect for which a token needs the right to `action`, but no right to any particular key.
    #[inline]
    pub fn on_store(action: Action) -> Self {
        Self::new(action, "", Target::Store)
    }

    /// The use of a namespace. Even a read of no key reveals whether its namespace exists.
    #[inline]
    pub fn on_namespace(namespace: &'a str) -> Self {
        Self::new(Action::Name, namespace, Target::Namespace)
    }

    /// The effect of a write that selects the namespace of its next steps. The main keyspace always exists,
    /// so selecting it reveals nothing.
    pub fn of_selection(namespace: &'a str) -> Self {
        if namespace.is_empty() { Self::on_store(Action::Name) } else { Self::on_namespace(namespace) }
    }

    #[inline]
    #[must_use]
    pub fn with_value(self, value: &'a [u8]) -> Self {
        Self { value, ..self }
    }

    /// Marks the effect as one that may store a value.
    #[inline]
    #[must_use]
    pub fn storing(self) -> Self {
        Self { stores: true, ..self }
    }

    /// The form that this effect has in a batch that [merges hashes](Batch::merges_hashes). There a key also
    /// reaches the entry under its hash, and a put by hash may reach any key.
    #[must_use]
    pub fn merging_hashes(self) -> Self {
        let target = match self.target {
            Target::Key(key) => Target::KeyAndHash(key),
            Target::Keyless => Target::All,
            other => other,
        };
        Self { target, ..self }
    }

    #[inline]
    pub fn is_write(&self) -> bool {
        matches!(self.action, Action::Write | Action::Update)
    }

    /// The range of keys that the effect may change; `None` if the effect is no write, or names no key.
    pub(crate) fn written_span(&self) -> Option<Span> {
        if !self.is_write() {
            return None;
        }
        match self.target {
            Target::Key(key) | Target::KeyAndHash(key) => Some(Cut::around(clip_key(key).to_vec().into())),
            Target::Prefix(prefix) => Some(Cut::span(&KeyRange::prefix(prefix))),
            Target::Range(start, end) => Some(Cut::span::<&[u8]>(&(start, end))),
            Target::All => Some(Cut::START..Cut::END),
            Target::Store
            | Target::AllNamespaces
            | Target::Namespace
            | Target::Keyless
            | Target::KeyCount
            | Target::Part(_)
            | Target::StagedParts => None,
        }
    }
}

impl<'a> Target<'a> {
    /// The target for the keys between two bounds.
    fn between((start, end): (Bound<&'a [u8]>, Bound<&'a [u8]>)) -> Self {
        match (start, end) {
            // If `start` is empty or has only `0xff` bytes, every key from `start` on begins with `start`.
            // The range is then a prefix.
            (Bound::Included(start), Bound::Unbounded) if start.iter().all(|byte| *byte == u8::MAX) => {
                Self::Prefix(start)
            }
            _ => Self::Range(start, end),
        }
    }
}

impl<'a> From<&'a KeyRange> for Target<'a> {
    fn from(range: &'a KeyRange) -> Self {
        Self::between(range.as_slices())
    }
}

impl<'a> From<Lookup<'a>> for Target<'a> {
    #[inline]
    fn from(lookup: Lookup<'a>) -> Self {
        match lookup {
            Lookup::Key(key) => Self::Key(key),
            Lookup::KeyOrHash(key) => Self::KeyAndHash(key),
            Lookup::Hash(_) => Self::All,
        }
    }
}

impl Effects for Effect<'_> {
    fn visit(&self, visitor: Visitor<'_>) {
        visitor(*self);
    }
}

/// A closure that passes effects to a visitor can stand in for a call.
impl<F: Fn(Visitor<'_>)> Effects for F {
    fn visit(&self, visitor: Visitor<'_>) {
        self(visitor);
    }
}

/// Lists the effects that a commit has apart from its steps. Previous values let the caller learn values, and
/// a limit on the keys lets it learn about their number.
#[inline]
pub fn visit_commit(wants_previous: bool, keys_max: Option<u64>, visitor: Visitor<'_>) {
    visitor(Effect::on_store(if wants_previous { Action::Update } else { Action::Write }));
    if keys_max.is_some() {
        visitor(Effect::new(Action::Name, "", Target::KeyCount));
    }
}

/// The effects of a batch that the main keyspace commits.
impl Effects for Batch {
    // A server computes the size of every batch from its effects. Inlining saves an indirect call of the
    // visitor for each step.
    #[inline(always)]
    fn visit(&self, visitor: Visitor<'_>) {
        visit_commit(self.previous, self.keys_max, visitor);
        self.visit_steps("", visitor);
    }

    fn narrow_to_keys(&mut self) {
        self.merges_hashes = false;
        for step in &mut self.steps {
            if let Step::DeleteWithHashed { key } = step {
                *step = Step::Delete { key: std::mem::take(key) };
            }
        }
    }
}

impl Batch {
    /// Lists the effects of the steps, if the keyspace with the name `namespace` commits the batch.
    #[inline(always)]
    pub(crate) fn visit_steps(&self, namespace: &str, visitor: Visitor<'_>) {
        if self.merges_hashes {
            visit_steps(namespace, &self.steps, &mut |effect| visitor(effect.merging_hashes()));
        } else {
            visit_steps(namespace, &self.steps, visitor);
        }
    }
}

impl Drafts<'_> {
    /// Lists the effects of a transaction's drafts, which are its buffered reads and writes in each
    /// namespace. `names` has the name of each draft's namespace. The reads count as conditions.
    pub fn visit(&self, names: &[&str], visitor: Visitor<'_>) {
        assert_eq!(names.len(), self.namespaces.len(), "each draft needs the name of its namespace");
        visitor(Effect::on_store(Action::Write));
        for (namespace, draft) in names.iter().zip(&self.namespaces) {
            visitor(Effect::of_selection(namespace));
            if !draft.reads.is_empty() {
                visitor(Effect::on_store(Action::Inspect));
            }
            let reads = draft.reads.spans(RangeExtent::PartRead).map(|span| (Action::Inspect, span));
            let writes = draft.writes.spans().map(|span| (Action::Write, span));
            for (action, span) in reads.chain(writes).filter(|(_, span)| !span.is_empty()) {
                let effect = Effect::new(action, namespace, Target::between(Cut::borrowed_bounds(&span)));
                visitor(Effect { stores: effect.is_write(), ..effect });
            }
        }
        // `self.steps` has further steps, such as the puts into the catalog of tables. They follow the
        // drafts, so they begin in the namespace of the last draft.
        visit_steps(names.last().unwrap_or(&""), &self.steps, visitor);
    }
}

/// Lists the effects of steps that begin in `namespace`.
#[inline(always)]
pub(crate) fn visit_steps<'a>(mut namespace: &'a str, steps: &'a [Step], visitor: Visitor<'_>) {
    for step in steps {
        let effect = move |action, target| Effect::new(action, namespace, target);
        let write = move |target| effect(Action::Write, target);
        match step {
            Step::InNamespace(name) => {
                namespace = name;
                visitor(Effect::of_selection(name));
            }
            // The outcome of a condition reveals the state of its keys.
            Step::When { key, expect: Expect::Value(value) } => {
                visitor(effect(Action::Read, Target::Key(key)).with_value(value));
            }
            Step::When { key, expect: Expect::Absent | Expect::Present | Expect::Unmodified(_) } => {
                visitor(effect(Action::Inspect, Target::Key(key)));
            }
            Step::WhenRange { range, .. } => visitor(effect(Action::Inspect, range.into())),
            Step::Put { key, value, .. } => {
                visitor(write(Target::Key(key)).storing().with_value(bytes_of(value)))
            }
            Step::PutHashed { value, .. } => {
                visitor(write(Target::Keyless).storing().with_value(bytes_of(value)))
            }
            Step::Delete { key } | Step::SetExpiry { key, .. } => visitor(write(Target::Key(key))),
            Step::DeleteWithHashed { key } => visitor(write(Target::KeyAndHash(key))),
            Step::DeleteHashed { .. } => visitor(write(Target::All)),
            Step::DeleteRange { range } => visitor(write(range.into())),
            Step::Increment { key, .. } | Step::SaturatingIncrement { key, .. } => {
                visitor(effect(Action::Update, Target::Key(key)).storing())
            }
            Step::Rename { from, to } => {
                visitor(write(Target::Key(from)));
                visitor(write(Target::Key(to)).storing());
            }
            Step::DropNamespace(name) => visitor(Effect::new(Action::Write, name, Target::All)),
        }
    }
}

/// The bytes that travel with the batch.
#[inline]
fn bytes_of(content: &Content) -> &[u8] {
    match content {
        Content::Bytes(bytes) => bytes,
        Content::Staged(_) => &[],
    }
}
