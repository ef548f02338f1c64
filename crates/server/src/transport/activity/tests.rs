use std::time::Duration;

use axum::body::Body;

use super::*;
use crate::transport::reply::TrackedBody;
use bellwether_api::ReplyBody;

/// The time after which `deadlines` causes a cut if nothing happens, and the reason. The function calls
/// `check` as a connection does, but does not wait.
fn cut_after(deadlines: &Deadlines, start: Instant) -> (Duration, TimeoutReason) {
    let mut now = start;
    loop {
        match deadlines.check(now, &Limits::default(), false) {
            Ok(again) => now = again,
            Err(cut) => return (now - start, cut),
        }
    }
}

fn begin(deadlines: &mut Deadlines, kind: RequestKind, now: Instant) -> Option<u64> {
    deadlines.begin(kind, Some(&Unread::default()), now)
}

#[test]
fn each_phase_has_its_own_deadline() {
    let limits = Limits::default();
    let now = Instant::now();
    let mut deadlines = Deadlines::new(now);
    assert_eq!(cut_after(&deadlines, now), (limits.first_byte_timeout, TimeoutReason::Silent));
    deadlines.note_received(now);
    assert_eq!(cut_after(&deadlines, now), (limits.header_read_timeout, TimeoutReason::SlowHead));
    let number = begin(&mut deadlines, RequestKind::Request, now);
    assert_eq!(cut_after(&deadlines, now), (limits.max_request_duration, TimeoutReason::SlowRequest));
    deadlines.end(number, || now);
    assert_eq!(cut_after(&deadlines, now), (limits.idle_timeout, TimeoutReason::Idle));
    deadlines.note_received(now);
    assert_eq!(cut_after(&deadlines, now), (limits.header_read_timeout, TimeoutReason::SlowHead));
}

#[test]
fn a_slow_handshake_ends_early_only_at_the_limit() {
    let (limits, now) = (Limits::default(), Instant::now());
    let mut deadlines = Deadlines::new(now);
    for reason in [TimeoutReason::Silent, TimeoutReason::SlowHead] {
        assert!(deadlines.check(now + Duration::from_secs(30), &limits, false).is_ok());
        assert_eq!(deadlines.check(now + Duration::from_secs(10), &limits, true), Err(reason));
        deadlines.note_received(now);
    }
}

#[test]
fn trickled_bytes_do_not_put_off_the_head_deadline() {
    let limits = Limits::default();
    let now = Instant::now();
    let mut deadlines = Deadlines::new(now);
    deadlines.note_received(now);
    deadlines.note_received(now + limits.header_read_timeout / 2);
    assert_eq!(
        deadlines.check(now + limits.header_read_timeout, &limits, false),
        Err(TimeoutReason::SlowHead)
    );
}

#[test]
fn a_stuck_request_is_not_hidden_by_lively_ones() {
    let limits = Limits::default();
    let now = Instant::now();
    let mut deadlines = Deadlines::new(now);
    begin(&mut deadlines, RequestKind::Request, now);
    for second in 1..limits.max_request_duration.as_secs() {
        let later = now + Duration::from_secs(second);
        let lively = begin(&mut deadlines, RequestKind::Request, later);
        deadlines.end(lively, || later);
        assert!(deadlines.check(later, &limits, false).is_ok());
    }
    assert_eq!(
        deadlines.check(now + limits.max_request_duration, &limits, false),
        Err(TimeoutReason::SlowRequest)
    );
}

#[test]
fn at_the_limit_idle_clients_make_room_and_members_stay() {
    let limits = Limits::default();
    let now = Instant::now();
    let ended = |connection_kind, kind| {
        let mut deadlines = Deadlines::new(now);
        deadlines.note_received(now);
        deadlines.set_kind(connection_kind);
        let number = begin(&mut deadlines, kind, now);
        deadlines.end(number, || now);
        deadlines
    };
    let soon = now + limits.idle_timeout_when_full;
    assert_eq!(
        ended(ConnectionKind::Http2, RequestKind::Request).check(soon, &limits, true),
        Err(TimeoutReason::Idle)
    );
    assert_eq!(
        ended(ConnectionKind::Http2, RequestKind::Endless).check(soon, &limits, true),
        Err(TimeoutReason::Idle)
    );
    assert!(ended(ConnectionKind::Http2, RequestKind::Request).check(soon, &limits, false).is_ok());
    assert!(ended(ConnectionKind::Member, RequestKind::Call).check(soon, &limits, true).is_ok());
}

#[test]
fn a_members_call_has_a_deadline_and_its_stream_has_none() {
    let limits = Limits::default();
    let now = Instant::now();
    let mut deadlines = Deadlines::new(now);
    begin(&mut deadlines, RequestKind::Stream, now);
    assert!(deadlines.check(now + limits.max_request_duration * 10, &limits, false).is_ok());
    begin(&mut deadlines, RequestKind::Call, now);
    assert_eq!(
        deadlines.check(now + limits.max_request_duration, &limits, false),
        Err(TimeoutReason::SlowRequest)
    );
}

#[test]
fn streams_may_last_and_do_not_count_as_busy() {
    let limits = Limits::default();
    let busy = InflightRequests::default();
    let activity = Activity::new(busy.clone(), &CancellationToken::new());
    let call = activity.begin(RequestKind::Stream);
    let later = Instant::now() + limits.max_request_duration * 10;
    assert!(activity.deadlines.lock().check(later, &limits, false).is_ok());
    assert!(busy.is_idle());
    let request = activity.begin(RequestKind::Request);
    assert!(!busy.is_idle());
    drop((request, call));
    assert!(busy.is_idle());
}

#[test]
fn an_endless_reply_may_last_while_it_is_read() {
    let limits = Limits::default();
    let busy = InflightRequests::default();
    let activity = Activity::new(busy.clone(), &CancellationToken::new());
    let watch = activity.begin(RequestKind::Endless);
    let other = activity.begin(RequestKind::Endless);
    assert!(busy.is_idle() && activity.in_flight() == 2);
    let check = |after: Duration| activity.deadlines.lock().check(Instant::now() + after, &limits, true);
    assert!(check(limits.max_request_duration * 10).is_ok());
    watch.sent();
    other.sent();
    other.asked_for_more();
    assert!(check(limits.unread_timeout / 2).is_ok());
    assert_eq!(check(limits.unread_timeout), Err(TimeoutReason::Unread));
    watch.asked_for_more();
    assert!(check(limits.unread_timeout).is_ok());
    // A request on the same connection keeps its own deadline.
    let _request = activity.begin(RequestKind::Request);
    assert_eq!(check(limits.max_request_duration), Err(TimeoutReason::SlowRequest));
}

#[test]
fn only_a_stalled_long_reply_makes_room_for_others() {
    let activity = Activity::new(InflightRequests::default(), &CancellationToken::new());
    let check = |has_too_many_unread| activity.check(&Limits::default(), false, has_too_many_unread).err();
    let reply = |bytes| activity.begin(RequestKind::Request).track(vec![0; bytes].into());
    let _short = reply(SMALL_BYTES);
    assert_eq!(check(true), None);

    let long = reply(SMALL_BYTES + 1);
    assert_eq!(check(false), None);
    activity.note_sent(MIN_READ_BYTES);
    assert_eq!(check(true), None, "its link is only slow");
    assert_eq!(check(true), Some(TimeoutReason::Stalled));
    drop(long);
    assert_eq!(check(true), None);
}

#[test]
fn a_transfer_may_last_while_it_is_read_and_counts_as_busy() {
    let limits = Limits::default();
    let busy = InflightRequests::default();
    let activity = Activity::new(busy.clone(), &CancellationToken::new());
    let backup = activity.begin(RequestKind::Transfer);
    let check = |after: Duration| activity.deadlines.lock().check(Instant::now() + after, &limits, false);
    assert!(check(limits.max_request_duration * 10).is_ok());
    backup.sent();
    assert_eq!(check(limits.unread_timeout), Err(TimeoutReason::Unread));
    assert!(!busy.is_idle());
    drop(backup);
    assert!(busy.is_idle());
}

#[test]
fn a_long_reply_to_a_request_may_last_while_it_is_read() {
    let limits = Limits::default();
    let activity = Activity::new(InflightRequests::default(), &CancellationToken::new());
    let reply = |body| TrackedBody::new(body, activity.begin(RequestKind::Request));
    let check = |after: Duration| activity.deadlines.lock().check(Instant::now() + after, &limits, false);
    let _long = reply(ReplyBody::Transfer(Body::empty()));
    assert!(check(limits.max_request_duration * 10).is_ok());
    let _other = reply(Body::empty().into());
    assert_eq!(check(limits.max_request_duration), Err(TimeoutReason::SlowRequest));
}

#[test]
fn an_endless_reply_leaves_nothing_behind() {
    let limits = Limits::default();
    let activity = Activity::new(InflightRequests::default(), &CancellationToken::new());
    activity.note_received();
    activity.set_kind(ConnectionKind::Http2);
    let watch = activity.begin(RequestKind::Endless);
    watch.sent();
    drop(watch);
    let later = Instant::now() + limits.idle_timeout;
    assert_eq!(activity.deadlines.lock().check(later, &limits, true), Err(TimeoutReason::Idle));
    assert!(activity.deadlines.lock().check(later, &limits, false).is_ok(), "pings tell whether it lives");
}
