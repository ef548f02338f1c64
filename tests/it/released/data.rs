//! The data of released versions: the present program opens a copy, and finds everything.

use futures::future::join_all;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{COMMITS, path, read};
use crate::support::{Cluster, Files, Request, as_user, unpack};

/// A question about the data, and the reply of the version that wrote the data.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Question {
    /// The method and the path.
    ask: String,
    #[serde(default)]
    body: Value,
    /// The user who asks, if authentication is on. Each user's password is the user's name.
    user: Option<String>,
    status: u16,
    /// The reply without the fields that may change.
    reply: Value,
}

impl Question {
    fn request(&self) -> Request {
        let (method, target) = self.ask.split_once(' ').expect("a method and a path");
        let request = Request::new(method.parse().expect("a method"), target);
        let request = if self.body.is_null() { request } else { request.body(self.body.to_string()) };
        match &self.user {
            Some(name) => as_user(request, name),
            None => request,
        }
    }
}

/// Whether `found` has everything in `expected`. Objects may have more fields, and lists may have another
/// order.
fn has_all(expected: &Value, found: &Value) -> bool {
    match (expected, found) {
        (Value::Object(fields), Value::Object(found)) => {
            fields.iter().all(|(name, value)| found.get(name).is_some_and(|found| has_all(value, found)))
        }
        (Value::Array(items), Value::Array(found)) => {
            let is_there = |item: &Value| found.iter().any(|found| has_all(item, found));
            items.len() == found.len() && items.iter().all(is_there)
        }
        _ => expected == found,
    }
}

/// Unpacks the directories of three nodes, and starts all but `absent`. They have other ports than before.
async fn opened_without(commit: &str, absent: Option<usize>) -> Cluster {
    let cluster = Cluster::new(3, &[]);
    unpack(&path(&format!("{commit}.tar.gz")), &cluster);
    join_all((0..3).filter(|i| Some(*i) != absent).map(|i| cluster.start(i))).await;
    cluster.wait_leader().await;
    cluster
}

pub async fn opened(commit: &str) -> Cluster {
    opened_without(commit, None).await
}

/// Asks each running node all questions. Returns the replies that are wrong.
pub async fn wrong_replies(cluster: &Cluster, questions: &[Question]) -> String {
    let mut wrong = Vec::new();
    let running = (0..cluster.len()).filter(|i| cluster.runs(*i));
    for (i, question) in running.flat_map(|i| questions.iter().map(move |question| (i, question))) {
        // The founder of a takeover opens its port a second time before it is ready.
        let reply = match cluster.send(i, question.request()).await {
            Ok(reply) => reply,
            Err(failure) => return format!("{} does not answer: {failure}", cluster.name(i)),
        };
        let found: Value = serde_json::from_slice(&reply.body).unwrap_or_default();
        if reply.status != question.status || !has_all(&question.reply, &found) {
            let Question { ask, body, status, reply: expected, .. } = question;
            let name = cluster.name(i);
            wrong.push(format!("{name}, {ask} {body}:\n  {status} {expected}\n  {} {found}", reply.status));
        }
    }
    wrong.join("\n")
}

async fn opens_whole(commit: &str, absent: Option<usize>) {
    let questions: Vec<Question> = read(&format!("{commit}.expected.json"));
    let cluster = opened_without(commit, absent).await;
    let wrong = wrong_replies(&cluster, &questions).await;
    assert!(wrong.is_empty(), "{commit} replied otherwise:\n{wrong}");

    let leader = cluster.wait_leader().await;
    if questions.iter().any(|question| question.user.is_some()) {
        let disable = as_user(Request::post("/v3/auth/disable", "{}"), "root");
        cluster.ask(leader, disable).await.expect(200);
    }
    cluster
        .put(leader, "/key/written-later?forward=true", "1")
        .await
        .expect_json(200, json!({"success": true}));
    if let Some(absent) = absent {
        cluster.start(absent).await;
    }
    cluster.wait_equal_hashes().await;

    // From 084428dc on, index checkpoints have format 2. A node that could not read them would only warn.
    let logs = cluster.logs().concat();
    let has_checkpoints = COMMITS.iter().skip_while(|it| **it != "084428dc").any(|it| *it == commit);
    assert!(!has_checkpoints || !logs.contains("cannot use the checkpoint"), "{logs}");
}

#[tokio::test(flavor = "multi_thread")]
async fn data_of_released_versions_opens_whole() {
    for commit in COMMITS {
        opens_whole(commit, None).await;
    }
}

/// The last member has crashed, so it replays the old log when the others have moved on to the present format.
#[tokio::test(flavor = "multi_thread")]
async fn data_of_released_versions_opens_with_a_member_absent() {
    for commit in COMMITS {
        opens_whole(commit, Some(2)).await;
    }
}

/// A refusal is stored in format 2 of `identity`. If it were lost, the copy would vote with a log that lacks
/// acknowledged writes.
#[tokio::test(flavor = "multi_thread")]
async fn a_copy_that_a_released_version_refused_stays_refused() {
    let cluster = Cluster::new(3, &[]);
    unpack(&path("bf4510d7.refused-copy.tar.gz"), &cluster);

    let before = Files::read(&cluster.data_dir(2));
    assert_eq!(cluster.try_start(2).await, Err(Some(1)));
    assert!(cluster.has_logged(2, "was refused at an earlier start, and stays refused"));
    assert_eq!(Files::read(&cluster.data_dir(2)).changes(&before), Vec::<&String>::new());

    // The two others still have the write that the copy lacks.
    cluster.start(0).await;
    cluster.start(1).await;
    let leader = cluster.wait_leader().await;
    cluster.get(leader, "/key/city?consistency=linearizable").await.expect_json(200, json!({"value": "NYC"}));
}
