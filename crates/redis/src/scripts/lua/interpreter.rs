//! The thread that runs the scripts of one token and database.
//!
//! Invariants: no script runs on a worker of the node, so a slow one delays no heartbeat. The attempt moves to
//! the thread and back, so a command of a script costs no context switch. Each command passes the check of the
//! token.

use std::sync::{Arc, Mutex, mpsc};
use std::time::Instant;

use pentad_keyspace::{Error, ErrorKind, Result};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use super::sandbox::{Sandbox, TIME_MAX};
use crate::batcher::check_size;
use crate::commands::{Access, perform, perform_stateless};
use crate::databases::{Attempt, ScriptTime, namespace_of};
use crate::invocation::Invocation;
use crate::permission;
use crate::pubsub::Message;
use crate::refusal::{Outcome, Refusal, wrong};
use crate::reply::Reply;
use crate::request::{Name, Request};
use crate::scripts::cache::Script;
use crate::server::locked;

/// The compiler of Luau recurses up to 1,000 levels, with large frames in a build without optimisation.
const STACK_BYTES: usize = 32 << 20;

/// An EVAL and the number of its keys; `None` to compile the script only.
type Call = Option<(Invocation, usize)>;

/// A script for the thread to run. The thread returns the attempt through `done`.
struct Task {
    script: Script,
    call: Call,
    attempt: Attempt,
    done: oneshot::Sender<(Attempt, Outcome)>,
}

/// The thread starts with the first script, and ends with this value.
#[derive(Default)]
pub(crate) struct Interpreter(Mutex<Option<mpsc::Sender<Task>>>);

impl Interpreter {
    /// Runs a script. After [`Refusal::Store`], the caller has to drop the attempt.
    pub(in crate::scripts) async fn run(&self, script: Script, call: Call, attempt: &mut Attempt) -> Outcome {
        let (done, answer) = oneshot::channel();
        let is_sent = self.thread()?.send(Task { script, call, attempt: attempt.take(), done }).is_ok();
        if is_sent && let Ok((returned, outcome)) = answer.await {
            *attempt = returned;
            return outcome;
        }
        *locked(&self.0) = None;
        Err(Error::new(ErrorKind::Other, "the thread for scripts has ended; nothing was written").into())
    }

    /// The channel to the thread. Starts the thread if it is not running.
    fn thread(&self) -> Result<mpsc::Sender<Task>> {
        let mut thread = locked(&self.0);
        if let Some(tasks) = &*thread {
            return Ok(tasks.clone());
        }
        let (sender, tasks) = mpsc::channel::<Task>();
        let runtime = Handle::current();
        let work = move || {
            let mut sandbox = None;
            for Task { script, call, mut attempt, done } in tasks {
                let outcome = run(&mut sandbox, &runtime, &script, call, &mut attempt);
                // The connection may have ended.
                drop(done.send((attempt, outcome)));
            }
        };
        let builder = std::thread::Builder::new().name("pentad-scripts".to_owned()).stack_size(STACK_BYTES);
        builder.spawn(work).map_err(|error| Error::wrap(ErrorKind::Other, error))?;
        Ok(thread.insert(sender).clone())
    }
}

/// Compiles and runs a script. `kept` holds the sandbox between scripts, as long as the sandbox is reusable.
fn run(
    kept: &mut Option<Sandbox>,
    runtime: &Handle,
    script: &Script,
    call: Call,
    attempt: &mut Attempt,
) -> Outcome {
    let sandbox = kept.take().map_or_else(Sandbox::new, Ok);
    let mut sandbox =
        sandbox.map_err(|error| Error::new(ErrorKind::Other, format!("cannot start Lua: {error}")))?;
    let outcome = sandbox.compile(script).and_then(|function| {
        let Some((Invocation { command, arguments, mut namespace, .. }, key_count)) = call else {
            return Ok(Reply::OK);
        };
        let begun = Instant::now();
        let time = if let ScriptTime::Left(left) = attempt.script_time { left } else { TIME_MAX };
        let execute = |request| runtime.block_on(execute(request, &mut namespace, command.writes(), attempt));
        let keys_and_arguments = arguments[2..].split_at(key_count);
        let outcome = sandbox.run(&function, &script.digest, keys_and_arguments, time, execute);
        if attempt.script_time != ScriptTime::Full {
            let left = time.saturating_sub(begun.elapsed());
            attempt.script_time = if left.is_zero() { ScriptTime::Exceeded } else { ScriptTime::Left(left) };
        }
        outcome
    });
    if sandbox.is_reusable() {
        *kept = Some(sandbox);
    }
    outcome
}

/// Executes one command of a script.
async fn execute(
    request: Request,
    namespace: &mut Arc<str>,
    may_write: bool,
    attempt: &mut Attempt,
) -> Outcome {
    match request.name {
        Name::Missing => return wrong("Please specify at least one argument for this redis lib call"),
        Name::Unknown(_) => return wrong("Unknown Redis command called from script"),
        Name::Known(_) => {}
    }
    let invocation = Invocation::parse(request, namespace)
        .or_else(|_: Refusal| wrong("Wrong number of args calling Redis command from script"))?;
    permission::check(&attempt.context.caller, &invocation)?;
    attempt.held_bytes += invocation.bytes();
    check_size(attempt)?;
    let Invocation { command, arguments, .. } = &invocation;
    match (command.access, command.name) {
        (_, name) if !may_write && (command.writes() || name == "publish") => {
            wrong("Write commands are not allowed from read-only scripts.")
        }
        (_, "ping" | "echo" | "time") => perform_stateless(&invocation),
        (_, "select") => {
            *namespace = namespace_of(&arguments[0])?;
            Ok(Reply::OK)
        }
        (_, "publish") => {
            attempt.messages.push(Message::new(namespace, &arguments[0], &arguments[1]));
            Ok(Reply::count(attempt.context.shared.channels.subscribers(&arguments[0])))
        }
        (Access::Connection | Access::Script, _) => wrong("This Redis command is not allowed from script"),
        _ => perform(&invocation, attempt).await,
    }
}
