//! Keeps a copy of all keys below `config/`: reads them once, and then follows all changes.
//!
//! Start a cluster with `bellwether up`, then: `cargo run --example follow`. In another terminal, write to
//! `config/color`, and kill the leader with `bellwether node kill node-1`.

use bellwether_client::{Client, Error, KeyRange};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    let client = Client::new(["localhost:4001", "localhost:4002", "localhost:4003"])?;
    let mut config = client.view(&KeyRange::prefix("config/")).await?;
    loop {
        let values: Vec<_> = config.entries().map(|entry| (&entry.key, &entry.value)).collect();
        println!("revision {}: {values:?}", config.revision());
        while let Err(error) = config.changed().await {
            eprintln!("the copy may be stale: {error}");
        }
    }
}
