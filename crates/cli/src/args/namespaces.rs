//! `--namespace`, and the verb `namespaces`.

use clap::Args;

use super::Global;

/// Arguments of `namespaces`.
#[derive(Args, Debug)]
pub(crate) struct NamespacesArgs {
    /// Drop this namespace and all its keys
    #[arg(long, value_name = "NAME")]
    pub(crate) drop: Option<String>,
}

impl Global {
    /// The namespace that the verb works on, unless it is the main keyspace.
    pub(crate) fn namespace(&self) -> Option<&str> {
        self.namespace.as_deref()
    }
}
