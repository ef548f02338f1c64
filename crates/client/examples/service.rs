//! A web service whose handlers share the configuration, and whose instances elect one to run a job.
//!
//! Usage: `BELLWETHER_ENDPOINT=localhost:4001 cargo run --example service 127.0.0.1:8080`

use std::time::Duration;

use axum::extract::State;
use axum::http::StatusCode;
use axum::{Router, routing::get};
use bellwether_client::{Client, Error, KeyRange, LockOptions, SharedView, Value};
use tokio::time::sleep;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let address = std::env::args().nth(1).ok_or("name an address, such as 127.0.0.1:8080")?;
    let listener = tokio::net::TcpListener::bind(&address).await?;
    let client = Client::from_env()?;
    let config = client.shared_view(&KeyRange::prefix("config/")).await?;

    tokio::spawn(async move {
        while let Err(error) = run_job(&client, &address).await {
            eprintln!("the job has stopped: {error}");
            sleep(Duration::from_secs(1)).await;
        }
    });

    let routes = Router::new().route("/", get(greet)).route("/health", get(health));
    Ok(axum::serve(listener, routes.with_state(config)).await?)
}

async fn greet(State(config): State<SharedView>) -> String {
    let greeting = config.get("config/greeting").map_or_else(|| Value::string("hello"), |entry| entry.value);
    String::from_utf8_lossy(&greeting.plain()).into_owned()
}

async fn health(State(config): State<SharedView>) -> Result<(), (StatusCode, String)> {
    config.error().map_or(Ok(()), |error| Err((StatusCode::SERVICE_UNAVAILABLE, error.to_string())))
}

/// Waits until this instance leads, and works for as long as it does.
async fn run_job(client: &Client, name: &str) -> Result<(), Error> {
    let leadership = client.elect("reports", Value::string(name), &LockOptions::default()).await?;
    loop {
        leadership.put("reports/author", Value::string(name)).await?;
        tokio::select! {
            () = sleep(Duration::from_secs(10)) => {}
            lost = leadership.lost() => return Err(lost),
        }
    }
}
