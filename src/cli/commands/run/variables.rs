//! The environment that folders stand for, and the reasons to refuse it.
//!
//! All that would keep a program from starting is found here, before a restart has stopped the running one.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;

use bellwether_client::Key;
use bellwether_formats::VariableNames;
use bytes::Bytes;

use crate::cli::child::MAX_VARIABLE_BYTES;
use crate::cli::connect::reads::{Call, Keys, permanent_keys};
use crate::cli::{Exit, Failure};

/// Three quarters of what a new process usually may get. The rest is for its arguments and the inherited variables.
const MAX_BYTES: usize = if cfg!(target_os = "linux") { 1536 << 10 } else { 768 << 10 };
/// The bytes of a variable beside its name and value: a pointer, `=` and a zero.
const OVERHEAD_BYTES: usize = 10;
/// The names in a note about a restart.
const SHOWN_NAMES: usize = 5;

/// These variables would let a user who may write a key run code on every machine that reads it. A name that ends
/// with `*` stands for all that begin with it. `ENV` and most of `LD_*` are common settings of programs, and load
/// nothing into a service.
const CHOOSE_CODE: &str = "\
    PATH HOME SHELL XDG_CONFIG_HOME EDITOR VISUAL PAGER \
    LD_PRELOAD LD_LIBRARY_PATH LD_AUDIT LD_ORIGIN_PATH DYLD_* GCONV_PATH GLIBC_TUNABLES \
    OPENSSL_CONF OPENSSL_ENGINES OPENSSL_MODULES \
    BASH_ENV BASHOPTS SHELLOPTS PS4 PROMPT_COMMAND IFS CDPATH ZDOTDIR \
    PYTHONPATH PYTHONHOME PYTHONSTARTUP PYTHONUSERBASE PYTHONWARNINGS PYTHONBREAKPOINT PYTHONPYCACHEPREFIX \
    PYTHONPLATLIBDIR NODE_OPTIONS NODE_PATH NPM_CONFIG_* PERL5LIB PERL5OPT PERL5DB PERLLIB \
    RUBYLIB RUBYOPT GEM_HOME GEM_PATH BUNDLE_GEMFILE PHPRC PHP_INI_SCAN_DIR LUA_INIT* LUA_PATH* LUA_CPATH* \
    CLASSPATH JAVA_HOME JAVA_OPTS JAVA_TOOL_OPTIONS JDK_JAVA_OPTIONS _JAVA_OPTIONS \
    DOTNET_ROOT DOTNET_STARTUP_HOOKS CORECLR_* ERL_FLAGS ERL_AFLAGS ERL_ZFLAGS ERL_LIBS \
    GIT_SSH GIT_SSH_COMMAND GIT_ASKPASS GIT_EXEC_PATH GIT_CONFIG* GIT_EXTERNAL_DIFF SSH_ASKPASS \
    PYTHONINSPECT GUNICORN_CMD_ARGS CATALINA_OPTS";

pub(super) struct Variables {
    values: BTreeMap<String, String>,
    /// The keys that they were read from, without those that a later folder overrides.
    sources: BTreeSet<Key>,
}

impl Variables {
    /// `keys` has a list of each folder. Later folders win.
    pub(super) fn of(folders: &[String], keys: &Keys) -> Result<Self, Failure> {
        let (mut variables, mut sources) = (BTreeMap::new(), BTreeMap::new());
        for folder in folders {
            let of_folder = of_folder(folder, keys)
                .map_err(|why| Failure::error(format!("in the folder {folder:?}, {why}")))?;
            if of_folder.is_empty() {
                let why = format!("the folder {folder:?} has no keys without a lease");
                return Err(Failure::new(Exit::NotFound, why));
            }
            for (name, value, key) in of_folder {
                sources.insert(name.clone(), key);
                variables.insert(name, value);
            }
        }

        let bytes: usize =
            variables.iter().map(|(name, value)| name.len() + value.len() + OVERHEAD_BYTES).sum();
        if bytes > MAX_BYTES {
            let why = format!("the variables take {bytes} bytes, and a program can get {MAX_BYTES}");
            return Err(Failure::error(why).hint("`bellwether template` can write them to a file"));
        }

        Ok(Self { values: variables, sources: sources.into_values().collect() })
    }

    /// The variables that follow these. A hotfix with a TTL is refused, because it would take its variable away.
    pub(super) fn next(&self, folders: &[String], keys: &Keys) -> Result<Self, Failure> {
        match keys.leased().find(|entry| self.sources.contains(&entry.key)) {
            Some(entry) => Err(Failure::error(format!(
                "the key {:?} has got a TTL or a lease, and such keys are no variables. All changes wait until you put it without one, or until it expires and its variable goes",
                entry.key.to_string()
            ))),
            None => Self::of(folders, keys),
        }
    }

    pub(super) fn has_values_of(&self, other: &Self) -> bool {
        self.values == other.values
    }

    pub(super) fn for_job(&self) -> Vec<(&str, Option<OsString>)> {
        self.values.iter().map(|(name, value)| (name.as_str(), Some(value.into()))).collect()
    }

    /// The variables that differ, for a log. Their values may be secrets.
    pub(super) fn changed_names(&self, next: &Self) -> String {
        let names = self
            .values
            .keys()
            .chain(next.values.keys())
            .filter(|name| self.values.get(*name) != next.values.get(*name));
        let names = Vec::from_iter(BTreeSet::from_iter(names.map(String::as_str)));
        match names.split_at_checked(SHOWN_NAMES) {
            Some((shown, more @ [_, ..])) => format!("{} and {} more", shown.join(", "), more.len()),
            _ => names.join(", "),
        }
    }
}

/// The name, the value and the whole key of each variable.
fn of_folder(folder: &str, keys: &Keys) -> Result<Vec<(String, String, Key)>, String> {
    let mut names = VariableNames::default();
    let entries = keys.found[&Call::List(folder.to_owned())].clone();
    let variables = permanent_keys(entries, folder).map(|(key, value)| {
        let key = key.as_str().ok_or_else(|| format!("the key {:?} is not text", key.to_string()))?;
        let value = String::from_utf8(value.plain().into_owned())
            .map_err(|_| format!("the value of {key:?} is not text"))?;
        if value.len() > MAX_VARIABLE_BYTES {
            let bytes = value.len();
            return Err(format!(
                "the value of {key:?} has {bytes} bytes, and a variable can have {MAX_VARIABLE_BYTES}"
            ));
        }
        let name = names.add(bellwether_formats::variable_name(key), key, &value).map_err(|problem| problem.message)?;
        match why_reserved(&name) {
            Some(why) => Err(format!("the key {key:?} would become {name}, which {why}")),
            None => Ok((name, value, Key::from(Bytes::from(format!("{folder}{key}"))))),
        }
    });
    variables.collect()
}

fn why_reserved(name: &str) -> Option<&'static str> {
    let matches =
        |pattern: &str| pattern.strip_suffix('*').map_or(name == pattern, |start| name.starts_with(start));
    if CHOOSE_CODE.split(' ').any(matches) {
        return Some("chooses the code that runs");
    }
    // These could send an inherited login to another cluster.
    matches("BELLWETHER_*").then_some("is a setting of Bellwether itself")
}
