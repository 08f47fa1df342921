//! Tests of the simulated disk. For each rule, some seed must lose what may be lost, and no seed may lose
//! what must survive.

mod crashes;
mod faults;
mod files;
mod shorthand;
