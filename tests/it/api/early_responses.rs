//! Responses that are ready before the request's body has arrived. curl 7.88 drops one whose stream is then reset.

use std::future::poll_fn;
use std::task::Poll;

use bytes::Bytes;
use h2::Ping;
use tokio::net::TcpStream;

use crate::support::Cluster;

#[tokio::test(flavor = "multi_thread")]
async fn a_late_body_does_not_get_its_stream_reset() {
    let cluster = Cluster::started(1, &[]).await;
    let stream = TcpStream::connect(("127.0.0.1", cluster.port(0))).await.expect("it listens");
    let (mut client, mut connection) = h2::client::handshake(stream).await.expect("HTTP/2");
    let mut pings = connection.ping_pong().expect("the first call");
    tokio::spawn(connection);

    for (path, bytes, status) in
        [("/nothing", 1, 404), ("/nothing", 500_000, 404), ("/v1/increment/a", 1, 200)]
    {
        let request = http::Request::post(cluster.url(0) + path).body(()).expect("a request");
        let (response, mut body) = client.send_request(request, false).expect("sent");

        // After these round trips, the node has handled the request, and a reset would have arrived.
        for _ in 0..2 {
            cluster.put(0, "/key/b", "1").await.expect(200);
            pings.ping(Ping::opaque()).await.expect("a pong");
        }
        assert!(poll_fn(|cx| Poll::Ready(body.poll_reset(cx).is_pending())).await, "{path} was reset");
        body.send_data(Bytes::from(vec![b'1'; bytes]), true).expect("the stream is open");
        assert_eq!(response.await.expect("a response").status(), status);
    }
}
