//! Tests the command as a process: signals, file descriptors, memory and locks.

#[cfg(unix)]
mod beside;
mod bus_error;
#[cfg(unix)]
mod descriptors;
#[cfg(unix)]
mod large_value;
#[cfg(unix)]
mod signals;
mod waiting;
