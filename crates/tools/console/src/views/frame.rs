//! The frame around every page: the tabs, the login, and a warning about unreachable nodes.

use rivermark_inspect::usage::UsageRequest;
use rivermark_output::human;

use super::verdict;
use crate::gate::{Gate, Principal};
use crate::html::{Banner, Form, Frame, Line, Page, Span, Tone, name, sentence, spans};
use crate::login::link_with_next;

pub fn wrap(mut page: Page, gate: &Gate, principal: Option<&Principal>, here: &str) -> Frame {
    let peers = gate.backend.peers();
    let lost: Vec<u64> = peers.iter().filter(|peer| !peer.is_up).map(|peer| peer.id).collect();
    if !lost.is_empty() && !matches!(page.tab, "" | "./") {
        let banner = Banner::new(Tone::Warn, sentence(&verdict::unresponsive(&lost)));
        page.banners.insert(0, banner.line(spans![Span::link("See the cluster status", "./")]));
    }
    let elsewhere = peers.iter().map(|peer| {
        Span::Link(
            format!("Try node {} at {}", peer.id, peer.http_address),
            format!("//{}/{here}", peer.http_address),
        )
    });
    let may = |command| principal.is_some_and(|principal| principal.user.may(command, 0, b""));
    let mut tabs =
        vec![("Cluster", "./"), ("Streams", "streams"), ("Groups", "groups"), ("Failed", "failed")];
    if may("llen") {
        tabs.push(("Queues", "queues"));
    }
    if may("scan") {
        tabs.push(("Keys", "keys"));
    }
    if may("pubsub|channels") {
        tabs.push(("Channels", "channels"));
    }
    if may("xdefault|list") {
        tabs.push(("Policies", "policies"));
    }
    if principal.is_some_and(|principal| principal.user.libraries().is_ok_and(|all| !all.is_empty())) {
        tabs.push(("Functions", "functions"));
    }
    if may("client|list") {
        tabs.push(("Clients", "clients"));
    }
    if may("slowlog|get") || may("info") {
        tabs.push(("Slow", "slow"));
    }
    if may(UsageRequest::COMMAND) {
        tabs.push(("Usage", "usage"));
    }
    if may("acl|list") {
        tabs.push(("Users", "users"));
    }
    let (account, account_forms) = account(&page, gate, principal, here);
    Frame { page, node: gate.policy.node, tabs, account, account_forms, elsewhere: Line(elsewhere.collect()) }
}

fn account(page: &Page, gate: &Gate, principal: Option<&Principal>, here: &str) -> (Line, Vec<Form>) {
    let mut spans = Vec::new();
    let mut forms = Vec::new();
    let ticket = principal.and_then(|principal| principal.ticket.as_ref());
    let token = ticket.map(|ticket| gate.signer.token(ticket)).unwrap_or_default();
    let unlocked_ms = ticket.map_or(0, |ticket| ticket.locks_at.saturating_sub(gate.backend.now()));
    spans.extend(principal.map(|principal| Span::Muted(name(&principal.user.name()))));
    if unlocked_ms > 0 && !gate.policy.is_read_only {
        spans.push(Span::Badge(format!("unlocked for {}", human::duration(unlocked_ms)), Tone::Warn));
        let next = if page.refresh_ms.is_some() { here } else { "" };
        forms.push(Form::post(&link_with_next("lock", next), &token).button("Lock"));
    } else if page.offers_changes() {
        spans.push(Span::Button("Allow changes".to_owned(), link_with_next("unlock", here)));
    }
    if ticket.is_some() {
        forms.push(Form::post("logout", &token).button("Log out"));
    } else if !here.starts_with("login") {
        spans.push(Span::Button("Log in".to_owned(), link_with_next("login", here)));
    }
    (Line(spans), forms)
}
