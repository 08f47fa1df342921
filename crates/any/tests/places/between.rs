//! Behaviour that needs more than one backend, or an address.

use std::io::Read as _;
use std::process::Command;

use pentad_any::keyspace::wait;
use pentad_any::{AsyncDataStoreWriter, ErrorKind, Expiry, StoreEngine};

use crate::site::{Place, Site};
use crate::state::{DEADLINE, long_value};

/// Moves a short and a long entry through all `places`, and back to the first.
pub(crate) fn entries_travel_through(places: &[Place]) {
    let sites: Vec<_> = places.iter().copied().map(Site::start).collect();
    let first = sites[0].database();
    first.put_expiring("short", "value", Expiry::At(DEADLINE)).unwrap();
    wait(first.write_stream(b"long", &mut &long_value()[..])).unwrap();
    for (from, to) in sites.iter().zip(sites.iter().cycle().skip(1)) {
        let (from, to) = (from.database(), to.database());
        let tail = wait(from.copy(b"short", &to)).unwrap();
        assert!(from.contains_key("short").unwrap());
        assert!(wait(from.transfer(b"long", &to)).unwrap() > tail);
        assert_eq!(wait(from.transfer(b"long", &to)).unwrap_err().kind(), std::io::ErrorKind::NotFound);
        assert_eq!(to.entry_info("short").unwrap().unwrap().deadline, Some(DEADLINE));
    }
    let mut value = Vec::new();
    first.reader("long").unwrap().unwrap().read_to_end(&mut value).unwrap();
    assert!(value == long_value());
}

#[test]
fn entries_are_copied_and_transferred_between_places() {
    entries_travel_through(&[Place::Directory, Place::Node, Place::ClientOfThree]);
}

#[test]
fn a_transfer_between_two_handles_of_one_cluster_is_refused() {
    let site = Site::start(Place::Node);
    let (node, client) = (site.database(), pentad_any::open(site.address()).unwrap());
    node.put("key", "value").unwrap();
    assert_eq!(wait(node.transfer(b"key", &client)).unwrap_err().kind(), std::io::ErrorKind::InvalidInput);
    assert!(client.contains_key("key").unwrap());
}

/// Each copy was a new version of the source, so the transfer never ended.
#[test]
fn a_transfer_between_two_opens_of_one_directory_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let open = || pentad_any::Options::new().shared(true).open(directory.path().to_str().unwrap()).unwrap();
    let (one, other) = (open(), open());
    one.put("key", "value").unwrap();
    for refused in [one.copy(b"key", &other), one.transfer(b"key", &other)] {
        assert_eq!(wait(refused).unwrap_err().kind(), std::io::ErrorKind::InvalidInput);
    }
    assert_eq!(other.entry_info("key").unwrap().unwrap().sequence, 1);
}

/// A task of Tokio has a budget of 128 polls, and a blocking call never yields to get a new one.
#[tokio::test]
async fn blocking_calls_work_on_the_only_thread_of_a_runtime() {
    let site = tokio::task::spawn_blocking(|| Site::start(Place::Node)).await.unwrap();
    for store in [site.database(), pentad_any::open(site.address()).unwrap()] {
        let sequence = store.put_batch(&[("key".into(), "value".into())]).unwrap();
        (0..200).for_each(|_| assert_eq!(store.current_sequence(), sequence));
    }
    tokio::task::spawn_blocking(|| drop(site)).await.unwrap();
}

#[test]
fn an_address_without_a_place_is_refused_and_creates_nothing() {
    for address in ["pentad://", "pentad://host:port", "ftp://host/store", "a:7420,b:7420"] {
        assert_eq!(pentad_any::open(address).unwrap_err().kind(), ErrorKind::InvalidInput, "{address}");
    }
    assert!(["pentad:", "ftp:", "a:7420,b:7420"].iter().all(|path| !std::path::Path::new(path).exists()));
    #[cfg(not(feature = "object"))]
    assert!(pentad_any::open("s3://bucket/prefix").unwrap_err().to_string().contains("the feature `s3`"));
}

/// Runs the example of the README twice on `address`. Cargo builds it beside the tests.
pub(crate) fn run_example(address: &str, variables: &[(&str, &str)]) {
    let example = pentad_testkit::built_program("examples/anywhere");
    for _ in 0..2 {
        let output = Command::new(&example).arg(address).envs(variables.iter().copied()).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert_eq!(String::from_utf8_lossy(&output.stdout), "Some(b\"3\"), then Some(b\"2\")\n", "{error}");
        assert!(output.status.success(), "{error}");
    }
}

#[test]
fn the_example_runs_on_a_directory_and_on_a_cluster() {
    for place in [Place::Directory, Place::ClientOfThree] {
        let mut site = Site::start(place);
        site.close();
        run_example(&site.address(), &[]);
        assert_eq!(pentad_any::open(site.address()).unwrap().count("order:".."order;").unwrap(), 2);
    }
}
