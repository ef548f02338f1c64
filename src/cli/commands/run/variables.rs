//! The environment that folders stand for, and the reasons to refuse it.
//!
//! All that would keep a program from starting is found here, before a restart has stopped the running one.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;

use bellwether_client::KeyValue;
use bellwether_formats::{VariableNames, is_null, variable_name, variable_name_with_case};

use crate::cli::child::MAX_VARIABLE_BYTES;
use crate::cli::connect::reads::{Folder, Role};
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
    PYTHONPLATLIBDIR NODE_OPTIONS NODE_PATH PERL5LIB PERL5OPT PERL5DB PERLLIB \
    RUBYLIB RUBYOPT GEM_HOME GEM_PATH BUNDLE_GEMFILE PHPRC PHP_INI_SCAN_DIR LUA_INIT* LUA_PATH* LUA_CPATH* \
    CLASSPATH JAVA_HOME JAVA_OPTS JAVA_TOOL_OPTIONS JDK_JAVA_OPTIONS _JAVA_OPTIONS \
    DOTNET_ROOT DOTNET_STARTUP_HOOKS CORECLR_* ERL_FLAGS ERL_AFLAGS ERL_ZFLAGS ERL_LIBS \
    GIT_SSH GIT_SSH_COMMAND GIT_ASKPASS GIT_EXEC_PATH GIT_CONFIG* GIT_EXTERNAL_DIFF SSH_ASKPASS \
    PYTHONINSPECT GUNICORN_CMD_ARGS CATALINA_OPTS";

/// The flags that decide which variables the keys become.
#[derive(Debug, clap::Args)]
pub(super) struct Naming {
    /// Pass this variable although it chooses which code runs, such as JAVA_OPTS. Anybody who may write its key can
    /// then run code on this machine. Repeat the flag for several names
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    allow: Vec<String>,

    /// Keep the small letters of keys, as for http_proxy or TF_VAR_region
    #[arg(long)]
    keep_case: bool,
}

pub(super) struct Variables {
    values: BTreeMap<String, String>,
    /// The keys that belong to running programs.
    pub left_out: Vec<String>,
}

/// Equal variables need no restart, whichever keys they come from.
impl PartialEq for Variables {
    fn eq(&self, other: &Self) -> bool {
        self.values == other.values
    }
}

impl Variables {
    /// Later folders win.
    pub(super) fn of(folders: &[Folder], naming: &Naming) -> Result<Self, Failure> {
        // The key behind each name, with the prefix of its folder.
        let mut sources: BTreeMap<String, (&str, &KeyValue)> = BTreeMap::new();
        let mut left_out = Vec::new();
        for Folder { prefix, keys } in folders {
            let mut settings = Vec::new();
            for (entry, role) in keys {
                let name = naming.name_of(&name_in(prefix, entry));
                // A key with a TTL that overrides an earlier folder is a hotfix, even if it is new in its own.
                match role {
                    Role::Setting => settings.push((name, entry)),
                    Role::Expiring if sources.contains_key(&name) => settings.push((name, entry)),
                    Role::Expiring | Role::Held => left_out.push(entry.key.to_string()),
                }
            }
            if !keys.iter().any(|(_, role)| *role == Role::Setting) {
                let why = format!("the folder {prefix:?} has no keys without a lease");
                return Err(Failure::new(Exit::NotFound, why));
            }

            // `null` yields to a key of its own folder with the same name, and so comes first.
            settings.sort_by_key(|(_, entry)| !is_null(&entry.value));
            let mut names = VariableNames::default();
            for (name, entry) in settings {
                if !is_null(&entry.value) {
                    let text = text_of(prefix, entry).map_err(|why| refusal(prefix, &why))?;
                    names
                        .add(name.clone(), &name_in(prefix, entry), &text)
                        .map_err(|it| refusal(prefix, &it.message))?;
                }
                sources.insert(name, (prefix, entry));
            }
        }

        let mut variables = BTreeMap::new();
        for (name, (prefix, entry)) in sources.into_iter().filter(|(_, (_, entry))| !is_null(&entry.value)) {
            if let Some(why) = why_reserved(&name).filter(|_| !naming.allow.contains(&name)) {
                let key = name_in(prefix, entry);
                let why = format!(
                    "the key {key:?} would become {name}, which {why}; if you mean that, add --allow {name}"
                );
                return Err(refusal(prefix, &why));
            }
            variables.insert(name, String::from_utf8_lossy(&entry.value.plain()).into_owned());
        }

        let bytes: usize =
            variables.iter().map(|(name, value)| name.len() + value.len() + OVERHEAD_BYTES).sum();
        if bytes > MAX_BYTES {
            let why = format!("the variables take {bytes} bytes, and a program can get {MAX_BYTES}");
            return Err(Failure::error(why).hint("`bellwether template` can write them to a file"));
        }

        Ok(Self { values: variables, left_out })
    }

    pub(super) fn for_job(&self, revision: u64) -> Vec<(&str, Option<OsString>)> {
        let values = self.values.iter().map(|(name, value)| (name.as_str(), Some(value.into())));
        values.chain([("BELLWETHER_REVISION", Some(revision.to_string().into()))]).collect()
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

impl Naming {
    fn name_of(&self, key: &str) -> String {
        if self.keep_case { variable_name_with_case(key) } else { variable_name(key) }
    }
}

fn refusal(folder: &str, why: &str) -> Failure {
    Failure::error(format!("in the folder {folder:?}, {why}"))
}

fn name_in<'a>(folder: &str, entry: &'a KeyValue) -> Cow<'a, str> {
    String::from_utf8_lossy(&entry.key.as_bytes()[folder.len()..])
}

/// The value of a key, if a variable can hold it.
fn text_of(folder: &str, entry: &KeyValue) -> Result<String, String> {
    let key = name_in(folder, entry);
    if entry.key.as_str().is_none() {
        return Err(format!("the key {key:?} is not text"));
    }
    let text = String::from_utf8(entry.value.plain().into_owned())
        .map_err(|_| format!("the value of {key:?} is not text"))?;
    if text.len() > MAX_VARIABLE_BYTES {
        let bytes = text.len();
        return Err(format!(
            "the value of {key:?} has {bytes} bytes, and a variable can have {MAX_VARIABLE_BYTES}"
        ));
    }
    Ok(text)
}

fn why_reserved(name: &str) -> Option<&'static str> {
    let matches =
        |pattern: &str| pattern.strip_suffix('*').map_or(name == pattern, |start| name.starts_with(start));
    // Only npm reads its variables in any case.
    if CHOOSE_CODE.split(' ').any(matches) || name.to_ascii_uppercase().starts_with("NPM_CONFIG_") {
        return Some("chooses the code that runs");
    }
    // These could send an inherited login to another cluster.
    matches("BELLWETHER_*").then_some("is a setting of Bellwether itself")
}
