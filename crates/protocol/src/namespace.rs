//! `Within`: a caller that works on the keys of a namespace.
//!
//! It wraps another [`Caller`], and rewrites each call on its way:
//!
//! - A read is wrapped in a `WithinRequest`, which names the namespace.
//! - A write gets a first operation that selects the namespace. If it has conditions, it gets such a first
//!   condition too.
//! - A call about the whole store passes unchanged.
//!
//! Invariant: the namespace is named by a kind of call, operation or condition, and never by a mere field. A
//! node without support for namespaces refuses an unknown kind. It would ignore an unknown field, and use the
//! keys of the default keyspace.

use bytes::Bytes;

use crate::caller::{Caller, InterfaceLimits};
use crate::wire::{
    Condition, Failure, MembersResponse, Namespace, Operation, WithinRequest, Write, call, condition,
    operation, reply, within_request,
};

/// A [`Caller`] for the keys of one namespace; see [`Keys::in_namespace`](crate::Keys::in_namespace).
#[derive(Clone, Copy, Debug)]
pub struct Within<'n, C> {
    caller: C,
    namespace: &'n str,
}

impl<'n, C> Within<'n, C> {
    pub(crate) fn new(caller: C, namespace: &'n str) -> Self {
        Self { caller, namespace }
    }

    /// Directs a call at the namespace.
    fn in_namespace_call(&self, kind: call::Kind) -> call::Kind {
        use within_request::Kind;
        if self.namespace.is_empty() {
            // An older node without namespaces still serves the default keyspace.
            return kind;
        }
        let read = match kind {
            call::Kind::Write(mut request) => {
                if let Some(write) = &mut request.write {
                    self.select_namespace_in(write);
                }
                return call::Kind::Write(request);
            }
            call::Kind::Get(request) => Kind::Get(request),
            call::Kind::GetMulti(request) => Kind::GetMulti(request),
            call::Kind::Range(request) => Kind::Range(request),
            call::Kind::Describe(request) => Kind::Describe(request),
            call::Kind::Extent(request) => Kind::Extent(request),
            call::Kind::Batch(request) => Kind::Batch(request),
            // These calls concern the whole store, or name their namespace already.
            unchanged @ (call::Kind::PruneBatches(_)
            | call::Kind::Within(_)
            | call::Kind::Namespaces(_)
            | call::Kind::View(_)
            | call::Kind::Turn(_)) => {
                return unchanged;
            }
        };
        call::Kind::Within(WithinRequest { namespace: self.namespace.to_owned(), kind: Some(read) })
    }

    /// Makes the operations and the conditions of `write` begin in the namespace.
    fn select_namespace_in(&self, write: &mut Write) {
        let namespace = || Namespace { name: self.namespace.to_owned() };
        write.operations.insert(0, Operation { kind: Some(operation::Kind::Within(namespace())) });
        if !write.conditions.is_empty() {
            let selection = condition::Expect::Within(namespace());
            write.conditions.insert(0, Condition { key: Bytes::new(), expect: Some(selection) });
        }
    }
}

impl<C: Caller> Caller for Within<'_, C> {
    fn call(&self, kind: call::Kind) -> impl Future<Output = Result<reply::Kind, Failure>> + Send {
        self.caller.call(self.in_namespace_call(kind))
    }

    fn members(&self) -> impl Future<Output = Result<MembersResponse, Failure>> + Send {
        self.caller.members()
    }

    fn limits(&self) -> InterfaceLimits {
        self.caller.limits()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::{Consistency, GetRequest, WriteRequest};
    use crate::{Batch, Expect};

    /// Stands in for the wrapped caller. The test only rewrites calls, and sends none.
    struct Nobody;

    #[test]
    fn reads_and_writes_say_which_namespace_they_are_about() {
        let within = Within::new(Nobody, "orders");

        // A read is wrapped, and keeps its consistency.
        let request = GetRequest { consistency: Consistency::Eventual.into(), ..Default::default() };
        let get = within.in_namespace_call(call::Kind::Get(request));
        assert_eq!(get.consistency(), Consistency::Eventual);
        let call::Kind::Within(WithinRequest { namespace, kind: Some(within_request::Kind::Get(_)) }) = get
        else {
            panic!("a read is put within")
        };
        assert_eq!(namespace, "orders");

        // A write gets a selection before its one operation, and before its one condition.
        let mut batch = Batch::new();
        batch.require("a", Expect::Absent).put("a", "1");
        let request = WriteRequest { write: Some(batch.into()), ..WriteRequest::default() };
        let call::Kind::Write(rewritten) = within.in_namespace_call(call::Kind::Write(request)) else {
            panic!("a write stays one")
        };
        let write = rewritten.write.unwrap();
        let orders = Namespace { name: "orders".to_owned() };
        assert_eq!(write.operations[0].kind, Some(operation::Kind::Within(orders.clone())));
        assert_eq!(write.conditions[0].expect, Some(condition::Expect::Within(orders)));
        assert_eq!((write.operations.len(), write.conditions.len()), (2, 2));
    }
}
