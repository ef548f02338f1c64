//! A client that measures its connection as Go's do, frame by frame.

use super::super::probes::{FIRST_PROBES, PROBE};
use super::*;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const PING: u8 = 6;
const CONTINUATION: u8 = 9;
const ACK: u8 = 1;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;
const PROBE_PAYLOAD: &[u8] = PROBE.split_at(9).1;
const KEEP_ALIVE_PAYLOAD: &[u8] = &[0; 8];

fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
    [&[0, 0, payload.len() as u8, kind, flags, 0, 0, 0, stream], payload].concat()
}

/// The header block of a GET.
fn get_fields(path: &str) -> Vec<u8> {
    [&[0x82, 0x86, 0x01, 1, b'a', 0x04, path.len() as u8], path.as_bytes()].concat()
}

/// Returns the payload of the next frame with this type and these flags.
async fn next(client: &mut BoxStream, kind: u8, flags: u8) -> Vec<u8> {
    loop {
        let mut head = [0; 9];
        client.read_exact(&mut head).await.expect("a frame");
        let mut payload = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
        client.read_exact(&mut payload).await.expect("its payload");
        if (head[3], head[4]) == (kind, flags) {
            return payload;
        }
    }
}

/// Connects, and sends probes until one is held, which the answer to a later ping shows.
async fn with_held_probe(running: &Running) -> BoxStream {
    let mut client = running.connect().await;
    let keep_alive = frame(PING, 0, 0, KEEP_ALIVE_PAYLOAD);
    let probes = PROBE.repeat(FIRST_PROBES + 1);
    client.write_all(&[HTTP2_HELLO, &probes, &keep_alive].concat()).await.expect("sent");
    for _ in 0..FIRST_PROBES {
        assert_eq!(next(&mut client, PING, ACK).await, PROBE_PAYLOAD);
    }
    assert_eq!(next(&mut client, PING, ACK).await, KEEP_ALIVE_PAYLOAD);
    client
}

#[tokio::test]
async fn a_held_probe_is_answered_during_a_download() {
    let running = start(no_deadlines()).await;
    let mut client = with_held_probe(&running).await;
    let download = frame(HEADERS, END_STREAM | END_HEADERS, 1, &get_fields(SNAPSHOT));
    client.write_all(&download).await.expect("sent");
    assert_eq!(next(&mut client, PING, ACK).await, PROBE_PAYLOAD);
}

#[tokio::test]
async fn an_idle_client_gets_its_answer_after_the_server_s_ping() {
    let running = start(Limits { ping_interval: Duration::from_secs(1), ..no_deadlines() }).await;
    let mut client = with_held_probe(&running).await;
    assert_eq!(next(&mut client, PING, ACK).await, PROBE_PAYLOAD);
}

/// The probe becomes due while the client is within a frame, and then within a header block.
#[tokio::test]
async fn a_held_probe_never_interrupts_what_the_client_sends() {
    let running = start(no_deadlines()).await;
    let fields = get_fields("/");
    let (first, rest) = fields.split_at(3);
    let split = [frame(HEADERS, END_STREAM, 3, first), frame(CONTINUATION, END_HEADERS, 3, rest)].concat();

    for sent in 1..split.len() {
        let mut client = with_held_probe(&running).await;
        let download = frame(HEADERS, END_STREAM | END_HEADERS, 1, &get_fields(SNAPSHOT));
        client.write_all(&[&download, &split[..sent]].concat()).await.expect("sent");
        next(&mut client, DATA, 0).await;

        client.write_all(&split[sent..]).await.expect("sent");
        assert_eq!(next(&mut client, PING, ACK).await, PROBE_PAYLOAD, "after {sent} bytes");
    }
}
