//! Determines whether a cluster accepts writes, which operators need to know first. `cluster status` and
//! `cluster members` print it as their first line.

use pentad_client::Failure;
use pentad_client::wire::MembersResponse;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Writability {
    /// `None` if unknown.
    pub(super) is_writable: Option<bool>,
    /// Why the cluster accepts no writes, or why that is unknown; empty if it accepts writes.
    pub(super) why_not: String,
    /// A condition that may soon prevent writes; empty if there is none.
    pub(super) warning: String,
}

impl Writability {
    pub(super) fn sentence(&self) -> String {
        match self.is_writable {
            Some(true) if self.warning.is_empty() => "the cluster accepts writes".to_owned(),
            Some(true) => format!("the cluster accepts writes; {}", self.warning),
            Some(false) => format!("the cluster accepts no writes: {}", self.why_not),
            None => format!("it is unknown whether the cluster accepts writes: {}", self.why_not),
        }
    }
}

/// The writability according to a request for the members. It is unknown if that request has failed, or if
/// its answer does not say.
pub(super) fn of(answer: Result<MembersResponse, Failure>) -> Writability {
    let unknown = |why_not| Writability { is_writable: None, why_not, warning: String::new() };
    match answer {
        Ok(MembersResponse { writability: Some(reported), .. }) => Writability {
            is_writable: Some(reported.is_writable),
            why_not: reported.why_not,
            warning: reported.warning,
        },
        Ok(_) => unknown("the node has not reported it".to_owned()),
        Err(failure) => unknown(failure.message),
    }
}
