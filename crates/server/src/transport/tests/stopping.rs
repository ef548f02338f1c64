//! The requests for which a stopping server waits.

use super::*;

#[tokio::test]
async fn stopping_does_not_wait_for_endless_calls() {
    let running = start(Limits { drain_timeout: Duration::from_secs(3600), ..no_deadlines() }).await;
    let mut client = http2(&running).await;
    let call = request(KEEP_ALIVE, "application/grpc");
    let mut call = client.send_request(call).await.expect("served").into_body();
    running.stop.send(()).expect("running");
    running.ended.await.expect("no panic").expect("drained");
    assert!(call.frame().await.is_none_or(|frame| frame.is_err()));
}

#[tokio::test]
async fn stopping_waits_for_requests_under_way() {
    let running = start(no_deadlines()).await;
    let mut idle = running.kept_alive().await;
    let mut silent = running.connect().await;
    let mut peer = member(&running).await;
    let endless = request("/bellwether.peer.v1.Peer/Append", "application/grpc");
    let _endless = peer.send_request(endless).await.expect("served");
    let mut busy = http2(&running).await;
    let reply = tokio::spawn(busy.send_request(request("/slow", "text/plain")));
    running.begun.acquire().await.expect("never closed").forget();

    running.stop.send(()).expect("running");
    // The end of the idle connections shows that the server is draining.
    assert_eq!(read_all(&mut idle).await, "");
    assert_eq!(read_all(&mut silent).await, "");
    running.gate.add_permits(1);
    let reply = reply.await.expect("no panic").expect("answered");
    assert_eq!(reply.into_body().collect().await.expect("a body").to_bytes(), "slow");
    running.ended.await.expect("no panic").expect("drained");
    assert!(RealNet.connect(&running.authority).await.is_err());
}

#[tokio::test]
async fn stopping_waits_for_long_work_that_has_no_deadline() {
    let running = start(Limits { max_request_duration: SHORT, ..no_deadlines() }).await;
    let mut client = http2(&running).await;
    let reply = tokio::spawn(client.send_request(request(DEFRAGMENT, "application/grpc")));
    running.begun.acquire().await.expect("never closed").forget();
    let (mut stuck, mut silent) = (running.connect().await, running.connect().await);
    stuck.write_all(SLOW).await.expect("sent");
    assert_eq!(read_all(&mut stuck).await, "");
    running.stop.send(()).expect("running");
    assert_eq!(read_all(&mut silent).await, "");
    running.gate.add_permits(1);
    let reply = reply.await.expect("no panic").expect("answered");
    assert_eq!(reply.into_body().collect().await.expect("a body").to_bytes(), "slow");
    running.ended.await.expect("no panic").expect("drained");
}

#[tokio::test]
async fn stopping_does_not_wait_for_ever() {
    let limits = Limits { drain_timeout: SHORT, ..no_deadlines() };
    let running = start(limits).await;
    let mut stuck = running.connect().await;
    stuck.write_all(SLOW).await.expect("sent");
    running.begun.acquire().await.expect("never closed").forget();
    running.stop.send(()).expect("running");
    running.ended.await.expect("no panic").expect("drained");
    assert_eq!(read_all(&mut stuck).await, "");
}
