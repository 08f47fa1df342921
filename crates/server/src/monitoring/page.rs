//! Renders the status page, which the HTTP route `/` serves to operators.
//!
//! `render` turns a `PageData` into HTML. The page begins with the *verdict*, a sentence that says whether
//! writes are accepted. One section each follows for the members, the recent calls, this node, the backup and
//! the events. The page works without its script, which only refreshes it.
//!
//! `Markup::raw` appends a literal of HTML, and `Markup::text` appends escaped text. The style sheet gives
//! these classes their look:
//!
//! | class | marks |
//! | --- | --- |
//! | `well`, `warned`, `ill` | a healthy state, a warning, a problem |
//! | `n` | a table cell with a number |
//! | `wide` | a table that may be wider than the screen |

use pentad_protocol::wire::{Role, Writability};

use super::amounts::{at_most, bytes, count, rate, time};
use super::markup::Markup;
use super::page_data::{Member, PageData};
use crate::backend::Place;
use crate::telemetry::Severity;

const STYLE: &str = include_str!("page.css");
const SCRIPT: &str = include_str!("page.js");

/// Renders the page. Its style and script carry `nonce`, without which the content security policy of the
/// response would block them.
pub(super) fn render(data: &PageData, nonce: &str) -> String {
    let mut page = Markup::default();
    add_head(&mut page, data, nonce);
    add_banner(&mut page, data);
    add_verdict(&mut page, data);
    add_members(&mut page, data);
    add_calls(&mut page, data);
    add_node(&mut page, data);
    add_backup(&mut page, data);
    add_events(&mut page, data);
    add_footer(&mut page, data, nonce);
    page.finish()
}

/// Opens the document, and adds its `<head>` with the title and the style.
fn add_head(page: &mut Markup, data: &PageData, nonce: &str) {
    page.raw("<!doctype html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n");
    page.raw("<meta name=\"viewport\" content=\"width=device-width\">\n");
    page.raw("<meta name=\"color-scheme\" content=\"light dark\">\n");
    page.raw("<noscript><meta http-equiv=\"refresh\" content=\"5\"></noscript>\n<title>");
    page.text(&server_name(data)).text(": ").text(verdict(data)).raw("</title>\n");
    page.raw("<style nonce=\"").text(nonce).raw("\">").raw(STYLE).raw("</style>\n</head>\n");
}

/// Opens `<body>`, adds the name, address and version of the server, and opens `<main>`.
fn add_banner(page: &mut Markup, data: &PageData) {
    page.raw("<body>\n<header>\n<h1>Pentad <span>").text(&server_name(data)).raw("</span></h1>\n<p>");
    page.text(&data.me.address).text(" · version ").text(env!("CARGO_PKG_VERSION"));
    // The script reveals the hidden alert when a refresh fails.
    page.raw("</p>\n</header>\n<p id=\"lost\" role=\"alert\" hidden>");
    page.raw("This node does not answer. The page shows its last state.</p>\n<main>\n");
}

/// Closes `<main>`, adds the links and the script, and closes the document.
fn add_footer(page: &mut Markup, data: &PageData, nonce: &str) {
    page.raw("<p class=\"note\">As of <time>")
        .text(&time(data.now))
        .raw("</time> UTC</p>\n</main>\n<footer>");
    page.raw("<a href=\"/metrics\">Metrics</a> <a href=\"/livez\">Live</a> ");
    page.raw("<a href=\"/readyz\">Ready</a></footer>\n");
    page.raw("<script nonce=\"").text(nonce).raw("\">").raw(SCRIPT).raw("</script>\n</body>\n</html>\n");
}

/// The name of the server in the title and the heading: its directory, its bucket, or its node id.
fn server_name(data: &PageData) -> String {
    match (&data.place, data.me.node_id) {
        (Place::Directory(name) | Place::Bucket(name), _) => name.clone(),
        (Place::Cluster, 0) => "a node without a cluster".to_owned(),
        (Place::Cluster, id) => format!("node {id}"),
    }
}

/// Says whether writes are accepted, in words that follow the name of the server.
fn verdict(data: &PageData) -> &'static str {
    if !data.writability.is_writable {
        "accepts no writes"
    } else if data.size.is_some_and(|size| size.is_refusing) {
        "refuses large writes"
    } else {
        "accepts writes"
    }
}

/// A warning if the store is near its size bound: it lacks the room for the last write that it refused, or
/// less than an eighth is free. A store that evicts entries makes its own room, and gets no warning.
fn size_warning(data: &PageData) -> Option<String> {
    let size = data.size.filter(|size| !size.evicts)?;
    let free_bytes = size.bytes_max.saturating_sub(size.bytes);
    let is_nearly_full = size.is_refusing || free_bytes < size.bytes_max / 8;
    is_nearly_full.then(|| {
        format!("the size bound leaves room for {}, and a write that adds more is refused", bytes(free_bytes))
    })
}

/// Adds the verdict, followed by any warnings, or by the reason why no writes are accepted.
fn add_verdict(page: &mut Markup, data: &PageData) {
    let Writability { is_writable, why_not, warning } = &data.writability;
    let mut warnings = Vec::from_iter(size_warning(data));
    if !warning.is_empty() {
        warnings.push(warning.clone());
    }
    let warning_text = warnings.join("; ");
    page.raw(match (is_writable, warning_text.is_empty()) {
        (true, true) => "<p class=\"verdict well\"><strong>",
        (true, false) => "<p class=\"verdict warned\"><strong>",
        (false, _) => "<p class=\"verdict ill\"><strong>",
    });
    match &data.place {
        Place::Cluster => page.text("The cluster"),
        Place::Directory(path) => page.text("The directory ").text(path),
        Place::Bucket(url) => page.text("The bucket ").text(url),
    };
    page.text(" ").text(verdict(data)).raw(".</strong> ");
    let details = if *is_writable { &warning_text } else { why_not };
    page.text(&sentence(details)).raw("</p>\n");
}

/// Capitalises the text and ends it with a full stop.
fn sentence(text: &str) -> String {
    if text.is_empty() {
        return String::new();
    }
    let mut letters = text.chars();
    let first = letters.next().map(|first| first.to_uppercase().to_string()).unwrap_or_default();
    let end = if text.ends_with('.') { "" } else { "." };
    format!("{first}{}{end}", letters.as_str())
}

/// Adds the table of the members, if any are known.
fn add_members(page: &mut Markup, data: &PageData) {
    if data.members.is_empty() {
        return;
    }
    page.raw("<section>\n<h2>Members</h2>\n<div class=\"wide\"><table>\n");
    page.raw("<thead><tr><th scope=\"col\">Node<th scope=\"col\">Address");
    page.raw("<th scope=\"col\">Role<th scope=\"col\">State<th scope=\"col\" class=\"n\">Entries behind");
    page.raw("<th scope=\"col\" class=\"n\">Free on disk<th scope=\"col\">Version</tr></thead>\n<tbody>\n");
    for member in &data.members {
        add_member_row(page, data, member);
    }
    page.raw("</tbody>\n</table></div>\n</section>\n");
}

/// Adds the row of one member. A member that has not answered has no `status`.
fn add_member_row(page: &mut Markup, data: &PageData, Member { member, status, health }: &Member) {
    let role = match member.role() {
        Role::Leader => "leader",
        Role::Follower => "follower",
        Role::Candidate => "candidate",
        Role::Learner => "learner",
        Role::Unspecified => "unknown",
    };
    let differs = data.differing.contains(&member.id);
    let is_healthy = status.is_some() && !differs && health.problem.is_empty();
    page.raw(if is_healthy { "<tr>" } else { "<tr class=\"ill\">" });
    page.raw("<th scope=\"row\">").text(&member.id.to_string());
    page.raw(if member.id == data.me.node_id { " <small>this node</small>" } else { "" });
    page.raw("<td>").text(&member.address);
    match status {
        None => {
            // The role is left out, because the last known role of a silent member may be outdated.
            page.raw("<td>–<td>does not answer<td class=\"n\">–<td class=\"n\">–");
        }
        Some(status) => {
            let entries_behind = data.highest_log_index.saturating_sub(status.applied_index.unwrap_or(0));
            let free = status.disk_free_bytes.map_or_else(|| "unknown".to_owned(), bytes);
            let state: &str = if differs {
                "differs from the other replicas"
            } else if health.problem.is_empty() {
                "answers"
            } else {
                &health.problem
            };
            page.raw("<td>").text(role).raw("<td>").text(state);
            page.raw("<td class=\"n\">").text(&count(entries_behind));
            page.raw("<td class=\"n\">").text(&free);
        }
    }
    page.raw("<td>").text(if health.version.is_empty() { "–" } else { &health.version }).raw("</tr>\n");
}

/// Adds the rate and the percentiles of each kind of call that occurred in the last minute.
fn add_calls(page: &mut Markup, data: &PageData) {
    page.raw("<section>\n<h2>Calls to this node in the last minute</h2>\n");
    if data.calls.is_empty() {
        page.raw("<p>None.</p>\n");
    } else {
        page.raw("<div class=\"wide\"><table>\n");
        page.raw("<thead><tr><th scope=\"col\">Call<th scope=\"col\" class=\"n\">Per second");
        page.raw(
            "<th scope=\"col\" class=\"n\">p50<th scope=\"col\" class=\"n\">p99</tr></thead>\n<tbody>\n",
        );
        for activity in &data.calls {
            page.raw("<tr><th scope=\"row\">").text(activity.call);
            page.raw("<td class=\"n\">").text(&rate(activity.per_second));
            page.raw("<td class=\"n\">").text(&at_most(activity.durations.percentile(50)));
            page.raw("<td class=\"n\">").text(&at_most(activity.durations.percentile(99))).raw("</tr>\n");
        }
        page.raw("</tbody>\n</table></div>\n");
    }
    page.raw("</section>\n");
}

/// Adds the figures of the store and of the process, if this server has the files of a store.
fn add_node(page: &mut Markup, data: &PageData) {
    let Some(stats) = &data.stats else { return };
    page.raw("<section>\n<h2>This node</h2>\n<dl>\n");
    let memory = data.process.resident_bytes.map_or_else(|| "unknown".to_owned(), bytes);
    let evicting = data.size.filter(|size| size.evicts);
    // A figure that does not apply to this store is an empty string, and is left out.
    for (name, value) in [
        ("Keys", count(stats.keys)),
        ("Size", data.size.map_or_else(String::new, |size| bytes(size.bytes))),
        ("Size bound", data.size.map_or_else(String::new, |size| bytes(size.bytes_max))),
        ("Evicted keys", evicting.map_or_else(String::new, |size| count(size.evicted_entries))),
        ("Commits per second", rate(data.applied_per_second)),
        ("Store on disk", bytes(stats.disk_bytes)),
        ("Reclaimable by compaction", bytes(stats.dead_bytes)),
        ("Free on disk", data.disk_free_bytes.map_or_else(String::new, bytes)),
        ("Puts are refused below", data.disk_kept_bytes.map_or_else(String::new, bytes)),
        ("Memory", memory),
        ("Index memory", bytes(stats.index_bytes)),
    ] {
        if !value.is_empty() {
            page.raw("<div><dt>").text(name).raw("<dd>").text(&value).raw("</div>\n");
        }
    }
    page.raw("</dl>\n");
    for warning in &stats.warnings {
        page.raw("<p class=\"ill\">").text(warning).raw("</p>\n");
    }
    page.raw("</section>\n");
}

/// Adds the state of the continuous backup, if the server has one.
fn add_backup(page: &mut Markup, data: &PageData) {
    let Some(backup) = &data.backup else { return };
    page.raw("<section>\n<h2>Backup</h2>\n");
    if !backup.is_active {
        page.raw("<p>This node keeps the backup only while it leads.</p>\n</section>\n");
        return;
    }
    page.raw("<dl>\n");
    for (name, value) in [
        ("Last commit", backup.sequence.map_or_else(|| "none yet".to_owned(), count)),
        ("Lag", format!("{} s", count(backup.lag.as_secs()))),
        ("Failures", count(backup.failures)),
    ] {
        page.raw("<div><dt>").text(name).raw("<dd>").text(&value).raw("</div>\n");
    }
    page.raw("</dl>\n");
    if let Some(error) = &backup.error {
        page.raw("<p class=\"ill\">The backup fails: ").text(error).raw("</p>\n");
    }
    page.raw("</section>\n");
}

/// Adds the events, newest first.
fn add_events(page: &mut Markup, data: &PageData) {
    page.raw("<section>\n<h2>Events <small>in UTC</small></h2>\n");
    if data.events.is_empty() {
        page.raw("<p>None since this node was started.</p>\n");
    } else {
        page.raw("<ol reversed>\n");
        for event in &data.events {
            page.raw(match event.severity {
                Severity::Info => "<li>",
                Severity::Warning => "<li class=\"ill\">",
            });
            page.raw("<time>")
                .text(&time(event.at))
                .raw("</time> ")
                .text(&sentence(&event.text))
                .raw("</li>\n");
        }
        page.raw("</ol>\n");
    }
    page.raw("</section>\n");
}

#[cfg(test)]
mod tests;
