//! The Rust client's part in `tests/clients/traffic/scenario.py`, which says what it must print.
//!
//! Usage: traffic ENDPOINTS RATE, in a directory with `ca.crt`.

use std::time::{Duration, SystemTime};

use bellwether_client::{Client, Error, LockOptions, Login, ReadOptions, Tls, WriteOptions};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{Instant, sleep_until};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    let [_, endpoints, rate] = &std::env::args().collect::<Vec<_>>()[..] else { panic!("two arguments") };
    let interval = Duration::from_secs(1) / rate.parse::<u32>().expect("a number of calls a second");
    let login = Login::Password { name: "root".to_owned(), password: "secret".to_owned() };
    let tls = Tls { ca: Some("ca.crt".into()), ..Tls::default() };
    let client = Client::with([endpoints], Some(&login), &tls)?;

    let lock =
        client.lock("traffic", &LockOptions { ttl: Duration::from_secs(10), ..Default::default() }).await?;
    tokio::spawn(async move {
        lock.lost().await;
        println!("lost {}", unix_seconds());
    });

    let input = spawn_blocking(|| std::io::stdin().lines().count());
    let began = Instant::now();
    println!("began {}", unix_seconds());
    let mut calls = JoinSet::new();
    for number in (0_u32..).take_while(|_| !input.is_finished()) {
        sleep_until(began + interval * number).await;
        calls.spawn(call(client.clone(), number));
        if number.is_multiple_of(10) {
            calls.spawn(read_locally(client.clone(), number));
        }
    }
    calls.join_all().await;
    Ok(())
}

async fn call(client: Client, number: u32) {
    let result = if number.is_multiple_of(2) {
        client.get("color", &ReadOptions::default()).await.map(drop)
    } else {
        client.increment(&format!("count/{number}"), 1, &WriteOptions::default()).await.map(drop)
    };
    match result {
        Ok(()) => println!("ok {} {number}", unix_seconds()),
        Err(error @ Error::Unknown { .. }) => println!("unknown {} {number} {error}", unix_seconds()),
        Err(error) => println!("failed {} {number} {error}", unix_seconds()),
    }
}

async fn read_locally(client: Client, number: u32) {
    match client.get("color", &ReadOptions { linearizable: false, ..ReadOptions::default() }).await {
        Ok(_) => println!("local-ok {} {number}", unix_seconds()),
        Err(error) => println!("local-failed {} {number} {error}", unix_seconds()),
    }
}

fn unix_seconds() -> f64 {
    SystemTime::UNIX_EPOCH.elapsed().expect("a time after 1970").as_secs_f64()
}
