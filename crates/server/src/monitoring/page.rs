//! Renders the status page. It works without its script, which only refreshes it.

use pentad_protocol::wire::{Role, Writability};

use super::amounts::{at_most, bytes, count, rate, time};
use super::markup::Markup;
use super::page_data::{Member, PageData};
use crate::backend::Place;
use crate::telemetry::Severity;

const STYLE: &str = include_str!("page.css");
const SCRIPT: &str = include_str!("page.js");

/// Renders the page. Style and script carry `nonce`.
pub(super) fn render(data: &PageData, nonce: &str) -> String {
    let mut page = Markup::default();
    page.raw("<!doctype html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n");
    page.raw("<meta name=\"viewport\" content=\"width=device-width\">\n<meta name=\"color-scheme\" content=\"light dark\">\n");
    page.raw("<noscript><meta http-equiv=\"refresh\" content=\"5\"></noscript>\n<title>");
    page.text(&name(data))
        .text(": ")
        .text(verdict(data))
        .raw("</title>\n<style nonce=\"")
        .text(nonce)
        .raw("\">");
    page.raw(STYLE)
        .raw("</style>\n</head>\n<body>\n<header>\n<h1>Pentad <span>")
        .text(&name(data))
        .raw("</span></h1>\n<p>");
    page.text(&data.me.address).text(" · version ").text(env!("CARGO_PKG_VERSION"));
    page.raw("</p>\n</header>\n<p id=\"lost\" role=\"alert\" hidden>This node does not answer. The page shows its last state.</p>\n<main>\n");
    writes(&mut page, data);
    members(&mut page, data);
    calls(&mut page, data);
    node(&mut page, data);
    backup(&mut page, data);
    events(&mut page, data);
    page.raw("<p class=\"note\">As of <time>")
        .text(&time(data.now))
        .raw("</time> UTC</p>\n</main>\n<footer>");
    page.raw("<a href=\"/metrics\">Metrics</a> <a href=\"/livez\">Live</a> <a href=\"/readyz\">Ready</a></footer>\n");
    page.raw("<script nonce=\"").text(nonce).raw("\">").raw(SCRIPT).raw("</script>\n</body>\n</html>\n");
    page.finish()
}

fn name(data: &PageData) -> String {
    match (&data.place, data.me.node_id) {
        (Place::Directory(name) | Place::Bucket(name), _) => name.clone(),
        (Place::Cluster, 0) => "a node without a cluster".to_owned(),
        (Place::Cluster, id) => format!("node {id}"),
    }
}

fn verdict(data: &PageData) -> &'static str {
    match data.writability.is_writable {
        true if data.size.is_some_and(|size| size.is_refusing) => "refuses large writes",
        true => "accepts writes",
        false => "accepts no writes",
    }
}

/// The warning of a store that refuses at its size bound, and has little room.
fn size_warning(data: &PageData) -> Option<String> {
    let size = data.size.filter(|size| !size.evicts)?;
    let room = size.bytes_max.saturating_sub(size.bytes);
    (size.is_refusing || room < size.bytes_max / 8).then(|| {
        format!("the size bound leaves room for {}, and a write that adds more is refused", bytes(room))
    })
}

fn writes(page: &mut Markup, data: &PageData) {
    let Writability { is_writable, why_not, warning } = &data.writability;
    let mut warnings = Vec::from_iter(size_warning(data));
    if !warning.is_empty() {
        warnings.push(warning.clone());
    }
    let warning = warnings.join("; ");
    page.raw(match (is_writable, warning.is_empty()) {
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
    page.text(&sentence(if *is_writable { &warning } else { why_not })).raw("</p>\n");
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

fn members(page: &mut Markup, data: &PageData) {
    if data.members.is_empty() {
        return;
    }
    page.raw("<section>\n<h2>Members</h2>\n<div class=\"wide\"><table>\n<thead><tr><th scope=\"col\">Node<th scope=\"col\">Address");
    page.raw("<th scope=\"col\">Role<th scope=\"col\">State<th scope=\"col\" class=\"n\">Entries behind");
    page.raw("<th scope=\"col\" class=\"n\">Free on disk<th scope=\"col\">Version</tr></thead>\n<tbody>\n");
    for member in &data.members {
        member_row(page, data, member);
    }
    page.raw("</tbody>\n</table></div>\n</section>\n");
}

fn member_row(page: &mut Markup, data: &PageData, Member { member, status, health }: &Member) {
    let role = match member.role() {
        Role::Leader => "leader",
        Role::Follower => "follower",
        Role::Candidate => "candidate",
        Role::Learner => "learner",
        Role::Unspecified => "unknown",
    };
    let differs = data.differing.contains(&member.id);
    page.raw(if status.is_some() && !differs && health.problem.is_empty() {
        "<tr>"
    } else {
        "<tr class=\"ill\">"
    });
    page.raw("<th scope=\"row\">").text(&member.id.to_string());
    page.raw(if member.id == data.me.node_id { " <small>this node</small>" } else { "" });
    page.raw("<td>").text(&member.address);
    match status {
        None => {
            // Its last known role may be outdated.
            page.raw("<td>–<td>does not answer<td class=\"n\">–<td class=\"n\">–");
        }
        Some(status) => {
            let behind = data.last_log.saturating_sub(status.applied_index.unwrap_or(0));
            let free = status.disk_free_bytes.map_or_else(|| "unknown".to_owned(), bytes);
            let condition = match health.problem.as_str() {
                _ if differs => "differs from the other replicas",
                "" => "answers",
                problem => problem,
            };
            page.raw("<td>").text(role).raw("<td>").text(condition);
            page.raw("<td class=\"n\">").text(&count(behind));
            page.raw("<td class=\"n\">").text(&free);
        }
    }
    page.raw("<td>").text(if health.version.is_empty() { "–" } else { &health.version }).raw("</tr>\n");
}

fn calls(page: &mut Markup, data: &PageData) {
    page.raw("<section>\n<h2>Calls to this node in the last minute</h2>\n");
    if data.calls.is_empty() {
        page.raw("<p>None.</p>\n");
    } else {
        page.raw("<div class=\"wide\"><table>\n<thead><tr><th scope=\"col\">Call<th scope=\"col\" class=\"n\">Per second");
        page.raw(
            "<th scope=\"col\" class=\"n\">p50<th scope=\"col\" class=\"n\">p99</tr></thead>\n<tbody>\n",
        );
        for call in &data.calls {
            page.raw("<tr><th scope=\"row\">")
                .text(call.call)
                .raw("<td class=\"n\">")
                .text(&rate(call.per_second));
            page.raw("<td class=\"n\">").text(&at_most(call.counted.percentile(50)));
            page.raw("<td class=\"n\">").text(&at_most(call.counted.percentile(99))).raw("</tr>\n");
        }
        page.raw("</tbody>\n</table></div>\n");
    }
    page.raw("</section>\n");
}

fn node(page: &mut Markup, data: &PageData) {
    let Some(stats) = &data.stats else { return };
    page.raw("<section>\n<h2>This node</h2>\n<dl>\n");
    let memory = data.process.resident_bytes.map_or_else(|| "unknown".to_owned(), bytes);
    let evicting = data.size.filter(|size| size.evicts);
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

fn backup(page: &mut Markup, data: &PageData) {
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

fn events(page: &mut Markup, data: &PageData) {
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
