//! `bellwether auth`, `user` and `role`: permissions, in etcd's terms.
//!
//! These commands call etcd's Auth service through its JSON gateway, so they work with any node.

use std::io::{self, IsTerminal};

use base64::Engine;
use base64::prelude::BASE64_STANDARD as BASE64;
use bellwether_client::Client;
use bellwether_client::internal::Admin;
use clap::{Subcommand, ValueEnum};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::cli::connect::endpoints::{self, Call, Endpoints, ROOT};
use crate::cli::connect::ranges::check_scope;
use crate::cli::ui::input::{self, new_password};
use crate::cli::ui::output::{self, Format, FormatArgs};
use crate::cli::ui::pointers;
use crate::cli::{Exit, Failure};
use bellwether_node::session::ops::KeyRange;

/// Turn authentication on or off
#[derive(Debug, clap::Args)]
pub(crate) struct Auth {
    #[command(subcommand)]
    action: AuthAction,

    #[command(flatten)]
    format: FormatArgs,

    #[command(flatten)]
    endpoints: Endpoints,
}

#[derive(Debug, Subcommand)]
enum AuthAction {
    /// Turn authentication on, and create the user root if it is missing
    Enable,
    /// Turn authentication off
    Disable,
    /// Show whether authentication is on
    Status,
    /// Replace the key that signs tokens. All tokens become invalid, and clients must log in again
    RotateKey,
}

#[derive(Debug, clap::Args)]
pub(crate) struct User {
    #[command(subcommand)]
    action: UserAction,

    #[command(flatten)]
    format: FormatArgs,

    #[command(flatten)]
    endpoints: Endpoints,
}

#[derive(Debug, Subcommand)]
enum UserAction {
    /// List all users
    #[command(alias = "ls")]
    List,
    /// List the roles of a user
    Get {
        /// The name of the user
        user: String,
    },
    /// Add a user. The password is read from the terminal or from standard input
    Add {
        /// The name of the user
        user: String,
        /// Add a user without a password, who can log in only with a certificate
        #[arg(long)]
        no_password: bool,
    },
    /// Delete a user
    Delete {
        /// The name of the user
        user: String,
    },
    /// Change the password of a user. All earlier logins expire
    Passwd {
        /// The name of the user
        user: String,
    },
    /// Grant a role to a user
    GrantRole {
        /// The name of the user
        user: String,
        /// The name of the role
        role: String,
    },
    /// Revoke a role from a user
    RevokeRole {
        /// The name of the user
        user: String,
        /// The name of the role
        role: String,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct Role {
    #[command(subcommand)]
    action: RoleAction,

    #[command(flatten)]
    format: FormatArgs,

    #[command(flatten)]
    endpoints: Endpoints,
}

#[derive(Debug, Subcommand)]
enum RoleAction {
    /// List all roles
    #[command(alias = "ls")]
    List,
    /// List the permissions of a role
    Get {
        /// The name of the role
        role: String,
    },
    /// Add a role. It has no permissions yet
    Add {
        /// The name of the role
        role: String,
    },
    /// Delete a role, and revoke it from all users
    Delete {
        /// The name of the role
        role: String,
    },
    /// Grant a role the permission to read or write keys
    GrantPermission {
        /// The name of the role
        role: String,
        /// The access that the role gets
        kind: Kind,
        #[command(flatten)]
        keys: Keys,
        /// Allow the prefix '', which is the whole store, or /
        #[arg(long)]
        all: bool,
    },
    /// Revoke a permission from a role. Name the same keys as when it was granted
    RevokePermission {
        /// The name of the role
        role: String,
        #[command(flatten)]
        keys: Keys,
    },
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Kind {
    Read,
    Write,
    Readwrite,
}

#[derive(Debug, clap::Args)]
struct Keys {
    /// The key, or the first key of a range
    key: String,
    /// The end of the range. This key itself is not included
    #[arg(conflicts_with_all = ["prefix", "from_key"])]
    range_end: Option<String>,
    /// All keys with the prefix KEY
    #[arg(long, conflicts_with = "from_key")]
    prefix: bool,
    /// KEY and all keys after it
    #[arg(long)]
    from_key: bool,
}

impl Keys {
    /// Both ends of the range, as etcd's calls expect them.
    fn range(&self) -> (String, String) {
        let from_here = || vec![0];
        let end = match &self.range_end {
            Some(end) => end.clone().into_bytes(),
            None if self.from_key => from_here(),
            None if self.prefix => {
                KeyRange::end_of_prefix(self.key.as_bytes()).map_or_else(from_here, |end| end.to_vec())
            }
            None => Vec::new(),
        };
        // An empty key means the smallest key.
        let key = if self.key.is_empty() { vec![0] } else { self.key.clone().into_bytes() };
        (BASE64.encode(key), BASE64.encode(end))
    }
}

/// Sends a call to the Auth service.
fn call(client: &Client, path: &str, body: &Value) -> Result<Value, Failure> {
    endpoints::request(Call::Write, Admin::Auth(path, body).send(client))
}

/// Sends a call that changes something, and prints what was done.
fn change(client: &Client, format: FormatArgs, path: &str, body: &Value, done: &str) -> Result<(), Failure> {
    call(client, path, body)?;
    format.done(done, json!({"message": done}))
}

/// Turns authentication on, after it has created the user root if that is missing.
fn enable(client: &Client, format: FormatArgs) -> Result<(), Failure> {
    let has_root = |response: &Value, field: &str| {
        response[field].as_array().into_iter().flatten().any(|name| name == ROOT)
    };
    let is_new = !has_root(&call(client, "user/list", &json!({}))?, "users");
    if is_new {
        call(client, "user/add", &json!({"name": ROOT, "password": new_password(ROOT)?}))?;
    } else {
        output::note("The user root exists, and keeps its password.");
    }
    if !has_root(&call(client, "user/get", &json!({"name": ROOT}))?, "roles") {
        call(client, "user/grant", &json!({"user": ROOT, "role": ROOT}))?;
    }

    let enabled =
        change(client, format, "enable", &json!({}), "Authentication is on. Log in with --user root");
    // After a refusal, the next attempt must ask for a password again. If this fails too, that one says so.
    if is_new && enabled.as_ref().is_err_and(|failure| failure.exit() == Exit::Usage) {
        let _ = call(client, "user/delete", &json!({"name": ROOT}));
    }
    enabled
}

/// Prints the strings of a field. A response omits a field that is empty.
fn print_all(response: &Value, field: &str, format: FormatArgs) -> Result<(), Failure> {
    let names: Vec<&str> =
        response[field].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
    print_list(format, names.into_iter().map(|name| (json!(name), name.to_owned())))
}

/// Each item comes as JSON, and as a line for people.
fn print_list(format: FormatArgs, mut items: impl Iterator<Item = (Value, String)>) -> Result<(), Failure> {
    match format.format() {
        Format::Json => output::json(&Vec::from_iter(items.map(|(json, _)| json))),
        Format::Jsonl => items.try_for_each(|(json, _)| output::json(&json)),
        Format::Table | Format::Raw => items.try_for_each(|(_, line)| output::line(output::cell(&line))),
    }
}

/// The password for `user add` and `user passwd`. etcdctl takes `NAME:PASSWORD` there, which must not become a name
/// by accident. But a name may have a colon, so with a password, there is only a warning.
fn password_for(user: &str) -> Result<String, Failure> {
    if !user.contains(':') || io::stdin().is_terminal() {
        warn_of_colon(user);
        return new_password(user);
    }
    let password = input::password_from_stdin()?;
    if password.is_empty() {
        return Err(Failure::usage("the argument is only the user's name, and not NAME:PASSWORD")
            .hint("leave the password out, and pipe it to standard input"));
    }
    warn_of_colon(user);
    Ok(password)
}

fn warn_of_colon(user: &str) {
    if user.contains(':') {
        output::note(
            "warning: this is not NAME:PASSWORD. The colon and the text after it are part of the name",
        );
    }
}

impl Auth {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let (client, format) = (&self.endpoints.client()?, self.format);
        match self.action {
            AuthAction::Enable => enable(client, format),
            AuthAction::Disable => {
                change(client, format, "disable", &json!({}), "Authentication is off")?;
                output::note(
                    "Unless `listen` is set, the nodes now serve only clients on their own machines.",
                );
                Ok(())
            }
            AuthAction::RotateKey => {
                endpoints::request(Call::Write, Admin::RotateKey.perform(client))?;
                let done = "A new key signs tokens. Earlier tokens and saved logins are invalid for new requests, but open watches continue";
                format.done(done, json!({"message": done}))
            }
            AuthAction::Status => {
                let is_enabled = call(client, "status", &json!({}))?["enabled"] == true;
                if format.format().is_json() {
                    return output::json(&json!({"enabled": is_enabled}));
                }
                output::line(if is_enabled { "enabled" } else { "disabled" })
            }
        }
    }
}

impl User {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let (client, format) = (&self.endpoints.client()?, self.format);
        match self.action {
            UserAction::List => print_all(&call(client, "user/list", &json!({}))?, "users", format)?,
            UserAction::Get { user } => {
                print_all(&call(client, "user/get", &json!({"name": user}))?, "roles", format)?;
            }
            UserAction::Add { user, no_password } => {
                let password = if no_password {
                    warn_of_colon(&user);
                    String::new()
                } else {
                    password_for(&user)?
                };
                let body =
                    json!({"name": user, "password": password, "options": {"no_password": no_password}});
                change(client, format, "user/add", &body, &format!("User {user} added"))?;
            }
            UserAction::Delete { user } => {
                change(
                    client,
                    format,
                    "user/delete",
                    &json!({"name": user}),
                    &format!("User {user} deleted"),
                )?;
            }
            UserAction::Passwd { user } => {
                let body = json!({"name": user, "password": password_for(&user)?});
                change(
                    client,
                    format,
                    "user/changepw",
                    &body,
                    &format!("The password of user {user} was changed"),
                )?;
            }
            UserAction::GrantRole { user, role } => {
                let done = format!("Role {role} granted to user {user}");
                change(client, format, "user/grant", &json!({"user": user, "role": role}), &done)?;
            }
            UserAction::RevokeRole { user, role } => {
                let done = format!("Role {role} revoked from user {user}");
                change(client, format, "user/revoke", &json!({"name": user, "role": role}), &done)?;
            }
        }
        Ok(())
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Permission {
    #[serde(rename = "permType")]
    kind: Option<String>,
    key: String,
    range_end: String,
}

impl Permission {
    fn kind(&self) -> String {
        self.kind.as_deref().unwrap_or("READ").to_lowercase()
    }

    /// `rangeEnd` is empty for one key, and a zero byte for all keys from `key` on, as in etcd's API.
    fn to_json(&self) -> Value {
        let text =
            |encoded: &str| String::from_utf8_lossy(&BASE64.decode(encoded).unwrap_or_default()).into_owned();
        json!({"kind": self.kind(), "key": text(&self.key), "rangeEnd": text(&self.range_end)})
    }

    /// The permission as text for people.
    fn line(&self) -> String {
        let decoded = |text: &str| BASE64.decode(text).unwrap_or_default();
        let shown = |key: &[u8]| String::from_utf8_lossy(key).into_owned();
        let (key, end) = (decoded(&self.key), decoded(&self.range_end));
        let (kind, first) = (self.kind(), shown(&key));
        let keys = match end.as_slice() {
            [] => format!("key {first}"),
            [0] if key.as_slice() <= [0].as_slice() => "every key".to_owned(),
            [0] => format!("range {first} and all after it"),
            end if KeyRange::end_of_prefix(&key).is_some_and(|prefix_end| prefix_end == end) => {
                format!("prefix {first}")
            }
            end => format!("range {first} up to {}", shown(end)),
        };
        format!("{kind:<9} {keys}")
    }
}

fn permissions_of(client: &Client, role: &str) -> Result<Vec<Permission>, Failure> {
    let mut response = call(client, "role/get", &json!({"role": role}))?;
    Ok(serde_json::from_value(response["perm"].take()).unwrap_or_default())
}

fn grant(
    client: &Client,
    format: FormatArgs,
    role: &str,
    kind: Kind,
    keys: &Keys,
    all: bool,
) -> Result<(), Failure> {
    let is_one_key = !keys.prefix && !keys.from_key && keys.range_end.is_none();
    if is_one_key && keys.key.is_empty() {
        return Err(Failure::usage("the key is empty").hint("for every key, add --prefix --all"));
    }
    if !is_one_key {
        check_scope(&keys.key, all)?;
    }
    if keys.key.ends_with('*') {
        pointers::note_pattern(&keys.key);
    }

    // As in etcd, a role has one permission for the same keys.
    let (key, range_end) = keys.range();
    let kind = format!("{kind:?}").to_lowercase();
    let mut earlier = permissions_of(client, role)?.into_iter();
    let replaced = earlier.find(|it| it.key == key && it.range_end == range_end).map(|it| it.kind());

    let permission = json!({"permType": kind.to_uppercase(), "key": key, "range_end": range_end});
    let done = format!("Permission granted to role {role}");
    change(client, format, "role/grant", &json!({"name": role, "perm": permission}), &done)?;
    if let Some(replaced) = replaced.filter(|replaced| *replaced != kind && kind != "readwrite") {
        output::note(format_args!(
            "note: {kind} replaces {replaced} for these keys. For both, grant readwrite"
        ));
    }
    if is_one_key && keys.key.ends_with('/') {
        output::note("note: this is one key. For all keys that begin with it, add --prefix");
    }
    Ok(())
}

impl Role {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let (client, format) = (&self.endpoints.client()?, self.format);
        match self.action {
            RoleAction::List => print_all(&call(client, "role/list", &json!({}))?, "roles", format)?,
            RoleAction::Get { role } => {
                let permissions = permissions_of(client, &role)?;
                print_list(format, permissions.iter().map(|it| (it.to_json(), it.line())))?;
            }
            RoleAction::Add { role } => {
                change(client, format, "role/add", &json!({"name": role}), &format!("Role {role} added"))?;
            }
            RoleAction::Delete { role } => {
                change(
                    client,
                    format,
                    "role/delete",
                    &json!({"role": role}),
                    &format!("Role {role} deleted"),
                )?;
            }
            RoleAction::GrantPermission { role, kind, keys, all } => {
                grant(client, format, &role, kind, &keys, all)?
            }
            RoleAction::RevokePermission { role, keys } => {
                let (key, range_end) = keys.range();
                let body = json!({"role": role, "key": key, "range_end": range_end});
                change(
                    client,
                    format,
                    "role/revoke",
                    &body,
                    &format!("Permission revoked from role {role}"),
                )?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permissions_are_described_in_words() {
        let line = |key: &str, end: &[u8]| {
            Permission { kind: None, key: BASE64.encode(key), range_end: BASE64.encode(end) }.line()
        };
        assert_eq!(line("a", b""), "read      key a");
        assert_eq!(line("a/", b"a0"), "read      prefix a/");
        assert_eq!(line("a", b"c"), "read      range a up to c");
        assert_eq!(line("a", &[0]), "read      range a and all after it");
        assert_eq!(line("", &[0]), "read      every key");
    }
}
