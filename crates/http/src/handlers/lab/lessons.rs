//! `/v1/lab/lessons` and `/v1/lab/verdict`: guided tours on a cluster that `bellwether up --lab` runs, and
//! the findings of its checker. The process of `bellwether up` plays the steps.

use std::collections::BTreeMap;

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
    /// A description of each step, with roles instead of node names.
    labels: Vec<String>,
    #[serde(flatten)]
    lesson: Lesson,
}

pub(crate) fn list(request: &Request<'_>) -> ApiResult {
    lab(request)?;
    let election = request.session.config().election.as_str();
    let find = |name: String| {
        let lesson = Lesson::named(&name)?;
        let fits = lesson.election().is_none_or(|wanted| wanted == election);
        let labels = lesson.steps.iter().map(|step| step.label(&BTreeMap::new())).collect();
        Some(NamedLesson { name, fits, labels, lesson })
    };
    let lessons: Vec<NamedLesson> = lessons::names().into_iter().filter_map(find).collect();
    Ok(reply::json(StatusCode::OK, &json!({"lessons": lessons})))
}

/// Says what a step, such as `2-leader-fails/2`, would do now.
pub(crate) async fn label(request: &Request<'_>) -> ApiResult {
    let done = ask(request, NodeAction::Label, &request.name()?).await?;
    Ok(reply::json(StatusCode::OK, &json!({"label": done.text})))
}

/// Plays one step, such as `2-leader-fails/2/17`, and answers when the step's promise has come true. The
/// client chooses the last number. Requests with the same number play the step only once: the step may end
/// the node that was asked first, and then the client asks another node.
pub(crate) async fn play(request: &Request<'_>) -> ApiResult {
    let done = ask(request, NodeAction::Play, &request.name()?).await?;
    let trace: Vec<&str> = done.text.lines().collect();
    Ok(reply::json(StatusCode::OK, &json!({"trace": trace, "events": done.events})))
}

pub(crate) async fn verdict(request: &Request<'_>) -> ApiResult {
    let done = ask(request, NodeAction::Judge, "").await?;
    Ok(reply::json(StatusCode::OK, &done.findings))
}
