//! The size bound of a directory, a server and a cluster, as the command and the clients of Redis meet it.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;

use pentad_any::{Batch, Client, ErrorKind, Options, SizeBound, Store};
use pentad_testkit::{PATIENCE, free_address, until};

use super::processes::{Processes, pentad_at};
use crate::run::Ran;
use crate::support::Sandbox;

const BOUND: &str = "100000";
const VALUE: [u8; 1000] = [b'v'; 1000];

fn key(number: usize) -> String {
    format!("key{number:04}")
}

/// With a long deadline, because a busy machine may need more than the default for a large write.
fn connect(cluster: &Processes) -> Store {
    let options = Options::new().cluster(Client::builder().deadline(PATIENCE));
    Store::open_with(format!("pentad://{}", cluster.endpoints()), &options).unwrap()
}

#[test]
fn the_verb_bound_sets_and_removes_the_size_bound_of_a_directory() {
    let sandbox = Sandbox::new();
    let put = |key| sandbox.run(&["put", key, &"v".repeat(40_000), "--namespace", "cache"]);
    sandbox.done(&["bound", BOUND]);
    assert_eq!(["a", "b", "c"].map(|key| put(key).code), [0, 0, 3]);
    assert!(put("c").errors.contains("size bound of 100000 bytes"));
    let stats = &sandbox.done(&["stats", "--json"]).json()[0];
    assert_eq!((&stats["bound"]["size_max"], &stats["namespaces"][1]["keys"]), (&100_000.into(), &2.into()));
    assert_eq!(stats["bound"]["size_bytes"], 2 * (12 + 1 + 40_000));
    assert!(sandbox.done(&["stats"]).text().contains("namespace       \"cache\": 2 keys, about 78.2 KiB\n"));
    sandbox.done(&["bound", BOUND, "--evict"]);
    assert_eq!(put("c").code, 0);
    sandbox.done(&["bound", "none"]);
    assert_eq!(put("d").code, 0);
    assert_eq!(sandbox.done(&["scan", "--keys", "--namespace", "cache"]).text(), "b\nc\nd\n");
    for arguments in [&["bound", "none", "--evict"][..], &["bound", "5"], &["serve", "--insecure", "--evict"]]
    {
        assert_eq!(sandbox.run(arguments).code, 2, "{arguments:?}");
    }
}

#[test]
fn the_verb_bound_names_the_option_of_a_running_server() {
    let sandbox = Sandbox::new();
    let path = sandbox.path("served").display().to_string();
    let _leader = pentad_engine::Options::new().shared(true).open(&path).unwrap();
    let mut cluster = Processes::new();
    cluster.add_in("node", &["--new-cluster"]);
    for path in [path, cluster.path("node").display().to_string()] {
        let ran = Ran::from(sandbox.pentad_on(&path, &["bound", BOUND]).output().unwrap());
        assert!(ran.code == 2 && ran.errors.contains("serve --size-max"), "{ran:?}");
    }
}

#[test]
fn a_bucket_refuses_a_size_bound_by_name() {
    let sandbox = Sandbox::new();
    let url = format!("file://{}", sandbox.path("bucket").display());
    let refused =
        Store::open_with(&url, &Options::new().size_bound(SizeBound::evicting(1 << 20))).unwrap_err();
    assert!(refused.kind() == ErrorKind::Unsupported && refused.to_string().contains("`size_bound`"));
    let serve = ["serve", "--insecure", "--size-max", BOUND];
    for (arguments, name) in [(&["bound", BOUND][..], "size bound"), (&serve, "--size-max")] {
        let ran = Ran::from(sandbox.pentad_on(&url, arguments).output().unwrap());
        assert!(ran.code == 2 && ran.errors.contains(name), "{ran:?}");
    }
}

#[test]
fn a_server_and_a_node_refuse_at_the_size_bound_and_keep_deleting() {
    for kind in ["--standalone", "--new-cluster"] {
        let (mut cluster, address) = (Processes::new(), free_address());
        cluster.add(&[kind, "--size-max", BOUND, "--redis", &address]);
        let store = connect(&cluster);
        let refusal = |number| Some((number, store.put(key(number), &VALUE[..]).err()?));
        let (count, error) = (0..200).find_map(refusal).unwrap();
        assert!((95..=99).contains(&count) && error.kind() == ErrorKind::DiskFull, "{count}: {error}");
        store.put(key(0), &VALUE[..]).unwrap();
        let mut link = BufReader::new(TcpStream::connect(&address).unwrap());
        let mut redis = |line: &str| {
            link.get_mut().write_all(format!("{line}\r\n").as_bytes()).unwrap();
            let mut reply = String::new();
            link.read_line(&mut reply).unwrap();
            reply
        };
        let set = format!("SET new {}", "v".repeat(1500));
        let refused = redis(&set);
        assert!(refused.starts_with("-OOM ") && refused.contains("size bound"), "{refused}");
        // The refusal once failed all later writes of its batch. Each empty line fetches the next reply.
        let pipeline = format!("{set}\r\nSET key0000 {}", "w".repeat(VALUE.len()));
        assert!(redis(&pipeline).starts_with("-OOM "));
        assert_eq!(redis(""), "+OK\r\n");
        assert_eq!(redis("DEL key0000 key0001"), ":2\r\n");
        assert_eq!(redis(&set), "+OK\r\n");
    }
}

/// The leader took the whole length of a staged write for growth, so it refused a long batch of deletes.
#[test]
fn a_staged_write_counts_towards_the_size_bound_by_its_operations() {
    let mut cluster = Processes::new();
    cluster.add(&["--new-cluster", "--size-max", BOUND]);
    let store = connect(&cluster);
    store.put("old", vec![0; 60_000]).unwrap();
    // More than one message can hold.
    let mut deletes = Batch::new();
    (0..1100).for_each(|number| _ = deletes.delete(key(number) + &"k".repeat(62_000)));
    let mut growing = deletes.clone();
    growing.put("new", vec![0; 60_000]);
    assert_eq!(store.commit(growing).unwrap_err().kind(), ErrorKind::DiskFull);
    deletes.delete("old");
    assert_eq!(store.commit(deletes).unwrap().deleted, 1);
}

#[test]
fn every_replica_sees_the_evictions_at_the_size_bound() {
    let cluster = Processes::new().with_three(&["--size-max", BOUND, "--evict"]);
    let store = connect(&cluster);
    let leases = store.open_namespace("etcd-leases").unwrap();
    leases.put("kept", "").unwrap();
    std::thread::scope(|scope| {
        for thread in 0..8 {
            let store = &store;
            scope.spawn(move || {
                (0..40).for_each(|at| drop(store.put(key(8 * at + thread), &VALUE[..]).unwrap()))
            });
        }
    });
    (1000..1100).for_each(|number| drop(store.put(key(number), &VALUE[..]).unwrap()));
    let left = usize::try_from(store.stats().unwrap().keys).unwrap();
    assert!((90..=98).contains(&left), "{left}");
    let expected = String::from_iter((1100 - left..1100).map(|number| key(number) + "\n"));
    for node in &cluster.nodes {
        let scan = || pentad_at(&node.address, &["scan", "--keys", "--consistency", "eventual"]).stdout;
        until("the replica has the newest keys and no others", || scan() == expected.as_bytes());
    }
    assert!(leases.get("kept").unwrap().is_some());
}
