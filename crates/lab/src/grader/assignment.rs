//! The assignment file: how a node is built, started and scored. It is the same for a student and for the teacher.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt;
use std::time::Duration;

use bellwether_base::duration;
use bellwether_base::text::decode;
use bellwether_base::types::ElectionPolicy;
use clap::ValueEnum;
use toml::{Table, Value};

use super::{Api, Options, Part, Program, Rules, STAGES, Stage};

/// The name under which the commands look for it.
pub const FILE_NAME: &str = "assignment.toml";
const FIELDS: &str = "command, build, level, stages, api, election, timeout, time_limit and weights";
/// A longer timeout would make grading take hours, and no process can meet a shorter one.
const MAX_TIMEOUT: Duration = Duration::from_secs(60);
const MIN_TIMEOUT: Duration = Duration::from_millis(1);
const MAX_TIME_LIMIT: Duration = Duration::from_secs(24 * 60 * 60);
const MAX_WEIGHT: f64 = 1e6;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Level {
    /// The course chapter's eight steps, and no more than its own code does
    Chapter,
    /// Also its exercises
    #[default]
    #[value(alias = "exercises")]
    Basic,
    /// Also Raft's safety
    Raft,
}

impl Level {
    fn includes(self, stage: &Stage) -> bool {
        match stage.part {
            Part::Chapter => true,
            Part::Exercises | Part::Extra => self != Self::Chapter,
            Part::Raft => self == Self::Raft,
        }
    }
}

#[derive(Clone, Debug, Default)]
pub struct Assignment {
    /// Empty if the file has none.
    pub command: Vec<OsString>,
    pub level: Level,
    /// If there are any, they replace the stages of the level.
    pub stages: Vec<&'static Stage>,
    pub api: Api,
    pub election: ElectionPolicy,
    /// Without one, the node has that of its chapter.
    pub timeout: Option<Duration>,
    pub rules: Rules,
    /// The file without its comments, and with no more of its weights than what decides which stages count. Results
    /// hold as long as this stays the same.
    pub(super) essence: String,
}

impl Assignment {
    /// The error names the field or the line.
    pub fn parse(bytes: Vec<u8>) -> Result<Self, String> {
        let text = &*decode(&bytes)?;
        let mut table: Table = text.parse().map_err(|error| syntax_error(text, &error))?;

        let mut assignment = Self::default();
        for (field, value) in &table {
            assignment.set(field, value).map_err(|why| format!("{field}: {why}"))?;
        }
        if assignment.max_points() <= 0.0 {
            return Err("weights: no stage that counts has any points".to_owned());
        }

        let extras = STAGES.iter().filter(|stage| assignment.is_weighted_extra(stage));
        table.insert(
            "weights".to_owned(),
            Value::Table(extras.map(|it| (it.name.to_owned(), 1.into())).collect()),
        );
        assignment.essence = table.to_string();
        Ok(assignment)
    }

    fn set(&mut self, field: &str, value: &Value) -> Result<(), String> {
        match field {
            "command" => self.command = command(value)?,
            "build" => self.rules.build = Some(command(value)?),
            "level" => self.level = choice(value)?,
            "stages" => self.stages = stages(value)?,
            "api" => self.api = choice(value)?,
            "election" => self.election = choice(value)?,
            "timeout" => self.timeout = Some(checked_timeout(duration(value)?)?),
            "time_limit" | "time-limit" => {
                let limit = Some(duration(value)?)
                    .filter(|it| (Duration::from_secs(1)..=MAX_TIME_LIMIT).contains(it));
                self.rules.time_limit = Some(limit.ok_or("it must be from 1s to 24h")?);
            }
            "weights" => self.rules.weights = weights(value)?,
            _ => return Err(format!("there is no such field; the fields are {FIELDS}")),
        }
        Ok(())
    }

    pub fn program(&self) -> Program {
        let usual = match self.api {
            Api::Store => Duration::from_secs(6),
            Api::Consensus => Duration::from_millis(150),
        };
        let timeout = self.timeout.unwrap_or(usual);
        Program { command: self.command.clone(), api: self.api, election: self.election, timeout }
    }

    pub fn options(&self, seed: u64) -> Options {
        let is_chosen = |stage: &&Stage| match self.stages.is_empty() {
            true => self.level.includes(stage),
            false => self.stages.iter().any(|chosen| chosen.name == stage.name),
        };
        Options {
            program: self.program(),
            stages: STAGES.iter().filter(is_chosen).collect(),
            is_chapter_only: self.level == Level::Chapter,
            requires_extras: !self.stages.is_empty()
                || STAGES.iter().any(|stage| self.is_weighted_extra(stage)),
            seed,
        }
    }

    fn is_weighted_extra(&self, stage: &Stage) -> bool {
        stage.part == Part::Extra && self.rules.weights.get(stage.name).is_some_and(|weight| *weight > 0.0)
    }

    /// The stages that give points.
    pub(super) fn counting_stages(&self) -> Vec<&'static Stage> {
        let options = self.options(0);
        options.stages.iter().copied().filter(|stage| options.counts(stage)).collect()
    }

    pub(super) fn max_points(&self) -> f64 {
        self.counting_stages().iter().map(|stage| self.rules.weight(stage.name)).sum()
    }
}

/// Finds a stage by its name or its number.
pub fn stage(text: &str) -> Result<&'static Stage, String> {
    let found = STAGES.iter().find(|stage| stage.name == text || stage.number().to_string() == text);
    found.ok_or_else(|| {
        let names: Vec<&str> = STAGES.iter().map(|stage| stage.name).collect();
        format!("choose a number from 1 to {}, or one of {}", STAGES.len(), names.join(", "))
    })
}

pub fn checked_timeout(time: Duration) -> Result<Duration, String> {
    if (MIN_TIMEOUT..=MAX_TIMEOUT).contains(&time) {
        Ok(time)
    } else {
        Err("it must be from 1ms to 60s".to_owned())
    }
}

fn syntax_error(text: &str, error: &toml::de::Error) -> String {
    let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
    let number = before.matches('\n').count();
    let line = text.lines().nth(number).unwrap_or_default();
    let cause =
        if line.contains(['“', '”', '‘', '’']) { "use straight quotes" } else { error.message() };
    format!("line {}: {cause}", number + 1)
}

/// A string is for the shell, and a list has the program and its arguments.
fn command(value: &Value) -> Result<Vec<OsString>, String> {
    let words = match value {
        Value::String(line) if !line.trim().is_empty() => {
            Some(["sh", "-c", line].map(OsString::from).to_vec())
        }
        Value::Array(words) if !words.is_empty() => {
            words.iter().map(|it| it.as_str().map(OsString::from)).collect()
        }
        _ => None,
    };
    words.ok_or("write a command in quotes, such as \"python3 node.py\", or a list of its words".to_owned())
}

fn choice<T: ValueEnum>(value: &Value) -> Result<T, String> {
    value.as_str().and_then(|word| T::from_str(word, true).ok()).ok_or_else(|| {
        let words = T::value_variants().iter().filter_map(T::to_possible_value);
        let words: Vec<String> = words.map(|word| format!("{:?}", word.get_name())).collect();
        format!("choose one of {}", words.join(", "))
    })
}

fn duration(value: &Value) -> Result<Duration, String> {
    let time = value.as_str().and_then(duration::parse);
    time.ok_or("write a time with its unit and in quotes, such as \"500ms\" or \"10m\"".to_owned())
}

fn named_stage(name: impl fmt::Display) -> Result<&'static Stage, String> {
    stage(&name.to_string()).map_err(|why| format!("{name} is no stage; {why}"))
}

fn stages(value: &Value) -> Result<Vec<&'static Stage>, String> {
    let list = value.as_array().filter(|list| !list.is_empty());
    let list = list.ok_or("write a list, such as [\"routes\", \"leader\"]")?;
    list.iter().map(|item| item.as_str().map_or_else(|| named_stage(item), named_stage)).collect()
}

fn weights(value: &Value) -> Result<BTreeMap<&'static str, f64>, String> {
    let mut weights = BTreeMap::new();
    for (name, points) in
        value.as_table().ok_or("write a section [weights], with lines such as routes = 2")?
    {
        if points.is_str() && stage(name).is_err() {
            return Err(format!("{name} is no stage; any other field must stand above the line [weights]"));
        }
        let stage = named_stage(name)?;
        let points = points.as_float().or(points.as_integer().map(|whole| whole as f64));
        let points = points.filter(|points| (0.0..=MAX_WEIGHT).contains(points));
        let points = points.ok_or(format!("{name} must be a number from 0 to {MAX_WEIGHT}"))?;
        if weights.insert(stage.name, points).is_some() {
            return Err(format!("{} is named twice", stage.name));
        }
    }
    Ok(weights)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str =
        "# A class.\ncommand = \"./node\"\nlevel = \"Chapter\"\ntimeout = \"1s\"\n[weights]\n2 = 1.5\n";

    fn parse(text: &str) -> Result<Assignment, String> {
        Assignment::parse(text.into())
    }

    #[test]
    fn a_file_is_read_however_an_editor_has_saved_it() {
        let windows = format!("\u{feff}{}", TEXT.replace('\n', "\r\n"));
        let utf16 = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [TEXT.into(), windows.into_bytes(), utf16] {
            let assignment = Assignment::parse(bytes).expect("valid");
            assert_eq!((assignment.max_points(), assignment.timeout), (5.5, Some(Duration::from_secs(1))));
        }
    }

    #[test]
    fn new_weights_or_comments_leave_the_essence_alone_unless_an_extra_counts() {
        let essence = |text: &str| parse(text).expect("valid").essence;
        assert_eq!(essence(TEXT), essence(&TEXT.replace("1.5", "3 # More.")));
        assert_ne!(essence(TEXT), essence(&TEXT.replace("1s", "2s")));

        let extra = essence("[weights]\ndisruption = 2");
        assert!(parse(&extra).expect("valid").options(0).requires_extras);
    }

    #[test]
    fn a_mistake_is_named() {
        for (text, words) in [
            ("comand = \"x\"", "comand: there is no such field"),
            ("\ncommand = “x”", "line 2: use straight quotes"),
            ("command = []", "a list of its words"),
            ("timeout = 500", "with its unit"),
            ("time_limit = \"10M\"", "with its unit"),
            ("timeout = \"2m\"", "from 1ms to 60s"),
            ("level = \"paxos\"", "\"chapter\", \"basic\", \"raft\""),
            ("stages = [1, \"rutes\"]", "rutes is no stage"),
            ("[weights]\nroutes = nan", "a number from 0"),
            ("[weights]\nroutes = 1\n1 = 2", "named twice"),
            ("[weights]\nlevel = \"raft\"", "above the line [weights]"),
            ("stages = [1]\n[weights]\nroutes = 0", "no stage that counts"),
        ] {
            let error = parse(text).expect_err(text);
            assert!(error.contains(words), "{text}: {error}");
        }
    }
}
