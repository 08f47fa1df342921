//! The running nodes that `--endpoints` names, for `compact` and `verify`, which work on the files of each.
//!
//! Such a verb calls [`Nodes::connect`], and passes its work for one node to [`Nodes::each`]. That work sends
//! its requests through [`Nodes::wait`], which shows a progress bar and reacts to Ctrl-C.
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
use crate::terminal::interrupt;
use crate::terminal::output::warn;
use crate::terminal::progress::Progress;

/// The pause between two checks for Ctrl-C.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The named nodes, and a client of their cluster.
#[derive(Debug)]
pub(crate) struct Nodes<'e> {
    client: Client,
    /// The addresses in the order of `--endpoints`, without duplicates.
    named: Vec<&'e str>,
}

impl<'e> Nodes<'e> {
    /// Connects to the cluster. From then on, Ctrl-C stops the verb in an orderly way.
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

    /// Blocks until `call` has finished. `call` gets the client, and a callback that moves a progress bar
    /// with this `label`. Ctrl-C drops the future of `call`, and fails with [`Failure::Interrupted`].
    pub(crate) fn wait<T>(
        &self,
        label: &'static str,
        call: impl AsyncFnOnce(&Client, &dyn Fn(MaintenanceProgress)) -> Result<T, pentad_client::Failure>,
    ) -> Result<T> {
        let bar = Progress::new(label, Some(0));
        let show = |done: MaintenanceProgress| bar.set(done.done_bytes, done.total_bytes);
        // `drive` lets this thread poll a future that needs the client's Tokio runtime.
        let mut future = std::pin::pin!(self.client.drive(call(&self.client, &show)));
        let result = loop {
            if interrupt::requested() {
                break Err(Failure::Interrupted);
            }
            if let Some(result) = wait_for(&mut future, POLL_INTERVAL) {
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
                // Nobody reads the output any more. The work goes on, because the exit code must still report
                // the result of all nodes.
                Err(Failure::ClosedPipe) => {}
                Err(failure) => {
                    warn(&format!("{address}: {failure}"));
                    failed.push(*address);
                }
            }
        }
        self.warn_of_unnamed_members(verb);
        if failed.is_empty() {
            return Ok(());
        }
        Err(Failure::Cluster(format!("{verb} has failed on {}", failed.join(", "))))
    }

    /// Names the other nodes that the client knows, because the user may believe that `verb` covered them.
    fn warn_of_unnamed_members(&self, verb: &str) {
        let mut unnamed = self.client.addresses();
        unnamed.retain(|member| !self.named.contains(&member.as_str()));
        if !unnamed.is_empty() {
            warn(&format!(
                "{verb} works only on the nodes in --endpoints; not named there: {}",
                unnamed.join(", ")
            ));
        }
    }
}
