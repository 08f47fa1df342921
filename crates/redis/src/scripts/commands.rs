//! The commands EVAL, EVALSHA and SCRIPT.
//!
//! The batcher calls `perform` inside an `Attempt`. EVAL brings the source of its script. EVALSHA names a
//! cached script by its *digest*, the SHA-1 of the source, and a node that lacks the script asks the other
//! nodes. An interpreter thread then runs the script within the attempt.
//!
//! Invariant: the cache holds only scripts that compile.

use std::sync::Arc;

use bytes::Bytes;

use super::cache::{Script, digest_of};
use crate::arguments::{integer, is, shown};
use crate::databases::{Attempt, ScriptTime};
use crate::invocation::Invocation;
use crate::peers::Request;
use crate::refusal::{Outcome, Refusal, wrong};
use crate::reply::Reply;
use crate::server::Shared;

/// The longest source. The limits of a running script do not cover the compiler.
const SOURCE_BYTES_MAX: usize = 1 << 20;

/// Runs SCRIPT, or a command of the form `EVAL script key_count key... argument...`.
pub(crate) async fn perform(invocation: &Invocation, attempt: &mut Attempt) -> Outcome {
    let Invocation { command, arguments, .. } = invocation;
    let context = Arc::clone(&attempt.context);
    context.caller.may_call()?;
    if command.name == "script" {
        return manage_cache(&arguments[0], &arguments[1..], attempt).await;
    }
    let Ok(key_count) = usize::try_from(integer(&arguments[1])?) else {
        return wrong("Number of keys can't be negative");
    };
    let keys_and_arguments = &arguments[2..];
    if key_count > keys_and_arguments.len() {
        return wrong("Number of keys can't be greater than number of args");
    }
    let script = if command.name.starts_with("evalsha") {
        let missing = || Refusal::Command("NOSCRIPT No matching script. Please use EVAL.".to_owned());
        find(&context.shared, &arguments[0]).await?.ok_or_else(missing)?
    } else {
        load(&arguments[0], attempt).await?
    };
    // A script that may use its full time runs on a second thread, so that quick scripts do not wait for it.
    let interpreter = if attempt.script_time == ScriptTime::Full {
        &context.slow_interpreter
    } else {
        &context.interpreter
    };
    interpreter.run(script, Some((invocation.clone(), key_count)), attempt).await
}

/// Runs SCRIPT LOAD, SCRIPT EXISTS or SCRIPT FLUSH.
async fn manage_cache(subcommand: &[u8], arguments: &[Bytes], attempt: &mut Attempt) -> Outcome {
    if is(subcommand, "LOAD") {
        return Ok(Reply::text(load(&arguments[0], attempt).await?.digest));
    }
    let shared = &attempt.context.shared;
    if is(subcommand, "EXISTS") {
        let mut replies = Vec::with_capacity(arguments.len());
        for digest in arguments {
            replies.push(Reply::yes(find(shared, digest).await?.is_some()));
        }
        return Ok(Reply::Array(replies));
    }
    // The only remaining subcommand is FLUSH.
    match arguments {
        [] => {}
        [option] if is(option, "SYNC") || is(option, "ASYNC") => {}
        _ => return wrong("SCRIPT FLUSH only support SYNC|ASYNC option"),
    }
    shared.ask_all(Request::FlushScripts(())).await?;
    Ok(Reply::OK)
}

/// Adds a script to the cache, if it compiles.
async fn load(source: &Bytes, attempt: &mut Attempt) -> Result<Script, Refusal> {
    if source.len() > SOURCE_BYTES_MAX {
        return wrong(format!("the script has {} bytes, and the limit is {SOURCE_BYTES_MAX}", source.len()));
    }
    let script = Script { digest: digest_of(source), source: source.clone() };
    let context = Arc::clone(&attempt.context);
    if context.shared.scripts.find(&script.digest).is_none() {
        // Without an invocation, the interpreter only compiles the script.
        context.interpreter.run(script.clone(), None, attempt).await?;
        context.shared.scripts.add(&script);
    }
    Ok(script)
}

/// Looks a script up in the cache of this node, and then asks the other nodes.
async fn find(shared: &Arc<Shared>, digest: &[u8]) -> Result<Option<Script>, Refusal> {
    // `shown` turns the bytes into text. It cuts only words that are far too long for a digest.
    let digest = shown(digest).to_ascii_lowercase();
    if let Some(source) = shared.scripts.find(&digest) {
        return Ok(Some(Script { digest, source }));
    }
    let source = shared.ask_others(Request::Script(digest.clone())).await?.found.pop();
    let Some(source) = source else { return Ok(None) };
    let script = Script { digest, source };
    shared.scripts.add(&script);
    Ok(Some(script))
}
