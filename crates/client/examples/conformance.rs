//! The Rust client's part in `clients/python/tests/test_conformance.py`, which says what it must print.
//!
//! Usage: conformance ENDPOINTS TOKEN, in a directory with `ca.crt`, `root.crt` and `root.key`.

use std::time::Duration;

use bellwether_client::{Change, Client, Error, KeyRange, LockOptions, Login, Tls, Value};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    let [_, endpoints, token] = &std::env::args().collect::<Vec<_>>()[..] else { panic!("two arguments") };
    let certificate = Some(("root.crt".into(), "root.key".into()));
    let tls = Tls { ca: Some("ca.crt".into()), certificate, ..Tls::default() };
    let client = Client::with([endpoints], Some(&Login::Token(token.clone())), &tls)?;
    tokio::try_join!(hold(&client), watch(&client), view(&client)).map(drop)
}

async fn hold(client: &Client) -> Result<(), Error> {
    let lock = client.lock("rust", &LockOptions::default()).await?;
    println!("lock held");
    println!("lock error {}", lock.lost().await);
    Ok(())
}

async fn watch(client: &Client) -> Result<(), Error> {
    let mut watch = client.watch(&KeyRange::prefix("config/"), None).await?;
    watch.set_reconnect_timeout(Duration::from_secs(3));
    loop {
        match watch.next().await {
            Ok(changes) => {
                if let Some(Change::Put(entry)) = changes.changes.last() {
                    println!("watch {}", text(&entry.value));
                }
            }
            Err(error) => {
                println!("watch error {error}");
                if !error.is_temporary() {
                    return Ok(());
                }
            }
        }
    }
}

async fn view(client: &Client) -> Result<(), Error> {
    let mut view = client.view(&KeyRange::prefix("config/")).await?;
    loop {
        match view.changed().await {
            Ok(()) => view.entries().for_each(|entry| println!("view {}", text(&entry.value))),
            Err(error) => println!("view error {error}"),
        }
    }
}

fn text(value: &Value) -> String {
    String::from_utf8_lossy(value.as_bytes()).into_owned()
}
