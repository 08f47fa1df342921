//! Tests that `bench` does its work, and leaves the data of the user alone.

use crate::both::Both;
use crate::run::Ran;

#[test]
fn bench_runs_every_workload_and_leaves_nothing_behind() {
    let both = Both::new();
    let line = ["bench", "--rows", "1500", "--time", "20ms", "--clients", "2", "--json"];
    let local: Ran = both.sandbox.pentad_on("scratch", &line).output().unwrap().into();
    for ran in [local, both.remote(&line, b"")] {
        assert_eq!((ran.code, &*ran.errors), (0, ""));
        let results = ran.json();
        let names: Vec<_> = results.iter().map(|result| result["workload"].as_str().unwrap()).collect();
        assert_eq!(names, ["load", "A", "B", "C", "F", "D", "E"]);
        assert!(results[1..].iter().all(|result| result["missed"] == 0), "{results:?}");
        assert!(results[3]["reads"]["count"].as_u64() >= Some(2) && results[3]["writes"]["count"] == 0);
    }
    assert!(!both.sandbox.path("scratch").exists());
    assert_eq!(both.remote(&["namespaces"], b"").text(), "");
    assert_eq!(both.remote(&["scan"], b"").text(), "first\t1\n");

    let paced = both.remote(&[&line[..], &["--rate", "1", "--workloads", "a", "--reads", "0"]].concat(), b"");
    assert_eq!(paced.json()[1]["writes"]["count"], 1);

    let refused = both.local(&line, b"");
    assert!(refused.code != 0 && refused.errors.contains("needs a new directory"), "{refused:?}");
    assert_eq!(both.local(&["scan"], b"").text(), "first\t1\n");
}
