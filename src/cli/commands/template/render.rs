//! Renders a template with the values of keys.
//!
//! The template library calls `get`, `list` and `tree` while it renders, and they must return a value at once. So it
//! renders on a thread of its own, which waits while the key is read.

use std::error::Error as _;
use std::io;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use bellwether_base::env::disk::directory_of;
use bellwether_client::{Client, Error, KeyValue, Value};
use bellwether_formats as formats;
use minijinja::syntax::SyntaxConfig;
use minijinja::value::{Rest, Serde, ValueKind};
use minijinja::{AutoEscape, Environment, ErrorKind, Output, State, UndefinedBehavior, escape_formatter};
use tokio::sync::{mpsc, oneshot};

use super::numbers::{self, Spellings};
use super::tree;
use crate::cli::connect::reads::{Call, FolderReader, Keys, Role, folder_prefix};
use crate::cli::ui::output;
use crate::cli::{Exit, Failure};

type TemplateValue = minijinja::Value;

/// As much as the main thread has, for macros that call themselves.
const STACK_BYTES: usize = 8 << 20;

/// A template with its text.
#[derive(Clone)]
pub(crate) struct Renderer {
    pub file: PathBuf,
    pub source: String,
}

/// The reason why a template could not be rendered.
#[derive(Debug)]
pub enum RenderError {
    /// A read from the cluster failed.
    Cluster(Error),
    /// A key is missing, or the template is wrong.
    Template(Failure),
}

impl From<RenderError> for Failure {
    fn from(error: RenderError) -> Self {
        match error {
            RenderError::Cluster(error) => error.into(),
            RenderError::Template(failure) => failure,
        }
    }
}

/// Names a key whose bytes the rendered text may have replaced.
pub(crate) fn note_binary(keys: &Keys, text: &str) {
    let is_binary =
        |it: &&KeyValue| it.key.as_str().is_none() || str::from_utf8(it.value.as_bytes()).is_err();
    if text.contains(char::REPLACEMENT_CHARACTER)
        && let Some(entry) = keys.found.values().flatten().find(is_binary)
    {
        output::note(format_args!(
            "note: a template replaces bytes that are not UTF-8, such as those in {:?}",
            entry.key.to_string()
        ));
    }
}

/// The reads that a template asks for.
enum Wanted {
    Keys(Call),
    /// The settings in a folder.
    Settings(String),
}

/// Returns `None` if the rendering was given up.
type Lookup = dyn Fn(Wanted) -> Option<Vec<KeyValue>> + Send + Sync;

/// The functions that a template calls.
#[derive(Clone)]
struct Functions {
    lookup: Arc<Lookup>,
    spellings: Spellings,
}

impl Functions {
    fn find(&self, wanted: Wanted) -> Result<Vec<KeyValue>, minijinja::Error> {
        (self.lookup)(wanted).ok_or_else(|| ErrorKind::InvalidOperation.into())
    }

    fn get(&self, key: String, default: Vec<TemplateValue>) -> Result<TemplateValue, minijinja::Error> {
        let missing = format!("the key {key:?} does not exist, and get");
        let value = self
            .find(Wanted::Keys(Call::Get(key)))?
            .first()
            .map(|entry| shown(&entry.value, &self.spellings));
        or_default(value, default, &missing)
    }

    fn tree(&self, folder: &str, default: Vec<TemplateValue>) -> Result<TemplateValue, minijinja::Error> {
        let folder = folder_prefix(folder);
        let keys = self.find(Wanted::Settings(folder.clone()))?;
        let document = tree::of(&folder, &keys, &|value| shown(value, &self.spellings)).map_err(|why| {
            let why = format!("the folder {folder:?} cannot be one document: {why}");
            minijinja::Error::new(ErrorKind::InvalidOperation, why)
        })?;
        let missing = format!("the folder {folder:?} has no keys without a lease, and tree");
        or_default((!keys.is_empty()).then_some(document), default, &missing)
    }

    fn list(&self, prefix: String) -> Result<TemplateValue, minijinja::Error> {
        let length = prefix.len();
        let entries = self.find(Wanted::Keys(Call::List(prefix)))?.into_iter().map(|entry| {
            let name = String::from_utf8_lossy(&entry.key.as_bytes()[length..]).into_owned();
            let key = entry.key.to_string();
            TemplateValue::from_pairs([
                ("key", key.into()),
                ("name", name.into()),
                ("value", shown(&entry.value, &self.spellings)),
            ])
        });
        Ok(entries.collect())
    }
}

fn variable(name: &str, default: Vec<TemplateValue>) -> Result<TemplateValue, minijinja::Error> {
    let value = std::env::var_os(name).map(|value| value.to_string_lossy().into_owned().into());
    or_default(value, default, &format!("the variable {name:?} is not set, and env"))
}

/// `missing` says what does not exist, and ends with the name of the function.
fn or_default(
    value: Option<TemplateValue>,
    default: Vec<TemplateValue>,
    missing: &str,
) -> Result<TemplateValue, minijinja::Error> {
    let error =
        || minijinja::Error::new(ErrorKind::UndefinedError, format!("{missing} has no second argument"));
    value.or(default.into_iter().next()).ok_or_else(error)
}

impl Renderer {
    /// Returns also the keys that were read, because an error may be about one of them.
    pub(crate) async fn render(
        &self,
        client: &Client,
        folders: &mut FolderReader,
    ) -> (Result<String, RenderError>, Keys) {
        let (calls, mut called) = mpsc::unbounded_channel();
        let lookup = move |wanted| {
            let (reply, replied) = oneshot::channel();
            calls.send((wanted, reply)).ok()?;
            replied.blocking_recv().ok()
        };
        let renderer = self.clone();
        let thread = std::thread::Builder::new().stack_size(STACK_BYTES);
        let thread = thread.spawn(move || renderer.render_with(Arc::new(lookup))).expect("a thread starts");

        let mut keys = Keys::default();
        while let Some((wanted, reply)) = called.recv().await {
            let read = match wanted {
                Wanted::Keys(call) => keys.read(client, call).await,
                Wanted::Settings(folder) => folders.read(client, &mut keys, &folder).await.map(|found| {
                    found
                        .into_iter()
                        .filter_map(|(entry, role)| (role == Role::Setting).then_some(entry))
                        .collect()
                }),
            };
            match read {
                Ok(entries) => drop(reply.send(entries)),
                Err(error) => return (Err(RenderError::Cluster(error)), keys),
            }
        }
        // The channel has closed, so the thread is about to end.
        (thread.join().expect("a template does not panic"), keys)
    }

    fn render_with(&self, lookup: Arc<Lookup>) -> Result<String, RenderError> {
        let functions = Functions { lookup, spellings: Spellings::default() };
        let (mut environment, name) = (environment(&functions), self.file.to_string_lossy());
        let render = |environment: &mut Environment<'_>, prepare: fn(String) -> String| {
            let dir = directory_of(&self.file).to_owned();
            environment.clear_templates();
            environment.set_loader(move |name| Ok(load(&dir, name)?.map(prepare)));
            environment.render_named_str(&name, &prepare(self.source.clone()), ())
        };

        let mut text = render(&mut environment, |source| source);
        if !functions.spellings.is_empty() {
            functions.spellings.teach(&mut environment);
            text = render(&mut environment, numbers::with_operators_as_filters).map_err(|error| {
                // The library's own operators also name the variable.
                let is_same = |first: &minijinja::Error| {
                    error.detail().is_none() && (first.kind(), first.line()) == (error.kind(), error.line())
                };
                text.err().filter(is_same).unwrap_or(error)
            });
        }
        text.map_err(|error| self.failure(&error))
    }

    /// Names the line, and ends with the exit code for missing keys if a key or a variable does not exist.
    fn failure(&self, mut error: &minijinja::Error) -> RenderError {
        // An error in an included file is the cause of an error at the `include`.
        while let Some(cause) = error.source().and_then(|cause| cause.downcast_ref()) {
            error = cause;
        }
        let file = match error.name().map(Path::new) {
            Some(included) if included != self.file => self.file.with_file_name(included),
            _ => self.file.clone(),
        };
        let line = error.line().map(|line| format!(":{line}")).unwrap_or_default();
        let why = error.detail().map_or_else(|| error.kind().to_string(), str::to_owned);
        let exit = if error.kind() == ErrorKind::UndefinedError { Exit::NotFound } else { Exit::Error };
        RenderError::Template(Failure::new(exit, format!("{}{line}: {why}", file.display())))
    }
}

/// Reads a template, also one that an editor has saved with a byte-order mark.
pub(crate) fn read(file: &Path) -> io::Result<String> {
    Ok(formats::decode(&std::fs::read(file)?).map_err(io::Error::other)?.into_owned())
}

/// Reads a file that a template includes. Its name may come from a key, so it must not lead out of the directory.
fn load(dir: &Path, name: &str) -> Result<Option<String>, minijinja::Error> {
    let refuse = |why: String| {
        minijinja::Error::new(ErrorKind::InvalidOperation, format!("cannot include {name:?}: {why}"))
    };
    if !Path::new(name).components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir)) {
        return Err(refuse("the file must be in or below the template's directory".to_owned()));
    }
    match read(&dir.join(name)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        text => text.map(Some).map_err(|error| refuse(error.to_string())),
    }
}

fn environment(functions: &Functions) -> Environment<'static> {
    let mut environment = Environment::new();
    environment.set_unknown_method_callback(minijinja_contrib::pycompat::unknown_method_callback);
    // Only then does an error name the field that is undefined.
    environment.set_debug(true);
    environment.set_auto_escape_callback(|_| AutoEscape::None);
    environment.set_formatter(write);
    environment.set_undefined_behavior(UndefinedBehavior::Strict);
    // A line with nothing but a tag leaves no empty line behind.
    let syntax =
        SyntaxConfig::builder().trim_blocks(true).lstrip_blocks(true).keep_trailing_newline(true).build();
    environment.set_syntax(syntax.expect("the usual delimiters"));
    let (get, list, tree) = (functions.clone(), functions.clone(), functions.clone());
    environment.add_function("get", move |key: String, default: Rest<TemplateValue>| get.get(key, default.0));
    environment.add_function("list", move |prefix: String| list.list(prefix));
    environment.add_function("tree", move |folder: String, default: Rest<TemplateValue>| {
        tree.tree(&folder, default.0)
    });
    environment.add_function("env", |name: String, default: Rest<TemplateValue>| variable(&name, default.0));
    environment
}

/// Writes a value as JSON has it: `true`, and not Python's `True`.
fn write(out: &mut Output, state: &mut State, value: &TemplateValue) -> Result<(), minijinja::Error> {
    if !matches!(value.kind(), ValueKind::Bool | ValueKind::None | ValueKind::Seq | ValueKind::Map) {
        return escape_formatter(out, state, value);
    }
    let json = serde_json::to_string(value);
    let json = json.map_err(|error| minijinja::Error::new(ErrorKind::BadSerialization, error.to_string()))?;
    Ok(out.write_str(&json)?)
}

/// The value as templates use it. Bytes that are not UTF-8 are shown as `�`.
fn shown(value: &Value, spellings: &Spellings) -> TemplateValue {
    let text = String::from_utf8_lossy(value.as_bytes());
    let json = match value {
        Value::Json(json) => serde_json::from_str::<serde_json::Value>(json).ok(),
        Value::Bytes(_) => None,
    };
    match json {
        Some(json) if !json.is_number() || json.to_string() == text => TemplateValue::from(Serde(json)),
        _ if matches!(value, Value::Json(_)) => spellings.add(&text),
        _ => TemplateValue::from(text.into_owned()),
    }
}

#[cfg(test)]
mod tests {
    use bellwether_testkit::Rng;

    use super::*;

    /// Renders with these values instead of a cluster's. Other keys do not exist.
    fn render(source: &str, values: &[(&str, &str)]) -> Result<String, Failure> {
        let entries = values.iter().map(|(key, json)| {
            KeyValue::from_json(&format!("{{\"key\":\"{key}\",\"value\":{json}}}")).expect("an entry")
        });
        let entries: Vec<KeyValue> = entries.collect();
        let dir = tempfile::tempdir().expect("a directory");
        for (name, text) in [
            ("part", "\u{feff}{{ get('x') }}"),
            ("macros", "{% macro twice(key) %}{{ get(key) * 2 }}{% endmacro %}"),
            ("base", "<{% block body %}{% endblock %}>"),
        ] {
            std::fs::write(dir.path().join(name), text).expect("written");
        }
        let lookup = move |wanted| {
            let Wanted::Keys(call) = wanted else { return None };
            Some(entries.iter().filter(|entry| call.covers(entry.key.as_bytes())).cloned().collect())
        };
        let renderer = Renderer { file: dir.path().join("a.tmpl"), source: source.to_owned() };
        Ok(renderer.render_with(Arc::new(lookup))?)
    }

    #[test]
    fn values_look_as_in_json() {
        for (value, text) in [
            ("true", "true"),
            ("null", "null"),
            ("\"a<b\"", "a<b"),
            ("1.00", "1.00"),
            ("123456789012345678901234567890", "123456789012345678901234567890"),
            ("[1, {\"a\": false}]", "[1,{\"a\":false}]"),
        ] {
            assert_eq!(render("{{ get('x') }}\n", &[("x", value)]).expect("rendered"), format!("{text}\n"));
        }
        assert_eq!(render("{{ get('x').a + 1 }}", &[("x", "{\"a\":1}")]).expect("rendered"), "2");
    }

    #[test]
    fn a_template_lists_keys_and_has_defaults() {
        let source = "{% for s in list('s/') %}\n  {% if s.value > 1 %}\n{{ s.key }} {{ s.name }}={{ s.value }}\n  \
                      {% endif %}\n{% endfor %}\n{{ get('x', 'none') }} {{ get('s/a', 7) }}\n";
        let values = [("s/a", "1"), ("s/b", "2"), ("s/c", "3")];
        assert_eq!(render(source, &values).expect("rendered"), "s/b b=2\ns/c c=3\nnone 1\n");
    }

    #[test]
    fn what_jinja_has_works() {
        for (source, text) in [
            ("{% macro m(a) %}{{ a + get('x') }}{% endmacro %}{{ m(1) }}", "4"),
            ("{% include './part' %}{% include 'none' ignore missing %}", "3"),
            ("{% from 'macros' import twice %}{{ twice('x') }}", "6"),
            ("{% extends 'base' %}{% block body %}{{ get('x') }}{% endblock %}", "<3>"),
            ("{{ get('host').split(':')[0].upper() }} {{ get('host').startswith('a') }}", "A true"),
            (
                "{% for name, value in get('map').items() %}{{ name }}={{ value }}{% break %}{% endfor %}",
                "a=1",
            ),
            (
                "{% for n in [1, 2] %}{{ loop.previtem | default('-') }}{% endfor %} {{ 'a b' | urlencode }}",
                "-1 a%20b",
            ),
        ] {
            let values = [("x", "3"), ("host", "\"a:1\""), ("map", "{\"a\":1,\"b\":2}")];
            assert_eq!(render(source, &values).expect(source), text);
        }
    }

    /// Each `@` of a form becomes another expression.
    fn random_expression(rng: &mut Rng, depth: usize) -> String {
        const VALUES: &str = "0; 2; 0.5; true; none; '1.10'; '<'; '<'|safe; [2, 1]; (2, 1); ['b', 'A']; app; \
            app.missing; app.servers; app.servers|groupby('zone'); app.items(); range(3); (1 if false)";
        const FORMS: &str = "(@); [@, @]; -@; (not @); @ + @; @ - @; @ * @; @ / @; @ // @; @ % @; @ ** 2; @ ~ @; \
            (@ == @); (@ != @); (@ < @); (@ >= @ > 0); (@ in @); @ and @; @ or @; (@ if @ else @); @ is eq(@); \
            @ is lt(@); @ is defined; @|sort; @|min; @|max; @|sort(attribute='grouper', reverse=true); \
            @|max(attribute='zone'); @|select('>', 1); @|map(attribute='zone'); @|reverse; @|join; @|e; @|default(1)";
        let choices: Vec<&str> = if depth == 0 { VALUES } else { FORMS }.split("; ").collect();
        let mut expression = choices[rng.below(choices.len())].to_owned();
        while expression.contains('@') {
            let below = rng.below(depth);
            expression = expression.replacen('@', &random_expression(rng, below), 1);
        }
        expression
    }

    #[test]
    fn an_unused_key_changes_no_output_and_no_exit_code() {
        let seed = std::env::var("TEST_SEED").map_or(1, |seed| seed.parse().expect("a number"));
        let mut rng = Rng::new(seed);
        let values = [("app", r#"{"servers":[{"zone":"b"},{"zone":"a"}]}"#), ("version", "1.10")];
        let outcome = |source: &str| render(source, &values).map_err(|failure| failure.exit());
        for _ in 0..3000 {
            let mode = ["none", "html", "json"][rng.below(3)];
            let source = "{% set app = get('app') %}{% autoescape 'MODE' %}{{ @ }}{% endautoescape %}";
            let source = source.replace("MODE", mode).replace('@', &random_expression(&mut rng, 3));
            let with_unused = "{% set unused = get('version') %}".to_owned() + &source;
            assert_eq!(outcome(&with_unused), outcome(&source), "TEST_SEED={seed}: {source}");
        }
    }

    #[test]
    fn groups_sort_whatever_numbers_they_hold() {
        let source = "{% for group in list('')|groupby('name')|sort(attribute='grouper', reverse=true) %}\
                      {{ group.grouper }}={{ group.list[0].value }} {% endfor %}";
        assert_eq!(render(source, &[("a", "1.10"), ("b", "2")]).expect("rendered"), "b=2 a=1.10 ");
    }

    #[test]
    fn errors_name_the_line() {
        for (source, exit, part) in [
            ("\n{{ get('x') }}", Exit::NotFound, "a.tmpl:2: the key \"x\""),
            ("\n{{ typo }}", Exit::NotFound, "a.tmpl:2: `typo`"),
            ("{{ get('x', {'a': 1}).prot }}", Exit::NotFound, "prot"),
            (
                "{% for s in [{'value': {} }] %}{{ s.value.host.name }}{% endfor %}",
                Exit::NotFound,
                "s.value.host",
            ),
            ("\n{% include 'part' %}", Exit::NotFound, "part:1: the key \"x\""),
            ("{% include '../part' %}", Exit::Error, "in or below the template's directory"),
            ("{% include 'none' %}", Exit::Error, "none"),
            ("\n{% fro x in y %}", Exit::Error, "a.tmpl:2: "),
            ("\n{{ get() }}", Exit::Error, "a.tmpl:2: "),
        ] {
            let failure = render(source, &[]).expect_err(source);
            assert!(failure.exit() == exit && failure.to_string().contains(part), "{failure}");
        }
    }
}
