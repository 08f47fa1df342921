//! F47: the shipped settings said `insecure = true`, and Compose gave every node the private keys of the CAs.

use std::fs;
use std::path::Path;

use pentad_testkit::{Process, free_address};

use super::certs::{Certs, done, refused};
use crate::cluster::processes::pentad_at;
use crate::support::Sandbox;

fn shipped(file: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy").join(file)).unwrap()
}

#[test]
fn f47_a_node_with_the_shipped_settings_asks_for_encryption_and_a_token() {
    let certs = Certs::new();
    let node_certs = certs.path("node");
    let node_certs = node_certs.to_str().unwrap();
    let settings = shipped("pentad.toml")
        .replace("/var/lib/pentad", "node")
        .replace("/etc/pentad/certs", node_certs)
        .replace("127.0.0.1:7420", &free_address())
        .replace("127.0.0.1:7520", &free_address());
    let sandbox = Sandbox::new();
    sandbox.write("pentad.toml", settings);
    assert!(sandbox.done(&["config", "check", "pentad.toml"]).text().ends_with("pentad.toml is valid\n"));
    let mut serve = sandbox.program(env!("CARGO_BIN_EXE_pentad"));
    let (_node, address) = Process::serve(serve.args(["serve", "--config", "pentad.toml"]));

    done(&pentad_at(&address, &["--certs", node_certs, "put", "greeting", "hello"]));
    refused(&pentad_at(&address, &["get", "greeting"]), "takes encrypted connections only");
    refused(&pentad_at(&address, &["--certs", &certs.client(), "get", "greeting"]), "without a token");
}

#[test]
fn f47_a_node_of_compose_mounts_only_its_own_certificates_and_data() {
    let compose = shipped("compose.yaml");
    let mounts = Vec::from_iter(compose.lines().filter_map(|line| line.strip_prefix("    volumes: ")));
    let of_issuer = r#"["ca:/ca", "n1-certs:/issued/n1", "n2-certs:/issued/n2", "n3-certs:/issued/n3"]"#;
    let of_nodes = ["n1", "n2", "n3"].map(|node| format!(r#"["{node}-certs:/certs:ro", "{node}:/data"]"#));
    assert_eq!(mounts[0], of_issuer);
    assert_eq!(mounts[1..], of_nodes);
}
