//! The verbs reach a server at another address than the advertised one, as through a forwarded port.

use std::process::Stdio;

use pentad_testkit::{Process, free_address};

use crate::follow::{Follower, done};
use crate::support::Sandbox;

/// `backup` dialled only the advertised address.
#[test]
fn every_verb_works_through_a_forwarded_port() {
    for mode in ["--standalone", "--new-cluster"] {
        let sandbox = Sandbox::new();
        let unreachable = free_address();
        let mut command = sandbox.pentad(&["serve", mode, "--insecure", "--listen", &free_address()]);
        let (_server, address) =
            Process::serve(command.args(["--advertise", &unreachable]).stderr(Stdio::null()));
        let url = format!("pentad://{address}");
        for line in ["put a 1", "get a", "stats", "export all.jsonl", "verify", "compact", "backup single"] {
            done(&sandbox, &url, line);
        }
        for line in ["cluster status", "cluster members"] {
            done(&sandbox, &url, line);
        }
        if mode == "--new-cluster" {
            done(&sandbox, &url, "cluster snapshot");
            done(&sandbox, &url, "cluster transfer 1");
        }
        let follower = Follower::start(sandbox.pentad_on(&url, &["backup", "continuous", "--follow"]));
        follower.wait_for(1);
        done(&sandbox, "restored", "restore single");
        assert_eq!(done(&sandbox, "restored", "get a").text(), "1");
    }
}
