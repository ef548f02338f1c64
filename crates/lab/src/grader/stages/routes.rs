//! The first stage: the HTTP API, on a node without peers if the chapter's code works like that.

use serde_json::{Value, json};

use super::super::Api;
use super::super::call::{Call, Request};
use super::waits::returned;
use super::{Coverage, Flaw, Graded, Trial};

const NO_REPLY: &str =
    "The handler probably raised an error, or ended without sending a complete HTTP response.";

pub(crate) async fn routes(trial: &Trial<'_>) -> Graded<Coverage> {
    trial.report_wait("the command to listen on its PORT");
    trial.start_all().await?;
    // A server may open its port a moment before it is ready.
    let answers = |replies: &[Call]| replies[0].status().filter(|status| *status < 500);
    let (Ok((_, status)) | Err(status)) =
        trial.until(&[0], &Request::Status, trial.liveness_timeout(), answers).await;
    check_status(&status[0], trial.program.api).map_err(|flaw| flaw.fatal_if(true))?;

    match trial.program.api {
        Api::Store => store_routes(trial).await?,
        Api::Consensus => consensus_routes(trial).await?,
    }
    Ok(Coverage::Tested)
}

async fn store_routes(trial: &Trial<'_>) -> Graded {
    let hint = "PEERS is empty here, so this node alone is a majority, and must elect itself: that is task 1 of the starter. Note that splitting an empty text at commas gives one empty peer.";
    trial.leader_among(&[0], hint).await?;

    let key = trial.key("name");
    let (read, delete) = (Request::Read(key.clone()), Request::Delete(key.clone()));
    let missing =
        "A key that does not exist gets 404, with a JSON body such as {\"error\": \"Key not found\"}.";
    expect(&trial.call(0, read.clone()).await, 404, missing)?;

    for value in [json!("Alice"), json!(30), json!(false), json!({"city": "NYC", "zip": [10001]})] {
        let write = trial.write(&[0], Request::Put { key: key.clone(), body: value.to_string() }).await?;
        let hint = "The body of a PUT is the value itself, as JSON of any type. A GET returns it, parsed, in the field value.";
        expect_value(&write, &trial.call(0, read.clone()).await, hint)?;
    }

    let invalid = trial.call(0, Request::Put { key, body: "{not json".to_owned() }).await;
    expect(&invalid, 400, "Catch the error of the JSON parser, and answer 400.")?;

    let deleted = trial.call(0, delete.clone()).await;
    expect(&deleted, 200, "DELETE /key/{key} removes the key, and answers 200.")?;
    expect_value(
        &deleted,
        &trial.call(0, read).await,
        "After a DELETE, the key does not exist, and gets 404.",
    )?;
    expect(&trial.call(0, delete).await, 404, missing)
}

async fn consensus_routes(trial: &Trial<'_>) -> Graded {
    trial.start_and_agree().await?;
    let key = trial.key("name");
    for request in [Request::put(&key, "Alice"), Request::Delete(key.clone())] {
        let write = trial.write(&trial.all(), request).await?;
        let newest = trial.call(write.node, Request::ReadNewest { key: key.clone(), query: "" }).await;
        let hint = "POST /kv takes the fields key and value, and DELETE /kv/{key} removes a key. At the leader, GET /kv/{key} then returns the field value, which is null or absent for a missing key.";
        expect_value(&write, &newest, hint).map_err(Flaw::possibly_flaky)?;

        let own = trial.call(write.node, Request::Read(key.clone())).await;
        expect_value(
            &write,
            &own,
            "GET /debug has all keys of this node with their values, in the object stateMachine.",
        )?;
    }
    Ok(())
}

fn expect(call: &Call, status: u16, hint: &str) -> Graded {
    if call.status() == Some(status) || status == 200 && call.is_success() {
        return Ok(());
    }
    let hint = call.status().map_or(NO_REPLY, |_| hint);
    Err(Flaw::new(format!("{} gets {status}", call.line), format!("it got {}", call.reply_text()), hint)
        .with_evidence([call]))
}

fn expect_value(write: &Call, read: &Call, hint: &str) -> Graded {
    let value: Option<Value> = write.resulting_value();
    if read.value() == Some(value.as_ref()) {
        return Ok(());
    }
    let expected =
        value.map_or("the read finds no key".to_owned(), |it| format!("the read returns the value {it}"));
    Err(Flaw::new(expected, format!("the node {}", returned(read)), hint).with_evidence([write, read]))
}

fn check_status(status: &Call, api: Api) -> Graded {
    let hint = match api {
        Api::Store => {
            "GET /status answers 200 with a JSON object that has nodeId, role, term and leaderId. node_id and leader_id are fine, too. A node of the Raft chapters, with /debug and /kv, needs --api consensus."
        }
        Api::Consensus => {
            "GET /debug or GET /status answers 200 with a JSON object that has nodeId, state, term and leaderId. id and leader are fine, too."
        }
    };
    expect(status, 200, hint)?;

    let parsed = &status.parsed;
    let wrong = [
        (parsed.node_id == Some(api.node_id(0)), format!("nodeId is not the NODE_ID, {}", api.node_id(0))),
        (parsed.role.is_some(), "the role is none of leader, follower and candidate".to_owned()),
        (parsed.term.is_some(), "term is no number".to_owned()),
    ];
    match wrong.into_iter().find(|(holds, _)| !holds) {
        Some((_, happened)) => {
            Err(Flaw::new("the status describes the node", happened, hint).with_evidence([status]))
        }
        None => Ok(()),
    }
}
