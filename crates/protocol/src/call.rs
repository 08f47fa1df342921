//! The properties of a call that clients and servers both need: whether it writes, its consistency, and the level
//! of the protocol that it requires.

use crate::wire::{self, Consistency, Failure, FailureKind, call, condition, operation, within_request};

/// The level of the steps of a pack, and of the operations that keep a deadline.
pub const LEVEL_5: u32 = 5;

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

impl within_request::Kind {
    /// The consistency of a read in a namespace.
    fn consistency(&self) -> Consistency {
        match self {
            Self::Get(request) => request.consistency(),
            Self::GetMulti(request) => request.consistency(),
            Self::Range(request) => request.consistency(),
            Self::Describe(request) => request.consistency(),
            Self::Extent(request) => request.consistency(),
            Self::Batch(request) => request.consistency(),
        }
    }
}

impl From<operation::Kind> for wire::Operation {
    fn from(kind: operation::Kind) -> Self {
        Self { kind: Some(kind) }
    }
}

impl From<wire::Write> for call::Kind {
    fn from(write: wire::Write) -> Self {
        Self::Write(wire::WriteRequest { write: Some(write), ..Default::default() })
    }
}

impl wire::Write {
    /// The highest level among the conditions and operations of this write. Level 0 is the first protocol.
    /// The leader accepts a write only if every member of the cluster knows its level.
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
        Kind::Stage(wire::Stage { step: Some(wire::stage::Step::Pack(_)), .. }) => LEVEL_5,
        // Every member must know the operations in a part. `check_write` refuses a part that does not decode.
        Kind::Stage(wire::Stage { step: Some(wire::stage::Step::Part(part)), .. }) => {
            crate::decode_part(part).map_or(1, |part| part.level().max(1))
        }
        Kind::CheckedIncrement(_) => LEVEL_5,
        Kind::Put(wire::Put { expiry: Some(expiry), .. })
        | Kind::PutStaged(wire::PutStaged { expiry: Some(expiry), .. })
        | Kind::SetExpiry(wire::SetExpiry { expiry: Some(expiry), .. })
            if matches!(expiry.when, Some(wire::expiry::When::Keep(_))) =>
        {
            LEVEL_5
        }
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
impl wire::StatusResponse {
    /// Refuses a server from before 0.1.3. It lacks calls and guarantees on which later versions rely.
    pub fn check_version(&self) -> Result<(), Failure> {
        if !matches!(self.version.as_str(), "0.1.0" | "0.1.1" | "0.1.2") {
            return Ok(());
        }
        let text = format!(
            "the server runs Pentad {}, and this program needs 0.1.3 or later; upgrade the server to 0.1.3 first, \
             or stop it for the upgrade",
            self.version
        );
        Err(Failure::new(FailureKind::Mismatch, text))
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
