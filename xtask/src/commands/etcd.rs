//! Installs Kubernetes, Patroni and CoreDNS, and runs them on three nodes with TLS.

use clap::Args;

use crate::commands::published;
use crate::error::Result;
use crate::run::Task;
use crate::workspace::Workspace;

const USUAL_PARTS: [&str; 3] = ["coredns", "kubernetes", "patroni"];

/// The options of `etcd`.
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// `many-resources` runs three API servers with 500 custom resources; `bench` measures one beside etcd
    #[arg(value_name = "PART", default_values = USUAL_PARTS, value_parser = ["coredns", "kubernetes", "patroni", "many-resources", "bench"])]
    parts: Vec<String>,
}

pub(crate) fn check(workspace: &Workspace) -> Result<String> {
    perform(workspace, &Arguments { parts: USUAL_PARTS.map(str::to_owned).into() })
}

pub(crate) fn perform(workspace: &Workspace, Arguments { parts }: &Arguments) -> Result<String> {
    let parts = Vec::from_iter(parts.iter().map(String::as_str));
    let command = if parts.iter().all(|part| USUAL_PARTS.contains(part)) {
        published::command(workspace)?
    } else {
        published::optimised_command(workspace)?
    };
    let python = published::install(workspace, "etcd")?.join("programs/bin/python");
    let arguments = [&["-B", "interop/clients/etcd-programs/try_all.py"], &parts[..]].concat();
    Task::program(python, &arguments).directory(workspace.root()).variable("PENTAD", &command).run()?;
    Ok(parts.join(", "))
}
