//! `/v1/lab/lessons` and `/v1/lab/verdict`: guided tours on a cluster that `bellwether up --lab` runs, and
//! the findings of its checker. The process of `bellwether up` plays the steps.

use http::StatusCode;
use serde::Serialize;
use serde_json::json;

use super::lab;
use super::nodes::ask;
use crate::reply;
use crate::reply::error::ApiResult;
use crate::request::Request;
use bellwether_base::env::supervisor::NodeAction;
use bellwether_lessons::{self as lessons, Lesson};

#[derive(Serialize)]
struct NamedLesson {
    name: String,
    /// Whether this cluster has the election policy that the lesson needs.
    fits: bool,
    #[serde(flatten)]
    lesson: Lesson,
}

pub fn list(request: &Request<'_>) -> ApiResult {
    lab(request)?;
    let election = request.session.config().election.as_str();
    let find = |name: String| {
        let lesson = Lesson::named(&name)?;
        let fits = lesson.election().is_none_or(|wanted| wanted == election);
        Some(NamedLesson { name, fits, lesson })
    };
    let lessons: Vec<NamedLesson> = lessons::names().into_iter().filter_map(find).collect();
    Ok(reply::json(StatusCode::OK, &json!({"lessons": lessons})))
}

/// Plays one step, such as `2-leader-fails/2/17`, and answers when the step's promise has come true. The
/// client chooses the last number. Requests with the same number play the step only once: the step may end
/// the node that was asked first, and then the client asks another node.
pub async fn play(request: &Request<'_>) -> ApiResult {
    let done = ask(request, NodeAction::Play, &request.name()?).await?;
    let events: Vec<&str> = done.text.lines().collect();
    Ok(reply::json(StatusCode::OK, &json!({"trace": events})))
}

pub async fn verdict(request: &Request<'_>) -> ApiResult {
    let done = ask(request, NodeAction::Judge, "").await?;
    Ok(reply::json(StatusCode::OK, &done.findings))
}
