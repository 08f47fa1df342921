//! Runs the verb that the arguments select, and converts its result to an exit code.

use std::process::ExitCode;

use crate::args::{Arguments, Verb};
use crate::error::Result;
use crate::{exit, settings, verbs};

/// Runs the command line of this process.
pub fn main() -> ExitCode {
    pentad_engine::report_bus_errors();
    let variables: Vec<_> = std::env::vars_os().collect();
    let line = settings::command_line(std::env::args_os().collect(), &variables);
    exit::report(line.and_then(|line| run(Arguments::parse_or_exit(&line))))
}

fn run(mut arguments: Arguments) -> Result<()> {
    arguments.global.find_endpoints()?;
    let global = &arguments.global;
    match &arguments.verb {
        Verb::Import(arguments) => verbs::import::run(global, arguments),
        Verb::Export(arguments) => verbs::export::run(global, arguments),
        Verb::Copy(arguments) => verbs::copy::run(global, arguments),
        Verb::Get(arguments) => verbs::get::run(global, arguments),
        Verb::Put(arguments) => verbs::put::run(global, arguments),
        Verb::Del(arguments) => verbs::del::run(global, arguments),
        Verb::Info(arguments) => verbs::info::run(global, arguments),
        Verb::Expire(arguments) => verbs::expire::run(global, arguments),
        Verb::Incr(arguments) => verbs::incr::run(global, arguments),
        Verb::Txn(arguments) => verbs::txn::run(global, arguments),
        Verb::Scan(arguments) => verbs::scan::run(global, arguments),
        Verb::Log(arguments) => verbs::log::run(global, arguments),
        Verb::Watch(arguments) => verbs::watch::run(global, arguments),
        Verb::Prune(arguments) => verbs::prune::run(global, arguments),
        Verb::Stats(arguments) => verbs::stats::run(global, arguments),
        Verb::Verify => verbs::verify::run(global),
        Verb::Repair(arguments) => verbs::repair::run(global, arguments),
        Verb::Compact(arguments) => verbs::compact::run(global, arguments),
        Verb::Namespaces(arguments) => verbs::namespaces::run(global, arguments),
        Verb::Backup(arguments) => verbs::backup::take(global, arguments),
        Verb::Backups(arguments) => verbs::backup::list(global, arguments),
        Verb::Restore(arguments) => verbs::restore::run(global, arguments),
        Verb::Serve(arguments) => verbs::serve::run(global, arguments),
        Verb::Cluster(arguments) => verbs::cluster::run(global, arguments),
        Verb::Config(arguments) => verbs::config::run(global, arguments),
        Verb::Completions(arguments) => verbs::completions::run(arguments),
        Verb::Certs(arguments) => verbs::certs::run(global, arguments),
        Verb::Token(arguments) => verbs::token::run(global, arguments),
        Verb::Bench(arguments) => verbs::bench::run(global, arguments),
    }
}
