//! Tests the command as a shell uses it: arguments in; output, messages, exit codes and files out.

#![forbid(unsafe_code)]

#[path = "../support/container.rs"]
mod container;
#[path = "../support/mod.rs"]
mod support;

mod backup;
mod bench;
mod both;
mod changes;
mod clock;
#[cfg(unix)]
mod cluster;
mod config;
mod endpoints;
mod endpoints_namespaces;
mod entries;
#[cfg(unix)]
mod feeds;
mod follow;
#[cfg(unix)]
mod golden;
mod health;
mod help;
mod namespaces;
mod node_files;
#[cfg(feature = "object")]
mod object;
mod process;
mod refusals;
mod repair;
#[cfg(target_os = "linux")]
mod restorable;
mod run;
mod tables;
#[cfg(target_os = "linux")]
mod terminal;
mod transfer;
mod typed;
#[cfg(unix)]
mod undo;
mod watch;
mod without_object;
