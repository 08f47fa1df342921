//! Runs the verb that the arguments select, and converts its result to an exit code.

use std::ffi::OsString;
use std::process::ExitCode;

use crate::args::settings;
use crate::args::{Arguments, Verb};
use crate::error::Result;
use crate::exit;
use crate::verbs;

/// Runs the command line of this process.
pub fn main() -> ExitCode {
    pentad_engine::report_bus_errors();
    pentad_any::on_warning(|text| crate::terminal::output::warn(&format!("warning: {text}")));
    let variables: Vec<_> = std::env::vars_os().collect();
    let line = settings::command_line(std::env::args_os().collect(), &variables);
    exit::report(line.and_then(|line| run(Arguments::parse_or_exit(&line), &variables)))
}

fn run(mut arguments: Arguments, variables: &[(OsString, OsString)]) -> Result<()> {
    arguments.find_store(variables)?;
    arguments.check_encryption_key()?;
    let global = &arguments.global;
    match &arguments.verb {
        Verb::Import(arguments) => verbs::import::run(global, arguments),
        Verb::Export(arguments) => verbs::export::run(global, arguments),
        Verb::Copy(arguments) => verbs::copy::run(global, arguments),
        Verb::Get(arguments) => verbs::keys::get::run(global, arguments),
        Verb::Put(arguments) => verbs::keys::put::run(global, arguments),
        Verb::Del(arguments) => verbs::keys::del::run(global, arguments),
        Verb::Info(arguments) => verbs::keys::info::run(global, arguments),
        Verb::Expire(arguments) => verbs::keys::expire::run(global, arguments),
        Verb::Incr(arguments) => verbs::keys::incr::run(global, arguments),
        Verb::Txn(arguments) => verbs::keys::txn::run(global, arguments),
        Verb::Scan(arguments) => verbs::keys::scan::run(global, arguments),
        Verb::Log(arguments) => verbs::history::log::run(global, arguments),
        Verb::Watch(arguments) => verbs::history::watch::run(global, arguments),
        Verb::Undo(arguments) => verbs::history::undo::run(global, arguments),
        Verb::Feeds(arguments) => verbs::history::feeds::run(global, arguments),
        Verb::Prune(arguments) => verbs::history::prune::run(global, arguments),
        Verb::Stats(arguments) => verbs::maintenance::stats::run(global, arguments),
        Verb::Bound(arguments) => verbs::maintenance::bound::run(global, arguments),
        Verb::Verify => verbs::maintenance::verify::run(global),
        Verb::Repair(arguments) => verbs::maintenance::repair::run(global, arguments),
        Verb::Compact(arguments) => verbs::maintenance::compact::run(global, arguments),
        Verb::Tables(arguments) => verbs::keys::tables::run(global, arguments),
        Verb::Namespaces(arguments) => verbs::keys::namespaces::run(global, arguments),
        Verb::Backup(arguments) => verbs::maintenance::backup::take(global, arguments),
        Verb::Backups(arguments) => verbs::maintenance::backups::run(global, arguments),
        Verb::Restore(arguments) => verbs::maintenance::restore::run(global, arguments),
        Verb::Key(arguments) => crate::place::bucket::run_key(global, arguments),
        Verb::Serve(arguments) => verbs::node::serve::run(global, arguments),
        Verb::Cluster(arguments) => verbs::cluster::run(global, arguments),
        Verb::Config(arguments) => verbs::node::config::run(global, arguments),
        Verb::Completions(arguments) => verbs::completions::run(arguments),
        Verb::Certs(arguments) => verbs::node::certs::run(global, arguments),
        Verb::Token(arguments) => verbs::node::token::run(global, arguments),
        Verb::Bench(arguments) => verbs::bench::run(global, arguments),
    }
}
