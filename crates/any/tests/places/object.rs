//! The same for a bucket. `cargo xtask object` runs these tests.

use crate::between::entries_travel_through;
use crate::site::Place;
use crate::state::State;

#[test]
fn f16_f17_a_bucket_behaves_like_every_place() {
    crate::check(Place::Bucket, &State::OF_ONE_COPY);
}

#[test]
fn f16_f17_a_served_bucket_behaves_like_every_place() {
    crate::check(Place::ServedBucket, &[State::Pruned, State::Expired, State::NewLeader]);
}

#[test]
fn f31_f32_applications_run_on_a_bucket() {
    crate::applications::check(Place::Bucket);
}

#[test]
fn f31_f32_applications_run_on_a_served_bucket() {
    crate::applications::check(Place::ServedBucket);
}

#[test]
fn tables_migrate_in_a_bucket() {
    crate::migrations::check(Place::Bucket);
}

#[test]
fn asynchronous_calls_work_in_a_bucket() {
    crate::asynchronous::check(Place::Bucket);
}

/// The restore verified one bucket, and opened another, empty one.
#[test]
fn a_bucket_in_memory_takes_no_part_in_backups() {
    let (site, backups) = (crate::site::Site::start(Place::Bucket), tempfile::tempdir().unwrap());
    site.database().backup(backups.path()).unwrap();
    for error in [
        site.database().backup("memory:///").unwrap_err(),
        pentad_any::Store::restore(backups.path(), "memory:///").unwrap_err(),
        pentad_any::open("memory:///").unwrap().backup(backups.path()).unwrap_err(),
    ] {
        assert_eq!(error.kind(), pentad_any::ErrorKind::Unsupported, "{error}");
    }
}

#[test]
fn entries_are_copied_and_transferred_through_a_bucket() {
    entries_travel_through(&[Place::Directory, Place::Bucket, Place::Node]);
}

#[cfg(feature = "s3")]
#[path = "../../../object-backend/tests/integration/server.rs"]
#[expect(dead_code, reason = "the tests of the backend also kill the server")]
mod server;

#[cfg(feature = "s3")]
mod bucket {
    use super::server::{KEY_ID, SECRET_KEY, Server};

    #[test]
    fn the_example_runs_on_s3() {
        let Some(server) = Server::start("the_example_runs_on_s3") else { return };
        let (address, endpoint) = (format!("{}/shop", server.url()), server.endpoint());
        let variables = [
            ("AWS_ENDPOINT_URL", &*endpoint),
            ("AWS_REGION", "us-east-1"),
            ("AWS_ACCESS_KEY_ID", KEY_ID),
            ("AWS_SECRET_ACCESS_KEY", SECRET_KEY),
        ];
        crate::between::run_example(&address, &variables);
        let store = pentad_any::Options::new().bucket(server.options()).open(address).unwrap();
        assert_eq!(store.count("order:".."order;").unwrap(), 2);
    }
}
