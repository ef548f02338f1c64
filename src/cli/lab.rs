//! `bellwether lab`: plays lessons, each on its own cluster.

use std::path::{Path, PathBuf};

use bellwether_client::Client;

use super::endpoints::{self, Call};
use super::target::Target;
use super::up::control::SOCKET;
use super::{Failure, cannot, output};
use bellwether_http::web;
use bellwether_lab::cluster::Cluster;
use bellwether_lab::lessons::{self, Act, Expect, Lesson, LessonStep};
use bellwether_lab::player::Player;
use bellwether_lab::record::Recording;
use bellwether_lab::workload::Workload;

const NODES: u16 = 3;

#[derive(Debug, clap::Args)]
pub struct Lab {
    #[command(subcommand)]
    action: LabAction,
}

#[derive(Debug, clap::Subcommand)]
enum LabAction {
    /// List the lessons
    List,
    /// Play a lesson on its own cluster, and print what the checker found
    Run {
        /// The name of a lesson, or a file with your own lesson
        lesson: String,
        /// Save a recording as a web page that any browser can play, such as lesson.html
        #[arg(long, value_name = "FILE")]
        record: Option<PathBuf>,
        #[command(flatten)]
        port: PortArg,
    },
    /// Play lessons without their texts, to check that they still work
    Check {
        /// Names of lessons, or files [default: all lessons]
        lessons: Vec<String>,
        #[command(flatten)]
        port: PortArg,
    },
}

#[derive(Clone, Copy, Debug, clap::Args)]
struct PortArg {
    /// The port of the cluster's first node. The other nodes use the two ports after it [default: free ports]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..=i64::from(u16::MAX - NODES)))]
    port: Option<u16>,
}

impl Lab {
    pub fn run(self) -> Result<(), Failure> {
        match self.action {
            LabAction::List => {
                for name in lessons::names() {
                    let about = Lesson::named(&name).map(|lesson| lesson.about).unwrap_or_default();
                    output::line(format_args!("{name:<24}{about}"))?;
                }
                Ok(())
            }
            LabAction::Run { lesson, record, port: PortArg { port } } => {
                let lesson = find(&lesson)?;
                endpoints::run(Call::Read, play_lesson(&lesson, port, record.as_deref(), true))
            }
            LabAction::Check { lessons, port: PortArg { port } } => {
                check(if lessons.is_empty() { lessons::names() } else { lessons }, port)
            }
        }
    }
}

fn check(names: Vec<String>, port: Option<u16>) -> Result<(), Failure> {
    let mut wrong = Vec::new();
    for name in &names {
        let lesson = find(name)?;
        match endpoints::run(Call::Read, play_lesson(&lesson, port, None, false)) {
            Ok(()) => output::line(format_args!("ok      {name}"))?,
            Err(failure) => {
                output::line(format_args!("FAILED  {name}: {failure}"))?;
                wrong.push(name.as_str());
            }
        }
    }
    match wrong.as_slice() {
        [] => Ok(()),
        wrong => Err(Failure::error(format!("{} of {} lessons failed", wrong.len(), names.len()))),
    }
}

/// Finds one of the built-in lessons, or reads a lesson from a file.
fn find(lesson: &str) -> Result<Lesson, Failure> {
    if let Some(lesson) = Lesson::named(lesson) {
        return Ok(lesson);
    }
    let text = std::fs::read_to_string(lesson).map_err(|error| {
        Failure::usage(format!("{lesson} is neither a lesson nor a readable file: {error}"))
            .hint("`bellwether lab list` prints the lessons")
    })?;
    Lesson::parse(&text).map_err(|why| Failure::usage(format!("{lesson}: {why}")))
}

/// Plays a lesson. With `aloud`, prints its texts and all events.
async fn play_lesson(
    lesson: &Lesson,
    port: Option<u16>,
    record: Option<&Path>,
    aloud: bool,
) -> Result<(), Failure> {
    let cluster = Cluster::start(NODES, port, &lesson.flags)
        .map_err(|error| Failure::error(format!("cannot start the cluster of the lesson: {error}")))?;
    let client = Client::new(&cluster.urls)?;
    let recording = record.map(|_| Recording::begin(&client)).transpose()?;
    let say = |line: &str| {
        if let Some(recording) = &recording {
            recording.say(line);
        }
        if aloud { output::line(line) } else { Ok(()) }
    };
    let outcome = play_steps(lesson, &cluster, client, say).await;
    let saved = match (&recording, record) {
        (Some(recording), Some(file)) => {
            let page = web::recording(&recording.lines());
            Target::open(file).and_then(|target| target.write(page.as_bytes())).map_err(cannot("write", file))
        }
        _ => Ok(()),
    };
    cluster.stop().await;
    outcome.and(saved)
}

/// Plays the steps until one of them does not have the expected result, or its text cannot be printed.
async fn play_steps(
    lesson: &Lesson,
    cluster: &Cluster,
    client: Client,
    say: impl Fn(&str) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let (workload, _working) = Workload::start(client.clone());
    let mut player = Player::new(cluster.data_dir().join(SOCKET), client, workload);
    let mut play = async |step: &LessonStep| {
        let log = || format!("the last log lines of the cluster:\n{}", cluster.log());
        player.play(step).await.map_err(|why| Failure::error(why).hint(log()))
    };
    say(&format!("{}\n", lesson.title))?;
    let leader = Expect::Leader("leader".to_owned());
    play(&LessonStep { expect: vec![leader], ..LessonStep::default() }).await?;
    for step in &lesson.steps {
        say(&step.say)?;
        play(step).await?.iter().try_for_each(|line| say(&format!("  {line}")))?;
        if let Some(ask) = &step.ask {
            say(&format!("  {} {}. {}", ask.text, ask.answers[ask.right - 1], ask.because))?;
        }
        say("")?;
    }
    // Some lessons break a promise on purpose, and have already checked that.
    let breaks = |expect: &Expect| matches!(expect, Expect::Verdict(verdict) if verdict == "broken");
    if lesson.steps.iter().flat_map(|step| &step.expect).any(breaks) {
        return Ok(());
    }
    let (acts, expect) = (vec![Act::Heal(true)], vec![Expect::Verdict("holds".to_owned())]);
    let last = play(&LessonStep { acts, expect, ..LessonStep::default() }).await?;
    last.iter().skip(1).try_for_each(|line| say(line))
}
