//! The first stage: the chapter's HTTP API on a node without peers.

use http::Method;
use serde_json::{Value, json};

use super::super::cluster::Cluster;
use super::super::name;
use super::super::timeline::Call;
use super::waits::returned;
use super::{Flaw, Graded};

const NO_REPLY: &str =
    "The handler probably raised an error, or ended without sending a complete HTTP response.";

pub async fn routes(cluster: &Cluster<'_>) -> Graded {
    cluster.start_all().await?;
    // A server may open its port a moment before it is ready.
    let answers = |replies: &[Call]| replies[0].status().filter(|status| *status < 500);
    let (Ok((_, status)) | Err(status)) = cluster.until(&[0], "/status", cluster.patience(), answers).await;
    check_status(&status[0])?;
    let hint = "PEERS is empty here, so this node alone is a majority, and must elect itself. Note that splitting an empty text at commas gives one empty peer.";
    cluster.leader_among(&[0], hint).await?;

    let key = cluster.key("name");
    let missing =
        "A key that does not exist gets 404, with a JSON body such as {\"error\": \"Key not found\"}.";
    expect(&cluster.call(0, Method::GET, &key, "").await, 404, missing)?;

    for value in [json!("Alice"), json!(30), json!(false), json!({"city": "NYC", "zip": [10001]})] {
        let write = cluster.write(&[0], &key, Some(&value)).await?;
        let read = cluster.call(0, Method::GET, &key, "").await;
        if read.value() != Some(Some(&value)) {
            let expected = format!("the read returns 200 and {}", json!({"value": value}));
            let hint = "The body of a PUT is the value itself, as JSON of any type. A GET returns it, parsed, in the field value.";
            return Err(
                Flaw::new(expected, format!("the node {}", returned(&read)), hint).shown_by([&write, &read])
            );
        }
    }

    let invalid = cluster.call(0, Method::PUT, &key, "{not json").await;
    expect(&invalid, 400, "Catch the error of the JSON parser, and answer 400.")?;

    let delete = cluster.call(0, Method::DELETE, &key, "").await;
    expect(&delete, 200, "DELETE /key/{key} removes the key, and answers 200.")?;
    let read = cluster.call(0, Method::GET, &key, "").await;
    expect(&read, 404, "After a DELETE, the key does not exist.").map_err(|mut flaw| {
        flaw.evidence.insert(0, delete);
        flaw
    })?;
    expect(&cluster.call(0, Method::DELETE, &key, "").await, 404, missing)
}

fn expect(call: &Call, status: u16, hint: &str) -> Graded {
    if call.status() == Some(status) || status == 200 && call.is_success() {
        return Ok(());
    }
    let (expected, hint) =
        (format!("{} gets {status}", call.request()), call.status().map_or(NO_REPLY, |_| hint));
    Err(Flaw::new(expected, format!("it got {}", call.answer()), hint).shown_by([call]))
}

fn check_status(status: &Call) -> Graded {
    let hint = "GET /status answers 200 with a JSON object that has nodeId, role, term and leaderId. node_id and leader_id are fine, too.";
    expect(status, 200, hint)?;

    let is_role = ["leader", "follower", "candidate"].iter().any(|role| status.json["role"] == *role);
    let wrong = [
        (status.json.is_object(), "the body is no JSON object"),
        (
            status.field("nodeId", "node_id") == Some(&Value::from(name(0))),
            "nodeId is not the NODE_ID, node-1",
        ),
        (is_role, "role is none of leader, follower and candidate"),
        (status.json["term"].is_number(), "term is no number"),
    ];
    match wrong.into_iter().find(|(holds, _)| !holds) {
        Some((_, happened)) => {
            Err(Flaw::new("/status describes the node", happened, hint).shown_by([status]))
        }
        None => Ok(()),
    }
}
