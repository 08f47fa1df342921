//! [`Job`]: the commands that one connection hands to a batch, and their replies.
//!
//! 1. The connection builds the job, and gives it an empty reservation in the server's memory budget.
//! 2. The batcher runs the steps, collects their replies, and grows the reservation to the size of the
//!    replies.
//! 3. The job returns with replies for its first steps, or with a [`Deferral`]. The connection removes the
//!    cause of a deferral, and submits the job again.

use std::sync::Arc;

use bytes::Bytes;
use pentad_keyspace::Error;
use pentad_keyspace::effects::{Action, Effect, Effects, Target, Visitor};
use pentad_server::accounts::Reservation;

use crate::commands::Access;
use crate::invocation::Invocation;
use crate::refusal::text_of;
use crate::reply::Reply;

/// A key that the client has named in WATCH, with its state at that time.
#[derive(Clone, Debug)]
pub(crate) struct WatchedKey {
    pub(crate) namespace: Arc<str>,
    pub(crate) key: Bytes,
    /// The sequence of the commit that had last written the key before the WATCH; `None` if the key did not
    /// exist.
    pub(crate) version: Option<u64>,
    /// The sequence of the store's last commit before the WATCH.
    pub(crate) after: u64,
}

/// The work for one reply.
#[derive(Clone, Debug)]
pub(crate) enum Step {
    /// A command outside of a MULTI block.
    Command(Invocation),
    /// The commands of a MULTI block, and the watched keys.
    Block(Vec<Invocation>, Vec<WatchedKey>),
    /// A reply that is known already. It is a step only to keep its place among the other replies.
    Answered(Reply),
}

impl Step {
    pub(super) fn commands(&self) -> &[Invocation] {
        match self {
            Self::Command(command) => std::slice::from_ref(command),
            Self::Block(commands, _) => commands,
            Self::Answered(_) => &[],
        }
    }

    pub(super) fn commands_mut(&mut self) -> &mut [Invocation] {
        match self {
            Self::Command(command) => std::slice::from_mut(command),
            Self::Block(commands, _) => commands,
            Self::Answered(_) => &mut [],
        }
    }

    /// The command of this step, if a fast path may run it: the command is outside of a block, belongs to the
    /// namespace `selected`, and has not failed in an earlier attempt.
    pub(super) fn plain_command(&self, selected: &str) -> Option<&Invocation> {
        let Self::Command(invocation) = self else { return None };
        // Both branches compare the names. The first avoids `memcmp`, which with AVX-512 is slow on the
        // dangling pointer of an empty string.
        let is_selected = if selected.is_empty() {
            invocation.namespace.is_empty()
        } else {
            *invocation.namespace == *selected
        };
        (is_selected && invocation.failure.is_none()).then_some(invocation)
    }

    /// The keys that must be unchanged for this step to run. Only a block has any.
    pub(super) fn watched(&self) -> &[WatchedKey] {
        if let Self::Block(_, watched) = self { watched } else { &[] }
    }
}

/// Steps of one connection, and their replies.
#[derive(Debug, Default)]
pub(crate) struct Job {
    pub(crate) steps: Vec<Step>,
    /// One reply for each of the first steps; the others were not executed.
    pub(crate) replies: Vec<Reply>,
    /// The reservation in the memory budget for the replies, as far as `prepaid_bytes` does not cover them.
    pub(crate) memory: Option<Reservation>,
    /// The bytes that the connection has reserved itself, after a [`Deferral::Memory`].
    pub(crate) prepaid_bytes: usize,
    /// If the steps run one by one after an error, the bytes of the replies of the earlier steps.
    pub(super) earlier_bytes: usize,
    /// Set if the job has left its batch.
    pub(crate) deferral: Option<Deferral>,
    /// Whether the job bypasses the queue, and shares its transaction with no other job.
    pub(crate) runs_alone: bool,
}

/// Why a job has left its batch. Its steps without a reply have had no effect.
#[derive(Debug)]
pub(crate) enum Deferral {
    /// The memory budget has no room for replies of this many bytes.
    Memory(usize),
    /// Its scripts have run too long for a batch that other jobs share.
    SlowScript,
    /// An exclusive transaction has locked a namespace, so the commit was refused.
    Lock,
}

impl Job {
    pub(crate) fn new(steps: Vec<Step>) -> Self {
        Self { steps, ..Self::default() }
    }

    /// The name of the job in the server's log: that of its first script command, or else of its first
    /// command.
    pub(crate) fn name(&self) -> &'static str {
        let script = self.commands().find(|invocation| invocation.command.access == Access::Script);
        match script.or_else(|| self.commands().next()) {
            Some(invocation) => invocation.command.name,
            // The job has no command, as with an empty MULTI block.
            None => "exec",
        }
    }

    /// Takes the job out of its batch. Its replies are dropped, because their writes will not be committed.
    pub(super) fn defer(&mut self, deferral: Deferral) {
        self.replies.clear();
        self.deferral = Some(deferral);
    }

    /// Reserves the memory of the replies. Defers the job and returns false if the budget has no room.
    pub(super) fn reserve_replies(&mut self) -> bool {
        let bytes = self.earlier_bytes + self.replies.iter().map(Reply::bytes).sum::<usize>();
        let unpaid_bytes = bytes.saturating_sub(self.prepaid_bytes);
        let fits = match &mut self.memory {
            Some(memory) => memory.try_resize(unpaid_bytes),
            None => true,
        };
        if !fits {
            self.defer(Deferral::Memory(bytes));
        }
        fits
    }

    pub(super) fn commands(&self) -> impl Iterator<Item = &Invocation> {
        self.steps.iter().flat_map(Step::commands)
    }

    /// Whether the job writes without reading or watching any key.
    pub(super) fn is_blind(&self) -> bool {
        self.steps.iter().all(|step| step.watched().is_empty()) && self.commands().all(Invocation::is_blind)
    }

    pub(super) fn is_read_only(&self) -> bool {
        !self.commands().any(|invocation| invocation.command.writes())
    }

    /// Gives each step `error` as its reply, except for the steps that are answered already.
    pub(crate) fn fail(&mut self, error: &Error) {
        let failure = Reply::Error(text_of(error));
        let reply = |step: &Step| match step {
            Step::Answered(reply) => reply.clone(),
            Step::Command(_) | Step::Block(..) => failure.clone(),
        };
        self.replies = self.steps.iter().map(reply).collect();
    }

    /// The size of all commands.
    pub(super) fn bytes(&self) -> usize {
        self.commands().map(Invocation::bytes).sum()
    }
}

/// Describes the job to the server's waiting room, where it waits for the end of a lock. The room needs only
/// the namespaces and the size of a job. So each command counts as a write of its whole namespace, and each
/// argument as a value.
impl Effects for Job {
    fn visit(&self, visitor: Visitor<'_>) {
        for Invocation { namespace, arguments, .. } in self.commands() {
            let effect = Effect::new(Action::Write, namespace, Target::All);
            visitor(effect);
            for value in arguments.iter() {
                visitor(Effect { value, ..effect });
            }
        }
    }
}
