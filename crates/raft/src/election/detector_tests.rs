//! Tests with one engine, which follows a leader that is only an open port.

use std::cell::Cell;
use std::future::ready;

use futures::{StreamExt, stream};

use super::*;
use crate::network::server::RaftServer;
use crate::testing::{LONG, ME, start};
use crate::types::vote_to_pb;
use bellwether_base::env::Workers;
use bellwether_base::env::net::{Listener, Net, RealNet};
use bellwether_base::proto::peer as pb;

const LEADER: u64 = 2;
const OTHER: u64 = 3;
/// The only entry of the log, which holds the initial membership.
const LAST: pb::LogId = pb::LogId { term: 0, index: 0 };

thread_local! {
    static DISK_HANGS: Cell<bool> = const { Cell::new(false) };
}

async fn follower_of(leader: &dyn Listener, early_election: bool) -> RaftServer {
    let workers = Workers::Tasks { delay: || if DISK_HANGS.get() { LONG } else { Duration::ZERO } };
    let url = format!("http://{}", leader.local_addr().expect("bound"));
    let server = start(&[ME, LEADER, OTHER], &url, early_election, workers).await.server();
    send_heartbeat(&server).await;
    // The engine may publish its new vote after it has answered, and until then there is no leader to check.
    while server.consensus.followed().is_none() {
        tokio::task::yield_now().await;
    }
    server
}

async fn send_heartbeat(server: &RaftServer) {
    let vote = Some(vote_to_pb(&RaftVote::new_committed(1, LEADER)));
    let heartbeat = pb::AppendRequest { vote, prev: Some(LAST), ..pb::AppendRequest::default() };
    server.heartbeat(heartbeat).await.expect("it follows");
}

async fn would_vote(server: &RaftServer) -> bool {
    let vote = Some(vote_to_pb(&RaftVote::new(2, OTHER)));
    let question = pb::VoteRequest { vote, last: Some(LAST), ..pb::VoteRequest::default() };
    server.pre_vote(question).await.expect("an answer").granted
}

/// Port 0 means any free port.
async fn listen(port: u16) -> Box<dyn Listener> {
    RealNet.bind("127.0.0.1", port).await.expect("the port is free")
}

#[tokio::test]
async fn a_leader_is_protected_until_its_port_is_closed() {
    let port = listen(0).await;
    let server = follower_of(&*port, true).await;
    assert!(!would_vote(&server).await);
    drop(port);
    assert!(would_vote(&server).await);

    let port = listen(0).await;
    let blind = follower_of(&*port, false).await;
    drop(port);
    assert!(!would_vote(&blind).await, "without early elections, only silence counts");
}

#[tokio::test]
async fn a_leader_that_speaks_again_is_protected_again() {
    let port = listen(0).await;
    let server = follower_of(&*port, true).await;
    let number = port.local_addr().expect("bound").port();
    drop(port);
    assert!(would_vote(&server).await);
    let _port = listen(number).await;
    send_heartbeat(&server).await;
    assert!(!would_vote(&server).await);
}

#[tokio::test]
async fn the_end_of_a_stream_starts_a_check_of_the_port() {
    let port = listen(0).await;
    let server = follower_of(&*port, true).await;
    let ended = server.consensus.leader_ended();
    drop(port);
    drop(server.consensus.inner.detector.guard_stream());
    tokio::time::timeout(Duration::from_secs(60), ended).await.expect("the closed port is noticed");
    assert!(would_vote(&server).await);
}

/// Large values can keep a disk busy for longer than a lease.
#[tokio::test]
async fn a_leader_is_answered_while_the_disk_is_busy_unless_another_has_the_vote() {
    let port = listen(0).await;
    let server = follower_of(&*port, true).await;
    DISK_HANGS.set(true);
    let leads = RaftVote::new_committed(1, LEADER);
    let blank = pb::entry::Payload::Blank(pb::Blank {});
    let entry = pb::Entry { id: Some(pb::LogId { term: 1, index: 1 }), payload: Some(blank) };
    let vote = Some(vote_to_pb(&leads));
    let message = pb::AppendRequest { vote, prev: Some(LAST), entries: vec![entry], ..Default::default() };
    let replies = server.append(stream::iter([Ok(message)]));
    let writing = tokio::spawn(replies.for_each(|_| ready(())));
    while server.consensus.inner.log.last_id().is_none_or(|last| last.index == 0) {
        tokio::task::yield_now().await;
    }
    send_heartbeat(&server).await;
    assert!(!writing.is_finished(), "the disk has answered");

    let vote = Some(vote_to_pb(&RaftVote::new(2, OTHER)));
    let last = Some(pb::LogId { term: 1, index: 1 });
    let question = pb::VoteRequest { vote, last, leadership_transfer: true, ..Default::default() };
    let voter = server.clone();
    let _voting = tokio::spawn(async move { voter.vote(question).await });
    while server.consensus.inner.log.vote().is_none_or(|vote| vote.term == 1) {
        tokio::task::yield_now().await;
    }
    assert!(!server.follows_while_writing(&leads));
}
