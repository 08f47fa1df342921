//! `cluster init`: turns a closed store into the first node of a new cluster.

use pentad_cluster_backend::Node;
use serde_json::json;

use crate::args::Global;
use crate::error::Result;
use crate::terminal::output::Output;

pub(super) fn run(global: &Global) -> Result<()> {
    let path = global.store()?;
    let is_changed = Node::grow(path)?;
    let path = path.display();
    let mut output = Output::new();
    if global.json {
        output.json(&json!({ "changed": is_changed }))?;
    } else if is_changed {
        output.line(&format!(
            "{path} is now the first node of a cluster. Start it with `pentad serve --store {path}` and \
             --certs or --insecure. Other nodes join it with empty directories. The backups of the cluster need a \
             new backup directory"
        ))?;
    } else {
        output.line(&format!("{path} is a node already; nothing was changed"))?;
    }
    output.finish()
}
