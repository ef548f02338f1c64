//! The lessons. Each lesson is a small TOML file that says what to look at, what to break, and what must happen
//! then.
//!
//! The files in `lessons/` are part of the program. The web page shows them, and `bellwether lab` plays them.
//! `bellwether lab check` tests that they still have the expected results.

mod label;

use include_dir::{Dir, File, include_dir};
use serde::{Deserialize, Serialize};

/// A guided tour on a running cluster.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Lesson {
    pub title: String,
    /// The subject of the lesson, in one sentence.
    pub about: String,
    /// The conclusion, which is shown after the last step.
    #[serde(default)]
    pub takeaway: String,
    /// Flags of `bellwether up` for a cluster on which the lesson works.
    #[serde(default)]
    pub flags: Vec<String>,
    #[serde(rename = "step")]
    pub steps: Vec<LessonStep>,
}

/// One step: it shows its text, then acts, and then waits for the expected results.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct LessonStep {
    pub say: String,
    #[serde(rename = "do", default)]
    pub acts: Vec<Act>,
    #[serde(default)]
    pub expect: Vec<Expect>,
    /// The part of the web page that the text points to. It appears below the step's results.
    pub show: Option<Exhibit>,
    pub ask: Option<Question>,
}

#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Exhibit {
    /// The Raft logs of all nodes.
    Log,
    /// The slow replay of the last election.
    Election,
}

/// The actions of a step.
///
/// A node is named as in `node-2`, or as `leader`, `follower`, `other follower`, `dead node`, or `old leader`
/// (the leader before the last fault). Requests can also go to the `other cluster`.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Act {
    Kill(String),
    Stop(String),
    Start(String),
    Pause(String),
    Resume(String),
    Wipe(String),
    /// Separates the node from all others.
    Isolate(String),
    /// Delays log entries between all nodes by this many milliseconds.
    DelayMs(u64),
    /// Heals all links.
    Heal(bool),
    Request(Request),
    /// Sets when the writes of the workload are acknowledged: `leader`, `quorum` or `all`. `none` stops all
    /// writes.
    WorkloadAck(String),
    /// Controls the second cluster in the experiment with two leaders.
    OtherCluster(OtherCluster),
    /// Heals all links, and lets these nodes ask for votes at the same moment, without pre-votes.
    Campaign(Vec<String>),
}

#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum OtherCluster {
    Start,
    /// Stops the exchange of writes between the clusters.
    Disconnect,
    Connect,
    End,
}

/// One request to one node, as `curl` would send it.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Request {
    pub node: String,
    #[serde(default = "get")]
    pub method: String,
    pub path: String,
    #[serde(default)]
    pub body: String,
    /// Whether the checker evaluates this request, too.
    #[serde(default)]
    pub checked: bool,
}

impl Request {
    /// The key, and the number that is written to it, if any. `None` if the checker cannot evaluate this request.
    pub fn as_operation(&self) -> Option<(&str, Option<u64>)> {
        let key = self.path.strip_prefix("/key/")?.split('?').next()?;
        match self.method.as_str() {
            "GET" => Some((key, None)),
            "PUT" => Some((key, Some(self.body.parse().ok()?))),
            _ => None,
        }
    }
}

fn get() -> String {
    "GET".to_owned()
}

#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Expect {
    /// The leader: a node as for [`Act`], `another` than before the last fault, or `nobody`.
    Leader(String),
    /// The status of the last reply. A read is repeated until it has this status.
    Status(u16),
    /// A substring of the last response. A read is repeated until its response contains this string.
    Reply(String),
    /// The checker's verdict: `holds`, or `broken` by a contradiction that it has found since the last fault.
    Verdict(String),
}

#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Question {
    pub text: String,
    pub answers: Vec<String>,
    /// The number of the right answer, counted from 1.
    pub right: usize,
    pub because: String,
}

static FILES: Dir<'_> = include_dir!("$CARGO_MANIFEST_DIR/../../lessons");

impl Lesson {
    pub fn parse(text: &str) -> Result<Self, String> {
        let lesson: Self = toml::from_str(text).map_err(|error| error.to_string())?;
        for act in lesson.steps.iter().flat_map(|step| &step.acts) {
            if let Act::Request(request) = act
                && request.checked
                && request.as_operation().is_none()
            {
                let Request { method, path, .. } = request;
                return Err(format!(
                    "{method} {path} cannot be checked: read a key, or write a whole number"
                ));
            }
        }
        let questions = lesson.steps.iter().filter_map(|step| step.ask.as_ref());
        match questions.into_iter().find(|question| !(1..=question.answers.len()).contains(&question.right)) {
            Some(question) => Err(format!("{:?} has no answer {}", question.text, question.right)),
            None => Ok(lesson),
        }
    }

    /// The election policy that the lesson needs, if it needs a certain one.
    pub fn election(&self) -> Option<&str> {
        self.flags.iter().skip_while(|flag| *flag != "--election").nth(1).map(String::as_str)
    }

    /// The flags of `bellwether serve` for this lesson under an election policy.
    pub fn serve_flags(&self, election: &str) -> Vec<String> {
        let own = self.flags.iter().skip_while(|flag| *flag != "--").skip(1).cloned();
        ["--election".to_owned(), election.to_owned()].into_iter().chain(own).collect()
    }

    /// Finds one of the built-in lessons.
    pub fn named(name: &str) -> Option<Self> {
        FILES
            .get_file(format!("{name}.toml"))
            .and_then(File::contents_utf8)
            .and_then(|text| Self::parse(text).ok())
    }
}

/// The names of the built-in lessons, in their order. A file whose name begins with `_` is not a lesson, but
/// has steps that the web page plays by themselves.
pub fn names() -> Vec<String> {
    let mut names = files();
    names.retain(|name| !name.starts_with('_'));
    names
}

/// The names of all files, without their extension.
fn files() -> Vec<String> {
    let names = FILES.files().filter_map(|file| file.path().to_str()?.strip_suffix(".toml"));
    let mut files: Vec<String> = names.map(str::to_owned).collect();
    files.sort();
    files
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_lessons_parse() {
        assert!(!names().is_empty());
        for name in files() {
            let file = FILES.get_file(format!("{name}.toml")).expect("it is listed");
            let lesson = Lesson::parse(file.contents_utf8().expect("text"));
            lesson.unwrap_or_else(|why| panic!("{name}: {why}"));
        }
    }

    #[test]
    fn a_number_in_a_name_is_the_number_of_the_lesson() {
        for (number, name) in (1..).zip(names()) {
            let prefix = name.split('-').next().and_then(|prefix| prefix.parse::<usize>().ok());
            assert_eq!(prefix.unwrap_or(number), number, "{name}");
            assert!(!Lesson::named(&name).expect("it is listed").takeaway.is_empty(), "{name}");
        }
    }

    /// The tables in `docs/guides/lab.md` have everything that a step can do and expect.
    #[test]
    fn the_page_explains_all_parts_of_a_step() {
        let page = include_str!("../../../docs/guides/lab.md");
        for part in ["do", "expect"] {
            let step = format!("title = 'a'\nabout = 'b'\n[[step]]\nsay = 'c'\n{part} = [{{nothing = 'd'}}]");
            let error = Lesson::parse(&step).expect_err("`nothing` is unknown");
            let (_, known) = error.split_once("expected one of ").expect("the error lists what is known");
            for name in known.split('`').skip(1).step_by(2) {
                let is_there =
                    [format!("`{name}`"), format!("`{name} = ")].iter().any(|code| page.contains(code));
                assert!(is_there, "docs/guides/lab.md lacks {name}");
            }
        }
    }

    /// A student must not pass by always choosing the longest answer, or the answer in the same position.
    #[test]
    fn the_form_of_an_answer_does_not_give_it_away() {
        let lessons = names().into_iter().map(|name| Lesson::named(&name).expect("it is listed"));
        let questions: Vec<Question> = lessons.flat_map(|it| it.steps).filter_map(|step| step.ask).collect();
        let ranks = questions.iter().map(|question| {
            let right = question.answers[question.right - 1].len();
            question.answers.iter().filter(|answer| answer.len() > right).count()
        });
        let places = questions.iter().map(|question| question.right - 1);

        for (what, values) in [("length", ranks.collect::<Vec<_>>()), ("place", places.collect())] {
            let most = (0..3).map(|value| values.iter().filter(|it| **it == value).count()).max();
            assert!(
                most <= Some(questions.len() * 45 / 100),
                "the right answers by their {what}: {values:?}"
            );
        }
    }

    #[test]
    fn an_invalid_lesson_is_rejected() {
        let lesson = "title = 'a'\nabout = 'b'\n[[step]]\nsay = 'c'\n";
        assert!(Lesson::parse(&format!("{lesson}do = [{{kill = 'leader'}}]")).is_ok());
        assert!(Lesson::parse(&format!("{lesson}do = [{{kil = 'leader'}}]")).is_err());
        let ask = "ask = {text = 'd', answers = ['e'], right = 2, because = 'f'}";
        assert!(Lesson::parse(&format!("{lesson}{ask}")).expect_err("one answer").contains("no answer 2"));

        let checked = |body: &str| {
            let request = format!("node = 'leader', method = 'PUT', path = '/key/a', body = '{body}'");
            Lesson::parse(&format!("{lesson}do = [{{request = {{{request}, checked = true}}}}]"))
        };
        assert!(checked("1").is_ok());
        assert!(checked("true").expect_err("no number").contains("cannot be checked"));
    }
}
