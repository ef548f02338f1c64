//! `bellwether lab`: plays lessons, each on its own cluster, or grades and shows a student's node.

mod grade;
mod grade_class;
mod new;
mod program;
mod up;

use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};

use bellwether_client::Client;
use tokio::io::{AsyncBufReadExt, BufReader, Lines, Stdin};

use crate::cli::connect::endpoints::{self, Call};
use crate::cli::local::control::SOCKET;
use crate::cli::ui::output;
use crate::cli::{Exit, Failure, cannot};
use bellwether_base::env::target::Target;
use bellwether_http::web;
use bellwether_lab::cluster::Cluster;
use bellwether_lab::explain::Event;
use bellwether_lab::lessons::{self, Act, Expect, Lesson, LessonStep, Question};
use bellwether_lab::player::Player;
use bellwether_lab::record::Recording;
use bellwether_lab::workload::Workload;

const NODES: u16 = 3;

#[derive(Debug, clap::Args)]
pub(crate) struct Lab {
    #[command(subcommand)]
    action: LabAction,
}

#[derive(Debug, clap::Subcommand)]
enum LabAction {
    /// List the lessons
    List,
    /// Play a lesson on its own cluster, and print what the checker found. In a terminal, each step waits for
    /// Enter
    Run {
        /// The name or number of a lesson, or a file with your own lesson
        lesson: String,
        /// Save a recording as a web page that any browser can play, such as lesson.html
        #[arg(long, value_name = "FILE")]
        record: Option<PathBuf>,
        /// Also print each HTTP request and its response
        #[arg(long)]
        requests: bool,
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
    /// Write a starter for your own node, with a task for each stage of the grader
    New(new::New),
    /// Test your own node: start three copies of a command, break them, and explain what goes wrong
    Grade(grade::Grade),
    /// Grade a folder of submissions into a table and a web page
    GradeClass(grade_class::GradeClass),
    /// Run three copies of your own node, with a web page on which you watch and break them
    Up(up::Up),
}

#[derive(Clone, Copy, Debug, clap::Args)]
struct PortArg {
    /// The port of the cluster's first node. The other nodes use the two ports after it [default: free ports]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..=i64::from(u16::MAX - NODES)))]
    port: Option<u16>,
}

impl Lab {
    pub(crate) fn run(self) -> Result<(), Failure> {
        match self.action {
            LabAction::List => {
                for (number, name) in (1..).zip(lessons::names()) {
                    let about = Lesson::named(&name).map(|lesson| lesson.about).unwrap_or_default();
                    output::line(format_args!("{name:<24}{about} (lesson {number})"))?;
                }
                Ok(())
            }
            LabAction::Run { lesson, record, requests, port: PortArg { port } } => {
                let lesson = find(&lesson)?;
                let audience = Audience::Reader { requests };
                endpoints::run(Call::Read, play_lesson(&lesson, port, record.as_deref(), audience))
            }
            LabAction::New(new) => new.run(),
            LabAction::Grade(grade) => grade.run(),
            LabAction::GradeClass(class) => class.run(),
            LabAction::Up(up) => up.run(),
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
        match endpoints::run(Call::Read, play_lesson(&lesson, port, None, Audience::Nobody)) {
            Ok(()) => output::line(format_args!("ok      {name}"))?,
            Err(failure) if matches!(failure.exit(), Exit::Interrupted | Exit::Terminated) => {
                return Err(failure);
            }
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

/// Finds one of the built-in lessons, whose title then has its number, or reads a lesson from a file.
fn find(lesson: &str) -> Result<Lesson, Failure> {
    let names = lessons::names();
    let is_meant = |(number, name): &(usize, &String)| *name == lesson || number.to_string() == lesson;
    if let Some((number, name)) = (1..).zip(&names).find(is_meant)
        && let Some(lesson) = Lesson::named(name)
    {
        return Ok(Lesson {
            title: format!("Lesson {number} of {}: {}", names.len(), lesson.title),
            ..lesson
        });
    }
    let text = bellwether_base::text::of_file(std::fs::read(lesson)).map_err(|error| {
        Failure::usage(format!("{lesson} is neither a lesson nor a readable file: {error}"))
            .hint("`bellwether lab list` prints the lessons")
    })?;
    Lesson::parse(&text).map_err(|why| Failure::usage(format!("{lesson}: {why}")))
}

/// The audience for which a lesson is played.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Audience {
    /// Only the outcome matters.
    Nobody,
    /// `requests` shows the HTTP requests behind the results.
    Reader { requests: bool },
}

/// Prints a lesson for its audience, and adds it to the recording.
struct Narrator<'a> {
    audience: Audience,
    recording: Option<&'a Recording>,
    /// The keyboard of the person who sets the pace. `None` for scripts, and after the end of the input.
    keyboard: Option<Lines<BufReader<Stdin>>>,
}

impl<'a> Narrator<'a> {
    fn new(audience: Audience, recording: Option<&'a Recording>) -> Self {
        // A script that captures the output has often inherited the terminal as its input.
        let waits = audience != Audience::Nobody && io::stdin().is_terminal() && io::stdout().is_terminal();
        Self { audience, recording, keyboard: waits.then(|| BufReader::new(tokio::io::stdin()).lines()) }
    }

    /// Prints a line that does not belong in a recording.
    fn print(&self, line: &str) -> Result<(), Failure> {
        if self.audience == Audience::Nobody { Ok(()) } else { output::line(line) }
    }

    fn say(&self, line: &str) -> Result<(), Failure> {
        if let Some(recording) = self.recording {
            recording.say(line);
        }
        self.print(line)
    }

    fn report_event(&self, event: &Event) -> Result<(), Failure> {
        self.say(&format!("  {}", event.text))?;
        match (&event.exchange, self.audience) {
            (Some(exchange), Audience::Reader { requests: true }) => self.print(&format!("    {exchange}")),
            _ => Ok(()),
        }
    }

    /// Waits for a line, if a person is there to type one.
    async fn prompt(&mut self, text: &str) -> Result<Option<String>, Failure> {
        let Some(keyboard) = &mut self.keyboard else { return Ok(None) };
        let style = anstyle::Style::new().dimmed();
        output::print(format_args!("{style}{text}{style:#} "))?;
        let line = keyboard.next_line().await.unwrap_or_default();
        if line.is_none() {
            self.keyboard = None;
            self.print("")?;
        }
        Ok(line)
    }

    async fn ask(&mut self, Question { text, answers, right, because }: &Question) -> Result<(), Failure> {
        self.print("")?;
        self.say(&format!("  {text}"))?;
        if self.keyboard.is_some() {
            (1..)
                .zip(answers)
                .try_for_each(|(number, answer)| self.print(&format!("    {number}. {answer}")))?;
        }
        let chosen = self.prompt("  Type the number of your answer, and press Enter:").await?;
        let is_right = chosen.is_some_and(|chosen| chosen.trim().parse() == Ok(*right));
        let verdict =
            if is_right { "Correct".to_owned() } else { format!("The answer is: {}", answers[right - 1]) };
        self.say(&format!("  {verdict}. {because}"))
    }
}

async fn play_lesson(
    lesson: &Lesson,
    port: Option<u16>,
    record: Option<&Path>,
    audience: Audience,
) -> Result<(), Failure> {
    let cluster = Cluster::start(NODES, port, &lesson.flags)
        .map_err(|error| Failure::error(format!("cannot start the cluster of the lesson: {error}")))?;
    let client = Client::new(&cluster.urls)?;
    let recording = record.map(|_| Recording::begin(&client)).transpose()?;

    let outcome = play_steps(lesson, &cluster, client, Narrator::new(audience, recording.as_ref())).await;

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
    mut narrator: Narrator<'_>,
) -> Result<(), Failure> {
    let (workload, _working) = Workload::start(client.clone());
    let mut player = Player::new(cluster.data_dir().join(SOCKET), client, workload);
    let recording = narrator.recording;
    let mut play = async |step: &LessonStep| {
        let log = || format!("the last log lines of the cluster:\n{}", cluster.log());
        let played = player.play(step).await;
        if let Some(recording) = recording {
            recording.catch_up().await;
        }
        played.map_err(|why| Failure::error(why).hint(log()))
    };

    narrator.say(&lesson.title)?;
    let leader = Expect::Leader("leader".to_owned());
    play(&LessonStep { expect: vec![leader], ..LessonStep::default() }).await?;
    narrator.print(&format!("Open {} to see the picture of the cluster.\n", cluster.urls[0]))?;

    for (number, step) in (1..).zip(&lesson.steps) {
        narrator.say(&format!("Step {number} of {}. {}", lesson.steps.len(), step.say))?;
        if !step.acts.is_empty() {
            narrator.prompt("Press Enter to do it.").await?;
        }
        play(step).await?.iter().try_for_each(|event| narrator.report_event(event))?;
        if let Some(question) = &step.ask {
            narrator.ask(question).await?;
        }
        narrator.say("")?;
    }

    if !lesson.takeaway.is_empty() {
        narrator.say(&lesson.takeaway)?;
    }
    // Some lessons violate a guarantee on purpose, and have already checked that.
    let breaks = |expect: &Expect| matches!(expect, Expect::Verdict(verdict) if verdict == "broken");
    if !lesson.steps.iter().flat_map(|step| &step.expect).any(breaks) {
        let (acts, expect) = (vec![Act::Heal(true)], vec![Expect::Verdict("holds".to_owned())]);
        let last = play(&LessonStep { acts, expect, ..LessonStep::default() }).await?;
        last.iter().skip(1).try_for_each(|event| narrator.say(&event.text))?;
    }
    narrator.prompt("Press Enter to stop the cluster.").await.map(drop)
}
