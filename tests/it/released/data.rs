//! The data of released versions: the present program opens a copy, and finds everything.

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

/// Unpacks the directories of three nodes. The nodes start on other ports than before.
pub async fn opened(commit: &str) -> Cluster {
    let cluster = Cluster::new(3, &[]);
    unpack(&path(&format!("{commit}.tar.gz")), &cluster);
    cluster.start_all().await;
    cluster.wait_leader().await;
    cluster
}

/// Asks each node all questions. Returns the replies that are wrong.
pub async fn wrong_replies(cluster: &Cluster, questions: &[Question]) -> String {
    let mut wrong = Vec::new();
    for (i, question) in (0..cluster.len()).flat_map(|i| questions.iter().map(move |question| (i, question)))
    {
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

async fn opens_whole(commit: &str) -> Cluster {
    let questions: Vec<Question> = read(&format!("{commit}.expected.json"));
    let cluster = opened(commit).await;
    let wrong = wrong_replies(&cluster, &questions).await;
    assert!(wrong.is_empty(), "{commit} replied otherwise:\n{wrong}");

    if questions.iter().any(|question| question.user.is_some()) {
        let disable = as_user(Request::post("/v3/auth/disable", "{}"), "root");
        cluster.ask(0, disable).await.expect(200);
    }
    cluster.put(0, "/key/written-later?forward=true", "1").await.expect_json(200, json!({"success": true}));
    cluster.wait_equal_hashes().await;
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn data_of_released_versions_opens_whole() {
    // The last one has log format 6 and table format 3.
    for commit in COMMITS.into_iter().chain(["a2804260"]) {
        opens_whole(commit).await;
    }

    // These have index checkpoints of format 2. A node that could not read them would only warn.
    for commit in ["084428dc", "7207e981", "5898cd97", "6465bce4"] {
        let logs = opens_whole(commit).await.logs().concat();
        assert!(!logs.contains("cannot use the checkpoint"), "{logs}");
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
