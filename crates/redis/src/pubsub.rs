//! Published messages and keyspace notifications.
//!
//! | file | contents |
//! | --- | --- |
//! | `channels` | the subscriptions of this node |
//! | `mailbox` | the messages that wait for one connection |
//! | `notifier` | turns the commits of the replica into notifications |
//! | `journal` | the event names of the commits that this node has made |

mod channels;
mod journal;
mod mailbox;
mod notifier;

pub(crate) use channels::{Channels, Message, Subscription, SubscriptionKind, receives_notifications};
pub(crate) use journal::{CommitEvents, Events, EventsQuery, Journal};
pub(crate) use mailbox::Mailbox;
pub(crate) use notifier::Notifier;
