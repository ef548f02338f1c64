//! Moves each change of a role to the message that shows it.
//!
//! The grader sees a role only in its next request for the status, when the whole election may be over. So the diagram
//! guesses from the messages in between, by their `term`. No verdict depends on that.

use std::collections::BTreeMap;
use std::time::Duration;

use super::super::call::Role;
use super::super::timeline::{Change, Events, Exchange, Message, Phase};
use super::label::{is_pre_vote, is_vote, label, term};

/// The changes of all nodes, each node's in their order.
pub(crate) fn changes(events: &Events) -> Vec<Change> {
    let mut changes = Vec::new();
    let mut last: BTreeMap<usize, Change> = BTreeMap::new();
    for seen in events.changes.iter().copied() {
        let before = last.get(&seen.node).copied();
        let mut change =
            Change { not_before: seen.not_before.max(before.map_or(Duration::ZERO, |it| it.at)), ..seen };
        change.at = first_sign(events, change).unwrap_or(seen.at);

        // A quick election lies between two requests for the status.
        if let Phase::Running { role: Role::Leader, term } = change.phase {
            let candidacy = Change { phase: Phase::Running { role: Role::Candidate, term }, ..change };
            let began =
                first_sign(events, candidacy).filter(|_| before.is_none_or(|it| it.phase != candidacy.phase));
            changes.extend(began.map(|at| Change { at, ..candidacy }));
        }
        changes.push(change);
        last.insert(change.node, change);
    }
    changes
}

/// The time of the first message that shows the change, in the span in which it must have happened.
fn first_sign(events: &Events, Change { at, not_before, node, phase }: Change) -> Option<Duration> {
    let Phase::Running { role, term: own_term } = phase else { return None };
    let is_in_span = |time: &Duration| (not_before..at).contains(time);
    let label_in_term = |message: &Message| {
        let label = label(&message.bytes, &events.keys);
        (term(&label) == Some(own_term) && !is_pre_vote(&label)).then_some(label)
    };

    let sign = |Exchange { from, to, request, reply, .. }: &Exchange| match role {
        Role::Follower => {
            let message = if *to == node { request } else { reply.as_ref().filter(|_| *from == node)? };
            let arrived = message.arrived.filter(is_in_span)?;
            label_in_term(message)?;
            // A prompt request is drawn at the time of its sending.
            Some(if *to == node && !super::rows::is_late(request) {
                request.sent.max(not_before)
            } else {
                arrived
            })
        }
        Role::Candidate | Role::Leader => {
            let sent = Some(request.sent).filter(|sent| *from == node && is_in_span(sent))?;
            (is_vote(&label_in_term(request)?) == (role == Role::Candidate)).then_some(sent)
        }
    };
    events.exchanges.iter().filter_map(sign).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_role_begins_with_its_first_message() {
        let ms = Duration::from_millis;
        let mut events = Events::default();
        for (sent, text) in [(10, "pre-vote term=1"), (20, "vote term=1"), (30, "append term=1")] {
            let request = Message { sent: ms(sent), arrived: Some(ms(sent + 1)), bytes: text.into() };
            events.exchanges.push_back(Exchange { id: sent, from: 0, to: 1, request, reply: None });
        }
        for (node, role) in [(0, Role::Leader), (1, Role::Follower), (2, Role::Follower)] {
            let phase = Phase::Running { role, term: 1 };
            events.changes.push_back(Change { at: ms(100), not_before: ms(5), node, phase });
        }

        let times: Vec<_> = changes(&events).iter().map(|it| (it.node, it.at.as_millis())).collect();
        assert_eq!(times, [(0, 20), (0, 30), (1, 20), (2, 100)]);
    }
}
