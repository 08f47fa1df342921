//! Ages a store in each place while its live data stays constant, and fails if anything else grows.
//!
//! `cargo xtask stress soak` gives each test its own process and clock. It also runs the test of [`growth`],
//! which counts work in the same way.
//!
//! In each round, the wall clock advances by two hours. A bank, a job queue, sign-ups or a streamed value
//! take turns in a new namespace, which the round then drops. Logins expire, watches report a key, and a
//! short-lived process writes a value. Segments and the retention are small, so the warm-up fills them.
//!
//! | place | store | differences |
//! | --- | --- | --- |
//! | `directory` | a shared directory | Only short-lived processes open a second store. |
//! | `server` | a served directory | A client of etcd takes leases and locks. |
//! | `cluster` | three nodes in one process | The same. A cluster ignores steps of the clock, so its logins expire in real time. |
//! | `bucket` | an object store in memory | Four writers in one process open and close the store in each round. |
//!
//! Each round counts the bytes and files on the disk, the heap, threads, descriptors and memory maps. Many
//! virtual machines cannot count instructions, so the cost of a call is the bytes that all threads allocate
//! for it. A bucket also counts requests. The number of rounds is fixed, and no measure is a time.
//!
//! After the warm-up, the soak compares each round of the last tenth with the same round of the first. A
//! measure fails if more than three quarters of those pairs grew beyond 1.3 times. Only the bytes in a bucket
//! may double, if those in a compacted copy stay level. The table shows the growth, and the median of each tenth.
//!
//! The soak does not see work that allocates nothing, a leak that stays small beside the store, or the ageing
//! of a bucket's long-lived writer. It does not count the empty object that each writer leaves.

#[path = "../places/applications/app.rs"]
mod app;
mod bucket;
mod clock;
#[path = "../places/applications/contended.rs"]
mod contended;
mod growth;
mod jobs;
mod leases;
mod measures;
mod places;
#[path = "../places/applications/probe.rs"]
mod probe;
#[path = "../../../object-backend/tests/integration/service.rs"]
#[expect(dead_code, reason = "the tests of the backend also refuse requests")]
mod service;
mod work;
mod workload;
