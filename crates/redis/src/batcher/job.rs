//! [`Job`]: the commands that one connection hands to a batch, and their replies.

use std::sync::Arc;

use bytes::Bytes;
use pentad_keyspace::Error;
use pentad_keyspace::effects::{Action, Effect, Effects, Target, Visitor};
use pentad_server::accounts::Reservation;

use crate::commands::Access;
use crate::invocation::Invocation;
use crate::refusal::text_of;
use crate::reply::Reply;

/// A key of WATCH.
#[derive(Clone, Debug)]
pub(crate) struct WatchedKey {
    pub(crate) namespace: Arc<str>,
    pub(crate) key: Bytes,
    /// The commit that had written the key; `None` if the key did not exist.
    pub(crate) version: Option<u64>,
    /// The last commit before the WATCH.
    pub(crate) after: u64,
}

/// The work for one reply.
#[derive(Clone, Debug)]
pub(crate) enum Step {
    Command(Invocation),
    /// The commands of a MULTI block, and the watched keys.
    Block(Vec<Invocation>, Vec<WatchedKey>),
    /// A reply that only waits for the earlier ones.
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

    /// The command, if it is outside of a block, belongs to the database `selected`, and has not failed.
    pub(super) fn plain_command(&self, selected: &str) -> Option<&Invocation> {
        let Self::Command(invocation) = self else { return None };
        // With AVX-512, `memcmp` is slow on the dangling pointer of an empty string.
        let is_selected = if selected.is_empty() {
            invocation.namespace.is_empty()
        } else {
            *invocation.namespace == *selected
        };
        (is_selected && invocation.failure.is_none()).then_some(invocation)
    }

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
    /// Covers the replies beyond `prepaid_bytes`, which the connection has reserved itself.
    pub(crate) memory: Option<Reservation>,
    pub(crate) prepaid_bytes: usize,
    /// The bytes of the replies from earlier transactions of this job.
    pub(super) earlier_bytes: usize,
    pub(crate) deferral: Option<Deferral>,
    /// Whether the job bypasses the queue.
    pub(crate) runs_alone: bool,
}

/// Why a job has left its batch. Its steps without a reply have had no effect.
#[derive(Debug)]
pub(crate) enum Deferral {
    /// The budget has no room for replies of this size.
    Memory(usize),
    SlowScript,
    /// An exclusive transaction has turned its commit away.
    Lock,
}

impl Job {
    pub(crate) fn new(steps: Vec<Step>) -> Self {
        Self { steps, ..Self::default() }
    }

    /// The name of the job in the log: its first script, or else its first command.
    pub(crate) fn name(&self) -> &'static str {
        let script = self.commands().find(|invocation| invocation.command.access == Access::Script);
        script.or_else(|| self.commands().next()).map_or("exec", |invocation| invocation.command.name)
    }

    pub(super) fn defer(&mut self, deferral: Deferral) {
        self.replies.clear();
        self.deferral = Some(deferral);
    }

    /// Reserves the memory of the replies. Defers the job and returns false if the budget has no room.
    pub(super) fn reserve_replies(&mut self) -> bool {
        let bytes = self.earlier_bytes + self.replies.iter().map(Reply::bytes).sum::<usize>();
        let unpaid_bytes = bytes.saturating_sub(self.prepaid_bytes);
        let fits = self.memory.as_mut().is_none_or(|memory| memory.try_resize(unpaid_bytes));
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

    pub(crate) fn fail(&mut self, error: &Error) {
        let failure = Reply::Error(text_of(error));
        let reply = |step: &Step| match step {
            Step::Answered(reply) => reply.clone(),
            Step::Command(_) | Step::Block(..) => failure.clone(),
        };
        self.replies = self.steps.iter().map(reply).collect();
    }

    pub(super) fn bytes(&self) -> usize {
        self.commands().map(Invocation::bytes).sum()
    }
}

/// The effects are approximate, because the waiting room needs only the namespaces and the size of a job.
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
