//! `Interpreter`: a thread that runs the scripts of one token and database, one at a time.
//!
//! A script runs inside an `Attempt`:
//!
//! 1. `Interpreter::run` sends the script and the attempt to the thread, and waits.
//! 2. The thread compiles and runs the script in its *sandbox*, a Lua state that it keeps between scripts.
//! 3. For each `redis.call`, the thread runs the command on the attempt, and blocks until the reply is there.
//! 4. The thread sends the attempt back, with the reply of the script.
//!
//! Invariants: no script runs on a worker of the node, so a slow script delays no heartbeat. The attempt
//! moves to the thread and back, so a command of a script costs no context switch. Each command passes the
//! check of the token.

use std::sync::{Arc, Mutex, mpsc};
use std::time::{Duration, Instant};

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

/// The stack of the thread. The compiler of Luau recurses up to 1,000 levels, with large frames in a build
/// without optimisation.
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

/// The handle of the thread. The thread starts with the first script, and ends once this value is dropped.
#[derive(Default)]
pub(crate) struct Interpreter {
    /// The channel to the thread; `None` while no thread runs.
    sender: Mutex<Option<mpsc::Sender<Task>>>,
}

impl Interpreter {
    /// Runs a script. After [`Refusal::Store`], the caller has to drop the attempt, which may be half done.
    pub(in crate::scripts) async fn run(&self, script: Script, call: Call, attempt: &mut Attempt) -> Outcome {
        let (done, answer) = oneshot::channel();
        let is_sent = self.task_sender()?.send(Task { script, call, attempt: attempt.take(), done }).is_ok();
        if is_sent && let Ok((returned, outcome)) = answer.await {
            *attempt = returned;
            return outcome;
        }
        // The thread has died, and the attempt is lost with it. The next script starts a new thread.
        *locked(&self.sender) = None;
        Err(Error::new(ErrorKind::Other, "the thread for scripts has ended; nothing was written").into())
    }

    /// The channel to the thread. Starts the thread if it is not running.
    fn task_sender(&self) -> Result<mpsc::Sender<Task>> {
        let mut current_sender = locked(&self.sender);
        if let Some(sender) = &*current_sender {
            return Ok(sender.clone());
        }
        let (sender, tasks) = mpsc::channel::<Task>();
        let runtime = Handle::current();
        let work = move || {
            let mut sandbox = None;
            for Task { script, call, mut attempt, done } in tasks {
                let outcome = compile_and_run(&mut sandbox, &runtime, &script, call, &mut attempt);
                // The connection may have ended.
                drop(done.send((attempt, outcome)));
            }
        };
        let builder = std::thread::Builder::new().name("pentad-scripts".to_owned()).stack_size(STACK_BYTES);
        builder.spawn(work).map_err(|error| Error::wrap(ErrorKind::Other, error))?;
        Ok(current_sender.insert(sender).clone())
    }
}

/// Compiles a script, and runs it if there is a `call`. `kept_sandbox` holds the sandbox between scripts, as
/// long as the sandbox is reusable.
fn compile_and_run(
    kept_sandbox: &mut Option<Sandbox>,
    runtime: &Handle,
    script: &Script,
    call: Call,
    attempt: &mut Attempt,
) -> Outcome {
    let mut sandbox = match kept_sandbox.take() {
        Some(sandbox) => sandbox,
        None => Sandbox::new()
            .map_err(|error| Error::new(ErrorKind::Other, format!("cannot start Lua: {error}")))?,
    };
    let outcome = sandbox.compile(script).and_then(|function| {
        let Some((Invocation { command, arguments, mut namespace, .. }, key_count)) = call else {
            return Ok(Reply::OK);
        };
        let begun = Instant::now();
        let time_limit = if let ScriptTime::Left(left) = attempt.script_time { left } else { TIME_MAX };
        // EVAL_RO and EVALSHA_RO may not write.
        let may_write = command.writes();
        let execute =
            |request| runtime.block_on(execute_command(request, &mut namespace, may_write, attempt));
        // The first two arguments are the script and the number of keys.
        let keys_and_arguments = arguments[2..].split_at(key_count);
        let outcome = sandbox.run(&function, &script.digest, keys_and_arguments, time_limit, execute);
        spend_script_time(attempt, time_limit, begun);
        outcome
    });
    if sandbox.is_reusable() {
        *kept_sandbox = Some(sandbox);
    }
    outcome
}

/// If the scripts of the job share their time, leaves them the part of `time_limit` that this script has not
/// used since `begun`.
fn spend_script_time(attempt: &mut Attempt, time_limit: Duration, begun: Instant) {
    if attempt.script_time != ScriptTime::Full {
        let left = time_limit.saturating_sub(begun.elapsed());
        attempt.script_time = if left.is_zero() { ScriptTime::Exceeded } else { ScriptTime::Left(left) };
    }
}

/// Executes one command of a script. `namespace` is the script's current database, which its SELECT changes.
async fn execute_command(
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
    // The commands count towards the memory limit of the attempt.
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
            // The message goes out after the commit, so the reply counts only this node's current
            // subscribers.
            attempt.messages.push(Message::new(namespace, &arguments[0], &arguments[1]));
            Ok(Reply::count(attempt.context.shared.channels.subscribers(&arguments[0])))
        }
        (Access::Connection | Access::Script, _) => wrong("This Redis command is not allowed from script"),
        _ => perform(&invocation, attempt).await,
    }
}
