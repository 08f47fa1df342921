//! Calls in their complete form, and the conversions from and to the released form.
//!
//! Many messages have two Rust types with the same encoding. The *released* type in [`wire`] is public and
//! never changes. The *complete* type in [`wire::complete`](crate::wire::complete) has every field and
//! variant of this version, and clients and nodes use it inside. So a released call takes this way:
//!
//! 1. It is widened to the complete form, which cannot fail.
//! 2. [`CompleteCaller::call_complete`] executes it.
//! 3. The reply is narrowed to the released form, which drops the newer fields.
//!
//! In this file, `call`, `condition`, `operation` and `reply` are the complete modules; the released modules
//! have the prefix `wire::`.
//!
//! Invariant: a conversion moves keys and values, and copies none.

use crate::staging;
use crate::wire::complete::{self, call, condition, operation, reply};
use crate::wire::{self, Consistency, Failure, FailureKind};

/// Executes every call of the protocol, while a [`Caller`](crate::Caller) knows only the released calls. For
/// the other crates of Pentad.
#[doc(hidden)]
pub trait CompleteCaller: Send + Sync {
    /// Executes one call. The reply has the kind of the call.
    fn call_complete(&self, kind: call::Kind) -> impl Future<Output = Result<reply::Kind, Failure>> + Send;

    /// Executes a call in its released form. A write that does not fit into one message is uploaded in
    /// several steps, and then committed at once.
    fn call_released(
        &self,
        kind: wire::call::Kind,
    ) -> impl Future<Output = Result<wire::reply::Kind, Failure>> + Send {
        async move {
            match kind.into() {
                call::Kind::Write(request) => {
                    let result = staging::write(self, request).await?;
                    Ok(wire::reply::Kind::Write(result.into()))
                }
                kind => self.call_complete(kind).await?.try_into(),
            }
        }
    }
}

impl call::Kind {
    /// Whether the call goes through the log of the cluster.
    pub fn is_write(&self) -> bool {
        matches!(self, Self::Write(_) | Self::PruneBatches(_))
    }

    /// The consistency that a call needs. A write sees the latest commit.
    pub fn consistency(&self) -> Consistency {
        match self {
            Self::Get(request) => request.consistency(),
            Self::GetMulti(request) => request.consistency(),
            Self::Range(request) => request.consistency(),
            Self::Describe(request) => request.consistency(),
            Self::Extent(request) => request.consistency(),
            Self::Batch(request) => request.consistency(),
            Self::Namespaces(request) => request.consistency(),
            Self::View(request) => request.consistency(),
            // `Within` wraps a read in a namespace.
            Self::Within(request) => match &request.kind {
                Some(read) => read.consistency(),
                None => Consistency::Linearizable,
            },
            Self::Write(_) | Self::PruneBatches(_) | Self::Turn(_) => Consistency::Linearizable,
        }
    }
}

/// Implements `From` for pairs of a released and a complete enum. Each listed variant becomes the variant of
/// the same name.
macro_rules! widen {
    ($($from:ty => $to:ty { $($variant:ident),* })*) => {$(
        impl From<$from> for $to {
            fn from(released: $from) -> Self {
                // A pattern cannot begin with `$from::`, so the type needs an alias.
                type Released = $from;
                match released {
                    $(Released::$variant(inner) => Self::$variant(inner.into()),)*
                }
            }
        }
    )*};
}

widen! {
    wire::call::Kind => call::Kind {
        Write, Get, GetMulti, Range, Describe, Extent, Batch, PruneBatches, Within, Namespaces
    }
    wire::condition::Expect => condition::Expect { Absent, Present, Value, UnmodifiedSince, Within }
    wire::operation::Kind => operation::Kind {
        Put, Delete, DeleteRange, Increment, SetExpiry, Rename, Within, MakeNamespace, DropNamespace
    }
}

impl From<wire::Call> for complete::Call {
    fn from(wire::Call { number, timeout_ms, kind }: wire::Call) -> Self {
        Self { number, timeout_ms, kind: kind.map(Into::into) }
    }
}

impl From<wire::WriteRequest> for complete::WriteRequest {
    fn from(wire::WriteRequest { write, request }: wire::WriteRequest) -> Self {
        Self { write: write.map(Into::into), request, ..Self::default() }
    }
}

impl From<wire::Write> for complete::Write {
    fn from(wire::Write { conditions, operations, previous, always, keys_max }: wire::Write) -> Self {
        let conditions = conditions
            .into_iter()
            .map(|wire::Condition { key, expect }| complete::Condition {
                key,
                expect: expect.map(Into::into),
            })
            .collect();
        let operations = operations
            .into_iter()
            .map(|operation| complete::Operation { kind: operation.kind.map(Into::into) })
            .collect();
        Self { conditions, operations, previous, always, keys_max, merges_hashes: false }
    }
}

impl From<operation::Kind> for complete::Operation {
    fn from(kind: operation::Kind) -> Self {
        Self { kind: Some(kind) }
    }
}

impl From<complete::Write> for call::Kind {
    fn from(write: complete::Write) -> Self {
        Self::Write(complete::WriteRequest { write: Some(write), ..Default::default() })
    }
}

impl From<complete::WriteResult> for wire::WriteResult {
    fn from(result: complete::WriteResult) -> Self {
        let complete::WriteResult { applied, sequence, deleted, counter, renewed, previous, .. } = result;
        Self { applied, sequence, deleted, counter, renewed, previous }
    }
}

impl TryFrom<reply::Kind> for wire::reply::Kind {
    type Error = Failure;

    fn try_from(reply: reply::Kind) -> Result<Self, Failure> {
        Ok(match reply {
            reply::Kind::Failure(failure) => Self::Failure(failure),
            reply::Kind::Write(result) => Self::Write(result.into()),
            reply::Kind::Get(response) => Self::Get(response),
            reply::Kind::GetMulti(response) => Self::GetMulti(response),
            reply::Kind::Range(response) => Self::Range(response),
            reply::Kind::Describe(response) => Self::Describe(response),
            reply::Kind::Extent(response) => Self::Extent(response),
            reply::Kind::Batch(response) => Self::Batch(response),
            reply::Kind::PruneBatches(result) => Self::PruneBatches(result),
            reply::Kind::Namespaces(response) => Self::Namespaces(response),
            // No released call gets these replies.
            reply::Kind::View(_) | reply::Kind::Turn(_) => {
                let is_write = false;
                return Err(Failure::wrong_reply(is_write));
            }
        })
    }
}

impl From<complete::Reply> for wire::Reply {
    fn from(complete::Reply { number, kind }: complete::Reply) -> Self {
        // A reply without a released form becomes a failure.
        let kind = kind.map(|kind| kind.try_into().unwrap_or_else(wire::reply::Kind::Failure));
        Self { number, kind }
    }
}

impl complete::Write {
    /// The *level* of this write: the highest level among its conditions and operations. Level 0 is the first
    /// protocol, and level 1 has the later additions. The leader accepts a write only if every member of the
    /// cluster knows its level.
    pub fn level(&self) -> u32 {
        let expectations = self.conditions.iter().filter_map(|condition| condition.expect.as_ref());
        let condition_levels = expectations.map(condition_level);
        let operation_levels = self.kinds().map(operation_level);
        condition_levels.chain(operation_levels).max().unwrap_or(0)
    }

    /// The kind of each operation. It skips an operation whose kind this version cannot decode.
    pub fn kinds(&self) -> impl Iterator<Item = &operation::Kind> {
        self.operations.iter().filter_map(|operation| operation.kind.as_ref())
    }
}

fn condition_level(expect: &condition::Expect) -> u32 {
    use condition::Expect;
    match expect {
        Expect::Absent(_)
        | Expect::Present(_)
        | Expect::Value(_)
        | Expect::UnmodifiedSince(_)
        | Expect::Within(_) => 0,
        Expect::Range(_) | Expect::StagedValue(_) => 1,
    }
}

fn operation_level(kind: &operation::Kind) -> u32 {
    use operation::Kind;
    match kind {
        Kind::Put(_)
        | Kind::Delete(_)
        | Kind::DeleteRange(_)
        | Kind::Increment(_)
        | Kind::SetExpiry(_)
        | Kind::Rename(_)
        | Kind::Within(_)
        | Kind::MakeNamespace(_)
        | Kind::DropNamespace(_) => 0,
        Kind::PutHashed(_)
        | Kind::DeleteWithHashed(_)
        | Kind::DeleteHashed(_)
        | Kind::PutStaged(_)
        | Kind::Stage(_)
        | Kind::StagedWrite(_)
        | Kind::Tail(_) => 1,
    }
}

#[doc(hidden)]
impl Failure {
    /// The refusal of a call that `node` does not know.
    pub fn needs_upgrade(node: &str) -> Self {
        let text = format!("this call needs a newer version of Pentad: upgrade {node}; nothing was done");
        Self::new(FailureKind::Unsupported, text).with_action(format!("upgrade {node}"))
    }

    /// Whether the call failed because the answering node does not know a kind of call, condition or
    /// operation in it. Older nodes say this only in the text of the failure.
    pub fn is_of_older_node(&self) -> bool {
        self.kind() == FailureKind::Unsupported && self.message.contains("is the client newer")
    }
}
