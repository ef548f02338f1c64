//! The Rust example of the clients guide. Start a cluster with `bellwether up` first.

use bellwether_client::{Client, Error, LockOptions, ReadOptions, Value, WriteOptions};

#[tokio::main]
async fn main() -> Result<(), Error> {
    let endpoints = std::env::var("BELLWETHER_ENDPOINT");
    let client = Client::new(endpoints.as_deref().unwrap_or("localhost:4001").split(','))?;
    client.put("color", Value::string("red"), &WriteOptions::default()).await?;
    println!("{:?}", client.get("color", &ReadOptions::default()).await?);

    let lock = client.lock("backup", &LockOptions::default()).await?;
    println!("fencing token {}", lock.fencing_token());
    lock.release().await?;
    Ok(())
}
