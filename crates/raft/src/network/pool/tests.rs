//! A pool without a cluster, and its tests.

use crate::timing::tests::DEFAULTS;
use bellwether_base::env::clock::SystemClock;
use bellwether_base::env::net::{self, BoxStream, Listener};

use super::*;

/// The pool of a node without faults.
pub(crate) fn pool() -> (PeerPool, PeerEvents) {
    pool_on(Arc::new(bellwether_base::env::net::RealNet))
}

fn pool_on(net: Arc<dyn Net>) -> (PeerPool, PeerEvents) {
    let options = Options { timing: DEFAULTS, ..crate::testing::options() };
    let (events, election) = (Arc::new(Events::new(Arc::new(SystemClock))), SharedElection::new(&options));
    PeerPool::new(net, &options, Faults::default(), Addresses::default(), Arc::default(), events, election)
}

/// Each connection takes a second. The number of attempts is counted.
#[derive(Default)]
struct SlowNet(AtomicU64);

impl Net for SlowNet {
    fn bind<'a>(&'a self, _: &'a str, _: u16) -> net::BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(std::future::pending())
    }

    fn connect<'a>(&'a self, _: &'a str) -> net::BoxFuture<'a, io::Result<BoxStream>> {
        self.0.fetch_add(1, Ordering::Relaxed);
        Box::pin(tokio::time::sleep(Duration::from_secs(1)).map(|()| Ok(Box::new(tokio::io::empty()) as _)))
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_that_times_out_does_not_cancel_the_dial() {
    let net = Arc::new(SlowNet::default());
    let (pool, _peer_events) = pool_on(net.clone());
    let peer = pool.peer(MemberId(2), &Member { url: "http://far:4000".to_owned(), ..Member::default() });
    let began = Instant::now();
    for _ in 0..3 {
        let request = peer.request(Duration::from_millis(100), |control| control.send_ping(Ping::default()));
        assert!(request.await.is_err());
    }
    assert!(peer.connection(Lane::Control).await.is_ok());
    assert_eq!((began.elapsed(), net.0.load(Ordering::Relaxed)), (Duration::from_secs(1), 1));
}

#[tokio::test]
async fn a_peer_that_answers_after_silence_has_returned_once() {
    let (pool, mut peer_events) = pool();
    let peer = pool.peer(MemberId(2), &Member::default());
    peer.note_answer();
    assert!(peer_events.returned.try_recv().is_err(), "it was never away");
    peer.note_silence();
    peer.note_answer();
    peer.note_answer();
    assert_eq!(peer_events.returned.try_recv(), Ok(MemberId(2)));
    assert!(peer_events.returned.try_recv().is_err(), "reported twice");
}

#[test]
fn a_peer_that_denies_an_entry_acknowledged_in_this_term_has_lost_it() {
    let (pool, _peer_events) = pool();
    let peer = pool.peer(MemberId(2), &Member::default());
    peer.note_acknowledged(3, Some(LogId { term: 3, index: 9 }));
    assert!(peer.has_acknowledged(3, LogId { term: 3, index: 9 }));
    assert!(!peer.has_acknowledged(3, LogId { term: 3, index: 10 }));
    // Another leader may have truncated the entry in between, so this does not prove a loss.
    assert!(!peer.has_acknowledged(4, LogId { term: 3, index: 9 }));
}

#[test]
fn a_log_without_its_acknowledged_entries_is_noticed_unless_a_later_leader_truncated_it() {
    let (pool, _peer_events) = pool();
    let peer = pool.peer(MemberId(2), &Member::default());
    let at = |index| Some(LogId { term: 3, index });
    assert_eq!(peer.acknowledged_beyond(3, None), None, "it never acknowledged anything");
    peer.note_acknowledged(3, at(9));
    assert_eq!(peer.acknowledged_beyond(3, at(8)), at(9));
    assert_eq!(peer.acknowledged_beyond(2, None), at(9), "it forgot its vote, too");
    assert_eq!(peer.acknowledged_beyond(3, at(9)), None);
    assert_eq!(peer.acknowledged_beyond(4, at(8)), None);
}
