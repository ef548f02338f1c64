//! The surface of released versions: commands with their flags, settings, requests, replies and exit codes.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use bellwether::cli::Cli;
use bellwether_node::config::WrittenSettings;
use clap::{Args, Command, CommandFactory, FromArgMatches, Parser};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{COMMITS, read};
use crate::repository::docs::matches;
use crate::support::{Cluster, Raw, Request, Up, exclusive};

/// The exit codes for which this test needs something else than a running cluster.
const LOGIN_NEEDED: u8 = 7;
const INTERRUPTED: u8 = 130;

/// Everything that a version added. The rest is in the lists of earlier versions.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Surface {
    /// Arguments of `bellwether`. `a|b` stands for `a` in one command, and for `b` in another.
    commands: Vec<String>,
    /// Environment variables that replace flags of commands.
    variables: Vec<String>,
    settings: Vec<Settings>,
    /// Requests to a cluster that runs with `up --lab`, in this order.
    requests: Vec<Call>,
    /// Commands that run beside this cluster.
    runs: Vec<Run>,
}

/// Settings of `bellwether serve`, such as `port=4007`. Settings in one line need each other.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Settings {
    /// All ways to write these settings: `--name`, `NAME`, `BELLWETHER_NAME`, or `name =` in a file.
    forms: Vec<String>,
    values: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Call {
    /// The method and the path. In path and body, `{/name}` stands for this field of an earlier reply.
    ask: String,
    /// The number of the node, or `None` for node-1, which leads.
    node: Option<u16>,
    #[serde(default)]
    headers: BTreeMap<String, String>,
    /// JSON, or a text that is sent as it is.
    #[serde(default)]
    body: Value,
    /// `None` for 200.
    status: Option<u16>,
    /// The text before the JSON value, in a reply that does not end.
    after: Option<String>,
    #[serde(default)]
    reply: Example,
    /// The whole body. `...` stands for any text in a line.
    text: Option<String>,
    /// Headers of the reply, in the same form.
    #[serde(default)]
    reply_headers: BTreeMap<String, String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Run {
    /// Arguments of `bellwether` in a shell. `$NOBODY` is a URL without a node, and `$LEADERLESS` the URL of a
    /// node without a leader.
    run: String,
    #[serde(default)]
    exit: u8,
    #[serde(default)]
    prints: Example,
    /// The whole standard output. `...` stands for any text in a line.
    text: Option<String>,
}

/// Shows the names and types of fields. `null` stands for any value.
#[derive(Default, Deserialize)]
#[serde(transparent)]
struct Example(Value);

impl Example {
    fn check(&self, found: &Value) -> Result<(), String> {
        let Self(example) = self;
        if is_like(example, found) { Ok(()) } else { Err(format!("{found} is not like {example}")) }
    }
}

/// Objects may have more fields than the example. A list needs one item for each item of the example.
fn is_like(example: &Value, found: &Value) -> bool {
    match (example, found) {
        (Value::Null, _) => true,
        (Value::Object(fields), Value::Object(found)) => {
            fields.iter().all(|(name, example)| found.get(name).is_some_and(|found| is_like(example, found)))
        }
        (Value::Array(items), Value::Array(found)) => {
            items.iter().all(|example| found.iter().any(|found| is_like(example, found)))
        }
        _ => std::mem::discriminant(example) == std::mem::discriminant(found),
    }
}

fn check_text(expected: &str, found: &str) -> Result<(), String> {
    let (lines, found_lines) = (expected.split('\n'), found.split('\n'));
    let is_same = lines.clone().count() == found_lines.clone().count()
        && lines.zip(found_lines).all(|(line, found)| matches(line, found));
    if is_same { Ok(()) } else { Err(format!("{found:?} is not {expected:?}")) }
}

/// The first JSON value after the first `mark`.
fn value_after(text: &str, mark: &str) -> Option<Value> {
    let (_, rest) = text.split_once(mark)?;
    serde_json::Deserializer::from_str(rest).into_iter().next()?.ok()
}

fn surfaces() -> impl Iterator<Item = (&'static str, Surface)> {
    COMMITS.into_iter().map(|commit| (commit, read(&format!("{commit}.json"))))
}

#[track_caller]
fn expect_none(broken: &[String]) {
    assert!(broken.is_empty(), "released versions had what is now missing:\n{}", broken.join("\n"));
}

/// All commands for which this line stands.
fn variants(line: &str) -> Vec<Vec<&str>> {
    let words: Vec<Vec<&str>> = line.split_whitespace().map(|word| word.split('|').collect()).collect();
    let most = words.iter().map(Vec::len).max().unwrap_or_default();
    (0..most).map(|i| words.iter().map(|choices| choices[i.min(choices.len() - 1)]).collect()).collect()
}

/// Parses a command without running it.
fn parse<'a>(arguments: impl IntoIterator<Item = &'a str>) -> Result<(), String> {
    match Cli::try_parse_from(["bellwether"].into_iter().chain(arguments)) {
        // The help and the version are errors to clap, but not for users.
        Err(error) if error.use_stderr() => Err(error.to_string()),
        _ => Ok(()),
    }
}

fn add_variables(command: &Command, found: &mut BTreeSet<String>) {
    let variables = command.get_arguments().filter_map(|argument| argument.get_env()?.to_str());
    found.extend(variables.map(str::to_owned));
    command.get_subcommands().for_each(|command| add_variables(command, found));
}

/// The settings that a node gets from such a line, written in this form.
fn resolve(form: &str, line: &str) -> Result<String, String> {
    let pairs = line.split_whitespace().filter_map(|pair| pair.split_once('='));
    let mut written = WrittenSettings::default();
    if form == "--name" {
        let flags: Vec<String> =
            pairs.map(|(name, value)| format!("--{}={value}", name.replace('_', "-"))).collect();
        parse(["serve"].into_iter().chain(flags.iter().map(String::as_str)))?;
        let command = WrittenSettings::augment_args(Command::new("serve").no_binary_name(true));
        let matches = command.try_get_matches_from(flags).map_err(|error| error.to_string())?;
        written = WrittenSettings::from_arg_matches(&matches).map_err(|error| error.to_string())?;
    } else if form == "name =" {
        let is_plain = |value: &str| value.parse::<u64>().is_ok() || value.parse::<bool>().is_ok();
        let quoted = |value: &str| if is_plain(value) { value.to_owned() } else { format!("'{value}'") };
        let text = pairs.map(|(name, value)| format!("{name} = {}\n", quoted(value))).collect();
        written.add_file(Path::new("node.toml"), Ok(text));
    } else {
        let variable = |name: &str| form.replace("NAME", &name.to_uppercase());
        written.add_environment(pairs.map(|(name, value)| (variable(name).into(), value.into())));
    }
    let (settings, config) = written.resolve().map_err(|problems| problems.to_string())?;
    Ok(format!("{settings:?} {config:?}"))
}

/// Every form must have an effect, and the same one.
fn check_settings(forms: &[String], line: &str) -> Result<(), String> {
    let resolved: Vec<String> = forms.iter().map(|form| resolve(form, line)).collect::<Result<_, _>>()?;
    if resolved.contains(&resolve("--name", "")?) {
        return Err("it is ignored".to_owned());
    }
    if resolved.iter().all(|settings| *settings == resolved[0]) { Ok(()) } else { Err(resolved.join("\n")) }
}

#[test]
fn commands_and_settings_of_released_versions_are_accepted() {
    let (mut variables, mut broken) = (BTreeSet::new(), Vec::new());
    add_variables(&Cli::command(), &mut variables);
    for (commit, surface) in surfaces() {
        for line in &surface.commands {
            let refused = variants(line).into_iter().filter_map(|arguments| parse(arguments).err());
            broken.extend(refused.map(|why| format!("{commit}, bellwether {line}: {why}")));
        }
        let missing = surface.variables.iter().filter(|name| !variables.contains(*name));
        broken.extend(missing.map(|name| format!("{commit}, {name}")));
        for Settings { forms, values } in &surface.settings {
            let refused = values.iter().filter_map(|line| Some((line, check_settings(forms, line).err()?)));
            broken.extend(refused.map(|(line, why)| format!("{commit}, {line} as {forms:?}: {why}")));
        }
    }
    expect_none(&broken);
}

/// Replaces `{/name}` by the field of an earlier reply.
fn fill(text: &str, known: &Value) -> Result<String, String> {
    let mut parts = text.split("{/");
    let mut filled = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (name, rest) = part.split_once('}').ok_or("a brace is open")?;
        let value = known.pointer(&format!("/{name}")).ok_or_else(|| format!("no reply had {name}"))?;
        filled += &value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        filled += rest;
    }
    Ok(filled)
}

impl Call {
    async fn answer(&self, up: &Up, known: &Value) -> Result<Value, String> {
        let port = up.port(self.node.unwrap_or(1));
        let ask = fill(&self.ask, known)?;
        let body = match &self.body {
            Value::Null => String::new(),
            Value::String(text) => text.clone(),
            json => fill(&json.to_string(), known)?,
        };
        if let Some(mark) = &self.after {
            return hear(port, &ask, &body, mark).await;
        }
        let (method, target) = ask.split_once(' ').ok_or("it has no method")?;
        let mut request = Request::new(method.parse().expect("a method"), target).body(body);
        for (name, value) in &self.headers {
            request = request.header(name, value);
        }
        let reply = request.send(port).await.map_err(|error| error.to_string())?;
        if reply.status != self.status.unwrap_or(200) {
            return Err(format!("{}: {}", reply.status, reply.text()));
        }
        self.text.iter().try_for_each(|text| check_text(text, &reply.text()))?;
        for (name, value) in &self.reply_headers {
            let found = reply.headers.get(name).and_then(|found| found.to_str().ok());
            check_text(value, found.ok_or_else(|| format!("the header {name} is missing"))?)?;
        }
        match &self.reply {
            Example(Value::Null) => Ok(Value::Null),
            _ => serde_json::from_slice(&reply.body).map_err(|error| format!("{error}: {}", reply.text())),
        }
    }
}

/// Reads an endless reply until the JSON value after `mark` is complete.
async fn hear(port: u16, ask: &str, body: &str, mark: &str) -> Result<Value, String> {
    let mut client = Raw::connect(port).await.map_err(|error| error.to_string())?;
    let request = format!("{ask} HTTP/1.1\r\nHost: a\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    client.send(request.as_bytes()).await;
    let value = |bytes: &[u8]| value_after(&String::from_utf8_lossy(bytes), mark);
    let heard = client.read_until(|bytes| value(bytes).is_some()).await;
    value(&heard.bytes).ok_or_else(|| heard.text())
}

impl Run {
    /// `places` sets the variables of the shell.
    fn check(&self, up: &Up, places: &str) -> Result<(), String> {
        let command = format!("{places}; bellwether {}", self.run);
        let script = match self.exit {
            // A shell's background process ignores SIGINT until it handles the signal itself.
            INTERRUPTED => format!(
                "{command} & \
                 for _ in $(seq 600); do kill -INT $! || break; sleep 0.1; done 2>/dev/null; wait $!"
            ),
            _ => command,
        };
        let errors = if self.text.is_some() { "" } else { "2>&1" };
        let told = up.run(&format!("{script} {errors}; echo \"exit $?\""))?;
        let (output, code) = told.trim_end().rsplit_once("exit ").unwrap_or_default();
        if code != self.exit.to_string() {
            return Err(format!("it ends with {code}, not with {}: {output}", self.exit));
        }
        self.text.iter().try_for_each(|text| check_text(text, output))?;
        match &self.prints {
            Example(Value::Null) => Ok(()),
            prints => {
                let json = output.find('{').map_or("", |start| &output[start..]);
                prints.check(&value_after(json, "").ok_or(output)?)
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_and_exit_codes_of_released_versions_mean_the_same() {
    // The requests need node-1 to lead all the time.
    let _exclusive = exclusive().await;
    let up = Up::start_with_lab().await;
    let mut broken = Vec::new();
    // This port belongs to the cluster, and has no listener.
    let spare = up.port(4);
    let mut known = json!({
        "spare": format!("http://127.0.0.1:{spare}"),
        "moved": format!("http://localhost:{spare}"),
    });
    for (commit, surface) in surfaces() {
        for call in &surface.requests {
            let answer = call.answer(&up, &known).await;
            match answer.and_then(|found| call.reply.check(&found).map(|()| found)) {
                Err(why) => broken.push(format!("{commit}, {} {}: {why}", call.ask, call.body)),
                Ok(found) => {
                    if let (Value::Object(known), Value::Object(fields)) = (&mut known, found) {
                        known.extend(fields);
                    }
                }
            }
        }
    }

    let waiting = Cluster::new(2, &[]);
    waiting.start(0).await;
    let places = format!("LEADERLESS={}; NOBODY={}", waiting.url(0), waiting.url(1));
    let runs =
        surfaces().flat_map(|(commit, surface)| surface.runs.into_iter().map(move |run| (commit, run)));
    let (secured, open): (Vec<_>, Vec<_>) = runs.partition(|(_, run)| run.exit == LOGIN_NEEDED);
    let mut check_all = |runs: &[(&str, Run)]| {
        let refused =
            runs.iter().filter_map(|(commit, run)| Some((commit, run, run.check(&up, &places).err()?)));
        broken.extend(refused.map(|(commit, run, why)| format!("{commit}, bellwether {}: {why}", run.run)));
    };
    check_all(&open);
    up.run("printf secret | bellwether auth enable").expect("authentication is on");
    check_all(&secured);
    expect_none(&broken);
}
