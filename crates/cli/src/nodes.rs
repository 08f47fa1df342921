//! The running nodes that `--endpoints` names, for verbs that work on the files of each one.
//!
//! Invariants: a verb works on the named nodes and on no other, one after the other, so that the cluster is
//! busy on one node at a time. If a node fails, the verb continues with the next one, and the command fails
//! at the end.

use std::time::Duration;

use pentad_client::Client;
use pentad_client::wire::MaintenanceProgress;
use pentad_keyspace::wait_for;

use crate::args::Global;
use crate::error::{Failure, Result};
use crate::interrupt;
use crate::output::warn;
use crate::progress::Progress;

/// The pause between two checks for Ctrl-C.
const CHECK_EVERY: Duration = Duration::from_millis(100);

/// The named nodes, and a client of their cluster.
#[derive(Debug)]
pub(crate) struct Nodes<'e> {
    client: Client,
    named: Vec<&'e str>,
}

impl<'e> Nodes<'e> {
    pub(crate) fn connect(global: &Global, endpoints: &'e [String]) -> Result<Self> {
        let client = global.client().connect_blocking(endpoints.iter().cloned())?;
        interrupt::watch()?;
        let mut named = Vec::new();
        for address in endpoints {
            if !named.contains(&address.as_str()) {
                named.push(address.as_str());
            }
        }
        Ok(Self { client, named })
    }

    /// Waits for calls of the client, and shows their progress under `label`. Ctrl-C drops the calls.
    pub(crate) fn wait<T>(
        &self,
        label: &'static str,
        call: impl AsyncFnOnce(&Client, &dyn Fn(MaintenanceProgress)) -> Result<T, pentad_client::Failure>,
    ) -> Result<T> {
        let bar = Progress::new(label, Some(0));
        let show = |done: MaintenanceProgress| bar.set(done.done_bytes, done.total_bytes);
        let mut call = std::pin::pin!(self.client.drive(call(&self.client, &show)));
        let result = loop {
            if interrupt::requested() {
                break Err(Failure::Interrupted);
            }
            if let Some(result) = wait_for(&mut call, CHECK_EVERY) {
                break result.map_err(Failure::from);
            }
        };
        bar.clear();
        result
    }

    /// Runs `work` with the address of each named node. `verb` names the work in messages.
    pub(crate) fn each(&self, verb: &str, mut work: impl FnMut(&str) -> Result<()>) -> Result<()> {
        let mut failed = Vec::new();
        for address in &self.named {
            match work(address) {
                Ok(()) => {}
                Err(Failure::Interrupted) => {
                    return Err(Failure::Interrupted.after(format!("{verb} has not finished on {address}")));
                }
                // The exit code must report the result, even if nobody reads the output.
                Err(Failure::ClosedPipe) => {}
                Err(failure) => {
                    warn(&format!("{address}: {failure}"));
                    failed.push(*address);
                }
            }
        }
        let mut members = self.client.addresses();
        members.retain(|member| !self.named.contains(&member.as_str()));
        if !members.is_empty() {
            warn(&format!(
                "{verb} works only on the nodes in --endpoints; not named there: {}",
                members.join(", ")
            ));
        }
        if failed.is_empty() {
            return Ok(());
        }
        Err(Failure::Cluster(format!("{verb} has failed on {}", failed.join(", "))))
    }
}
