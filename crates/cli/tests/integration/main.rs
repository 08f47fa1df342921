//! Tests the command as a shell uses it: arguments in; output, messages, exit codes and files out.

#![forbid(unsafe_code)]

#[path = "../support/container.rs"]
mod container;
#[path = "../support/mod.rs"]
mod support;

mod backup;
mod bench;
mod both;
#[cfg(unix)]
mod bus_error;
mod changes;
mod clock;
#[cfg(unix)]
mod cluster;
mod columns;
mod config;
mod copy;
#[cfg(unix)]
mod descriptors;
mod endpoints;
mod endpoints_namespaces;
mod entries;
mod exports;
mod health;
mod help;
#[cfg(target_os = "linux")]
mod large_value;
mod namespaces;
mod node_files;
#[cfg(feature = "object")]
mod object;
mod refusals;
mod repair;
mod rows;
mod run;
mod saved;
#[cfg(unix)]
mod signals;
mod simd_r_drive;
mod tree;
mod typed;
mod waiting;
mod watch;
#[cfg(not(feature = "object"))]
mod without_object;
