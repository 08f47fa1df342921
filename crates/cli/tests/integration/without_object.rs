//! A build without object storage refuses URLs, and does not take them for directories.

use crate::run::Ran;
use crate::support::Sandbox;

#[test]
fn a_url_is_refused_with_the_feature_that_it_needs() {
    let sandbox = Sandbox::new();
    sandbox.done(&["put", "k", "v"]);
    let url = "s3://id:secret@bucket/a";
    for (store, arguments) in [
        (url, &["put", "k", "v"][..]),
        (url, &["get", "k"]),
        (url, &["verify"]),
        (url, &["compact"]),
        (url, &["backup", "saved"]),
        (url, &["restore", "saved"]),
        ("store", &["export", url]),
        ("store", &["backup", url]),
        ("store", &["backups", url]),
        ("new", &["import", url]),
        ("new", &["restore", url]),
    ] {
        let ran = Ran::from(sandbox.pentad_on(store, arguments).output().unwrap());
        assert_eq!(ran.code, 2, "{ran:?}");
        assert!(ran.errors.contains("--features s3") && !ran.errors.contains("secret"), "{ran:?}");
    }
    assert_eq!(std::fs::read_dir(sandbox.path("")).unwrap().count(), 1);
}
