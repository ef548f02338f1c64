//! The files of the command line: named clusters in `bellwether.toml`, and saved logins.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use bellwether_client::internal::parse_endpoints;
use serde::{Deserialize, Serialize};

use crate::cli::local::control;
use crate::cli::{Failure, cannot};
use bellwether_base::env::target::Target;

const FILE: &str = "bellwether.toml";
const LOGINS: &str = "logins.json";
/// The first port of `bellwether up` without `--port`.
const DEFAULT_PORT: u16 = 4001;

/// The nodes of a cluster, and the identity of the user there. Paths are relative to the file.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Context {
    pub endpoints: Vec<String>,
    pub user: Option<String>,
    pub password_file: Option<PathBuf>,
    pub cacert: Option<PathBuf>,
    pub cert: Option<PathBuf>,
    pub key: Option<PathBuf>,
}

#[derive(Debug, Deserialize, Serialize)]
struct Contexts {
    /// The default context.
    context: Option<String>,
    #[serde(flatten)]
    known: BTreeMap<String, Context>,
}

impl Context {
    /// Finds the context with this name, in the nearest file that has one.
    pub(super) fn find(name: &str) -> Result<Self, Failure> {
        let mut known = Vec::new();
        for file in files() {
            let contexts = Contexts::read(&file)?;
            if let Some(context) = contexts.known.get(name) {
                return Ok(context.clone().beside(&file));
            }
            known.extend(contexts.known.into_keys());
        }
        Err(match known.is_empty() {
            true => Failure::usage(format!("unknown context {name}: no {FILE} defines it")),
            false => Failure::usage(format!("unknown context {name}"))
                .hint(format!("the known contexts are {}", known.join(", "))),
        })
    }

    /// Finds the default context of the nearest file. While `up` runs in this directory, only a context for its nodes
    /// counts, because somebody who tries things out there must not reach production.
    pub(super) fn find_default() -> Result<Option<Self>, Failure> {
        let running = nodes_of_up().filter(|_| control::is_running(Path::new(control::DEFAULT_DIR)));
        for file in files() {
            let mut contexts = Contexts::read(&file)?;
            let Some(name) = contexts.context else { continue };
            let missing = || Failure::usage(format!("{}: the context [{name}] is missing", file.display()));
            let context = contexts.known.remove(&name).ok_or_else(missing)?;
            if running.as_ref().zip(context.nodes()).is_none_or(|((_, up), its)| share_a_node(up, &its)) {
                return Ok(Some(context.beside(&file)));
            }
        }
        Ok(None)
    }

    pub(super) fn nodes(&self) -> Option<String> {
        (!self.endpoints.is_empty()).then(|| self.endpoints.join(","))
    }

    /// The names of all contexts in the files that can be read.
    pub(crate) fn names() -> Vec<String> {
        let files = files().filter_map(|file| Contexts::read(&file).ok());
        files.flat_map(|contexts| contexts.known.into_keys()).collect()
    }

    /// Writes a file with this context as the only one in the directory.
    pub(crate) fn write(&self, name: &str, dir: &Path) -> Result<PathBuf, Failure> {
        let known = BTreeMap::from([(name.to_owned(), self.clone())]);
        let text =
            toml::to_string(&Contexts { context: Some(name.to_owned()), known }).map_err(Failure::error)?;
        let file = dir.join(FILE);
        Target::open(&file)
            .and_then(|target| target.write(text.as_bytes()))
            .map_err(cannot("write", &file))?;
        Ok(file)
    }

    fn beside(mut self, file: &Path) -> Self {
        let dir = file.parent().unwrap_or(Path::new(""));
        let paths = [&mut self.password_file, &mut self.cacert, &mut self.cert, &mut self.key];
        paths.into_iter().flatten().for_each(|path| *path = dir.join(&*path));
        self
    }
}

impl Contexts {
    fn read(file: &Path) -> Result<Self, Failure> {
        let wrong = |error: &dyn std::fmt::Display| {
            Failure::usage(format!("cannot read {}: {error}", file.display()))
        };
        let text = bellwether_base::text::of_file(fs::read(file)).map_err(|error| wrong(&error))?;
        toml::from_str(&text).map_err(|error| wrong(&error))
    }
}

/// The files with contexts, the nearest one first.
fn files() -> impl Iterator<Item = PathBuf> {
    let places = [PathBuf::new(), control::DEFAULT_DIR.into()].into_iter().chain(own_dir());
    places.map(|place| place.join(FILE)).filter(|file| file.is_file())
}

/// Whether two lists of endpoints name the same cluster, as far as their text shows.
pub(super) fn share_a_node(one: &str, other: &str) -> bool {
    let addresses = |list: &str| -> Vec<String> {
        let address = |url: &str| url.rsplit("://").next().unwrap_or(url).to_ascii_lowercase();
        let urls = parse_endpoints([list], false).unwrap_or_default();
        urls.iter().map(|url| address(&url.replace("//localhost:", "//127.0.0.1:"))).collect()
    };
    let others = addresses(other);
    addresses(one).iter().any(|address| others.contains(address))
}

/// The nodes of the `bellwether up` of this directory, if they are not on the default ports.
pub(super) fn local_cluster_endpoints() -> Option<String> {
    // Saved logins belong to a list of nodes, so the list for the default port stays the same.
    nodes_of_up().filter(|(port, _)| *port != DEFAULT_PORT).map(|(_, nodes)| nodes)
}

/// The first port and the nodes of the `bellwether up` that has run in this directory.
fn nodes_of_up() -> Option<(u16, String)> {
    /// A part of the file in which `up` remembers its cluster.
    #[derive(Deserialize)]
    struct Ports {
        port: u16,
        nodes: u16,
        #[serde(default)]
        added: u16,
        #[serde(default)]
        removed: Vec<u16>,
    }

    let text = fs::read(Path::new(control::DEFAULT_DIR).join("cluster.json")).ok()?;
    let Ports { port, nodes, added, removed } = serde_json::from_slice(&text).ok()?;
    let numbers = (1..=nodes.saturating_add(added)).filter(|number| !removed.contains(number));
    let urls = numbers.map(|number| format!("http://127.0.0.1:{}", port.saturating_add(number - 1)));
    Some((port, urls.collect::<Vec<_>>().join(",")))
}

fn own_dir() -> Option<PathBuf> {
    user_dir("XDG_CONFIG_HOME", ".config")
}

/// Our directory in the one that the variable names, or else in `default` below the home directory.
pub(crate) fn user_dir(variable: &str, default: &str) -> Option<PathBuf> {
    let configured = std::env::var_os(variable).map(PathBuf::from).filter(|dir| dir.is_absolute());
    let dir = configured.or_else(|| Some(std::env::home_dir()?.join(default)));
    dir.map(|dir| dir.join("bellwether"))
}

/// Tokens of earlier logins, stored by the nodes that issued them. A token is never sent to other nodes.
#[derive(Debug, Default, Deserialize, Serialize)]
pub(crate) struct Logins(BTreeMap<String, SavedLogin>);

#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct SavedLogin {
    pub user: String,
    pub token: String,
}

fn name_of(endpoints: &[String]) -> String {
    let mut endpoints = endpoints.to_vec();
    endpoints.sort();
    endpoints.join(",")
}

impl Logins {
    pub(crate) fn read() -> Result<Self, Failure> {
        let Some(file) = own_dir().map(|dir| dir.join(LOGINS)) else { return Ok(Self::default()) };
        let text = match fs::read(&file) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Self::default()),
            text => text.map_err(cannot("read", &file))?,
        };
        let logins: Self = serde_json::from_slice(&text).map_err(cannot("read", &file))?;
        Ok(logins.with_full_urls())
    }

    /// Older versions saved the URLs as the user wrote them, for example without the port.
    fn with_full_urls(self) -> Self {
        let whole = |name: String| parse_endpoints([&name], false).map_or(name, |urls| name_of(&urls));
        Self(self.0.into_iter().map(|(name, login)| (whole(name), login)).collect())
    }

    pub(crate) fn find(&self, endpoints: &[String]) -> Option<&SavedLogin> {
        self.0.get(&name_of(endpoints))
    }

    /// Replaces a saved token, unless the user has logged out or in since it was read.
    pub(crate) fn renew(endpoints: &[String], old: &str, new: &str) -> Result<(), Failure> {
        let logins = Self::read()?;
        let Some(saved) = logins.find(endpoints).filter(|saved| saved.token == old) else { return Ok(()) };
        let renewed = SavedLogin { user: saved.user.clone(), token: new.to_owned() };
        logins.save(endpoints, Some(renewed)).map(drop)
    }

    /// Saves a login, or with `None` deletes it. Returns the path of the file.
    pub(crate) fn save(
        mut self,
        endpoints: &[String],
        login: Option<SavedLogin>,
    ) -> Result<PathBuf, Failure> {
        let name = name_of(endpoints);
        match login {
            Some(login) => drop(self.0.insert(name, login)),
            None => drop(self.0.remove(&name)),
        }
        let dir = own_dir()
            .ok_or_else(|| Failure::error("the login cannot be saved: there is no home directory"))?;
        let file = dir.join(LOGINS);
        let text = serde_json::to_vec(&self).map_err(Failure::error)?;
        let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(&dir);
        let written = made.and_then(|()| Target::open_private(&file)?.write(&text));
        written.map_err(cannot("write", &file))?;
        Ok(file)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_context_is_read_as_it_was_written() {
        let dir = tempfile::tempdir().expect("a directory");
        let context = Context {
            endpoints: vec!["https://a:1".to_owned()],
            cacert: Some("tls/ca.crt".into()),
            ..Context::default()
        };
        let file = context.write("local", dir.path()).expect("written");
        let read = Contexts::read(&file).expect("readable");
        let found = read.known["local"].clone().beside(&file);
        assert_eq!(read.context.as_deref(), Some("local"));
        assert_eq!((found.endpoints, found.cacert), (context.endpoints, Some(dir.path().join("tls/ca.crt"))));
    }

    #[test]
    fn a_login_is_for_the_nodes_that_it_came_from() {
        let login = SavedLogin { user: "alice".to_owned(), token: "t".to_owned() };
        let endpoints = |names: &[&str]| names.iter().map(|&name| name.to_owned()).collect::<Vec<_>>();
        let logins = Logins(BTreeMap::from([(name_of(&endpoints(&["a", "b"])), login)]));
        assert!(logins.find(&endpoints(&["b", "a"])).is_some());
        assert!(logins.find(&endpoints(&["a"])).is_none());

        let typed = r#"{"https://b,http://a:4001/": {"user": "alice", "token": "t"}}"#;
        let logins: Logins = serde_json::from_str(typed).expect("logins");
        let whole = endpoints(&["http://a:4001", "https://b:443"]);
        assert!(logins.with_full_urls().find(&whole).is_some(), "saved by an older version");
    }
}
