//! Chooses the cluster that a command reaches, and the user there.
//!
//! Flags come first, then variables, then a context, but a flag always chooses the nodes. A password belongs to
//! the nodes that are named beside it: `--endpoint staging:4000` does not get the `BELLWETHER_USER` of a shell whose
//! `BELLWETHER_ENDPOINT` is `production:4000`.

use std::path::PathBuf;

use bellwether_client::internal::parse_endpoints;
use bellwether_client::{Client, Tls};
use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches};

use crate::cli::connect::access::Access;
use crate::cli::connect::context::{Context, local_cluster_endpoints, share_a_node};
use crate::cli::connect::parent::Parent;
use crate::cli::ui::help::CONNECTION;
use crate::cli::ui::{complete, failure, suggestions};
use crate::cli::{Exit, Failure, child};

/// The ports of `bellwether up` and of the course chapter's cluster, then the port of a single node.
const DEFAULT_ENDPOINTS: &str =
    "http://127.0.0.1:4001,http://127.0.0.1:4002,http://127.0.0.1:4003,http://127.0.0.1:4000";

/// In the container of a node, one of the usual ports may serve only health checks and metrics.
fn default_endpoints() -> String {
    let probes = std::env::var("BELLWETHER_LISTEN_METRICS_URLS").unwrap_or_default();
    let port = |url: &str| url.trim().trim_end_matches('/').rsplit(':').next().map(str::to_owned);
    let serves_clients = |url: &&str| probes.split(',').all(|probe| port(probe) != port(url));
    DEFAULT_ENDPOINTS.split(',').filter(serves_clients).collect::<Vec<_>>().join(",")
}

/// The nodes of a cluster, the identity of the client, and the certificates that it accepts.
#[derive(Clone, Debug, Default, Args)]
struct Settings {
    /// One or more nodes, comma separated, such as node-1:4000 or https://node-1:4000 [default: from the
    /// context, or the nodes of `bellwether up`]
    #[arg(long, alias = "endpoints", env = "BELLWETHER_ENDPOINT", value_name = "URLS", global = true, help_heading = CONNECTION)]
    endpoint: Option<String>,

    /// The name of a cluster in bellwether.toml
    #[arg(long, env = "BELLWETHER_CONTEXT", value_name = "NAME", global = true, help_heading = CONNECTION, add = complete::contexts())]
    context: Option<String>,

    /// Log in as this user. Asks for the password unless --password-file is set. NAME:PASSWORD works, too, but
    /// other users of this machine can see it
    #[arg(long = "user", env = "BELLWETHER_USER", hide_env_values = true, value_name = "NAME", global = true, help_heading = CONNECTION)]
    login: Option<String>,

    /// Read the password from this file; `-` is standard input
    #[arg(long, env = "BELLWETHER_PASSWORD_FILE", value_name = "FILE", global = true, help_heading = CONNECTION)]
    password_file: Option<PathBuf>,

    /// The CA certificates to trust, in PEM, or the directory of a Kubernetes TLS Secret [default: those of the system]
    #[arg(long, env = "BELLWETHER_CACERT", value_name = "FILE", global = true, help_heading = CONNECTION)]
    cacert: Option<PathBuf>,

    /// Your client certificate, in PEM
    #[arg(long, env = "BELLWETHER_CERT", value_name = "FILE", global = true, help_heading = CONNECTION)]
    cert: Option<PathBuf>,

    /// The private key of your client certificate, in PEM
    #[arg(long = "key", env = "BELLWETHER_KEY", value_name = "FILE", global = true, help_heading = CONNECTION)]
    cert_key: Option<PathBuf>,

    /// Do not verify the nodes' certificates. Only for tests
    #[arg(long, global = true, help_heading = CONNECTION)]
    insecure_skip_tls_verify: bool,
}

impl Settings {
    fn of_variables() -> Self {
        let text = |name| std::env::var(name).ok();
        let path = |name| std::env::var_os(name).map(PathBuf::from);
        let context = text("BELLWETHER_CONTEXT");
        // Like the flag, the variable also has etcdctl's spelling.
        let plural = text("BELLWETHER_ENDPOINTS").filter(|urls| !urls.is_empty() && context.is_none());
        Self {
            endpoint: text("BELLWETHER_ENDPOINT").or(plural),
            context,
            login: text("BELLWETHER_USER"),
            password_file: path("BELLWETHER_PASSWORD_FILE"),
            cacert: path("BELLWETHER_CACERT"),
            cert: path("BELLWETHER_CERT"),
            cert_key: path("BELLWETHER_KEY"),
            insecure_skip_tls_verify: false,
        }
    }

    /// The nodes that these settings name, if any.
    fn nodes(&self) -> Option<String> {
        // A context that cannot be read shares no node with anything. Its error is reported if it is used.
        let of_context = |name| Context::find(name).map_or(Some(String::new()), |context| context.nodes());
        self.endpoint.clone().or_else(|| of_context(self.context.as_deref()?))
    }

    /// The user, without a password.
    fn user_name(&self) -> Option<&str> {
        let login = self.login.as_deref()?;
        login.split_once(':').filter(|_| self.password_file.is_none()).map(|(name, _)| name).or(Some(login))
    }

    /// Forgets what the context of a flag sets, because these variables may be meant for any cluster.
    fn yield_to(&mut self, context: &Context) {
        let is_another_user =
            self.user_name().zip(context.user.as_deref()).is_some_and(|(own, its)| own != its);
        if is_another_user || (context.user.is_some() && context.password_file.is_some()) {
            (self.login, self.password_file) = (None, None);
        }
        self.password_file.take_if(|_| context.password_file.is_some());
        self.cacert.take_if(|_| context.cacert.is_some());
        self.cert.take_if(|_| context.cert.is_some());
        self.cert_key.take_if(|_| context.key.is_some());
    }

    fn as_flags(&self) -> Vec<String> {
        let path = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string());
        let given = [
            ("--endpoint", self.endpoint.clone()),
            ("--context", self.context.clone()),
            ("--user", self.user_name().map(str::to_owned)),
            // Without the flag, the command asks for the password.
            ("--password-file", path(&self.password_file).filter(|file| file != "-")),
            ("--cacert", path(&self.cacert)),
            ("--cert", path(&self.cert)),
            ("--key", path(&self.cert_key)),
        ];
        let flags = given.into_iter().filter_map(|(flag, value)| Some([flag.to_owned(), value?])).flatten();
        flags.chain(self.insecure_skip_tls_verify.then(|| "--insecure-skip-tls-verify".to_owned())).collect()
    }
}

/// The connection flags of a command, and their variables.
#[derive(Clone, Debug, Default)]
pub(crate) struct Endpoints {
    flags: Settings,
    variables: Settings,
    parent: Option<Parent>,
}

impl Args for Endpoints {
    fn augment_args(command: Command) -> Command {
        Settings::augment_args(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Settings::augment_args_for_update(command)
    }
}

impl FromArgMatches for Endpoints {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        // clap fills a missing flag from its variable, but the two may belong to different clusters.
        let is_variable = |id| matches.value_source(id) == Some(ValueSource::EnvVariable);
        let mut flags = Settings::from_arg_matches(matches)?;
        flags.endpoint.take_if(|_| is_variable("endpoint"));
        flags.context.take_if(|_| is_variable("context"));
        flags.login.take_if(|_| is_variable("login"));
        flags.password_file.take_if(|_| is_variable("password_file"));
        flags.cacert.take_if(|_| is_variable("cacert"));
        flags.cert.take_if(|_| is_variable("cert"));
        flags.cert_key.take_if(|_| is_variable("cert_key"));
        Ok(Self::with(flags))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|endpoints| *self = endpoints)
    }
}

/// The cluster that a command has chosen.
pub(super) struct Cluster {
    pub urls: Vec<String>,
    pub tls: Tls,
    pub user: Option<User>,
    pub password_file: Option<PathBuf>,
    /// Whether a flag, a variable or a context names the nodes.
    is_named: bool,
    /// The variables that may be set, but do not apply to these nodes.
    unused_variables: Vec<&'static str>,
}

pub(super) enum User {
    /// From a flag or a variable, and possibly `NAME:PASSWORD`.
    Typed(String),
    OfContext(String),
}

impl Endpoints {
    fn with(flags: Settings) -> Self {
        let (mut variables, parent) = (Settings::of_variables(), Parent::of_this_process());
        if let Some(nodes) = parent.as_ref().and_then(Parent::nodes_for_kept_variables) {
            (variables.endpoint, variables.context) = (Some(nodes), None);
        }
        Self { flags, variables, parent }
    }

    /// For the Tab key, which has no flags and must ask for no password.
    pub(crate) fn silent_client() -> Result<Client, Failure> {
        let mut cluster = Self::with(Settings::default()).choose(&default_endpoints())?;
        cluster.password_file.take_if(|file| file.as_os_str() == "-");
        cluster.user.take_if(|_| cluster.password_file.is_none());
        Access::to(cluster)?.client()
    }

    pub(crate) fn client(&self) -> Result<Client, Failure> {
        self.access()?.client()
    }

    pub(crate) fn access(&self) -> Result<Access, Failure> {
        let flags = self.flags();
        suggestions::set_connection_flags(&flags);
        let cluster = self.choose(&default_endpoints())?;
        let parent = Parent::new(&cluster, flags);
        child::inherit(parent.variables(&cluster.unused_variables, self.is_chosen_by_flag(&cluster)));
        Access::to(cluster)
    }

    /// Whether a flag names this cluster, and neither a variable nor the default context does.
    fn is_chosen_by_flag(&self, cluster: &Cluster) -> bool {
        let without_flags = || Self { flags: Settings::default(), ..self.clone() }.choose(DEFAULT_ENDPOINTS);
        let is_same = |it: Cluster| it.is_named && share_a_node(&it.urls.join(","), &cluster.urls.join(","));
        self.flags.nodes().is_some() && !without_flags().is_ok_and(is_same)
    }

    /// As if `nodes` were the value of `--endpoint`, and `otherwise` its default.
    pub(crate) fn access_at(&self, nodes: Option<&str>, otherwise: &str) -> Result<Access, Failure> {
        let mut endpoints = self.clone();
        endpoints.flags.endpoint = nodes.map(str::to_owned).or(endpoints.flags.endpoint);
        Access::to(endpoints.choose(otherwise)?)
    }

    /// For the second cluster of a command. `other` is the name of a context, which has all its settings, or a list of
    /// nodes, which shares the flags of the first cluster, but not its context.
    pub(crate) fn access_to_other(&self, other: &str) -> Result<Access, Failure> {
        let endpoints = if Context::names().iter().any(|name| name == other) {
            let flags = Settings { context: Some(other.to_owned()), ..Settings::default() };
            Self { flags, ..Self::default() }
        } else {
            Self {
                flags: Settings { endpoint: Some(other.to_owned()), context: None, ..self.flags.clone() },
                variables: Settings {
                    endpoint: self.variables.nodes(),
                    context: None,
                    ..self.variables.clone()
                },
                parent: None,
            }
        };
        Access::to(endpoints.choose("")?)
    }

    /// The flags with which a command in the user's shell reaches the same cluster as the same user.
    pub(crate) fn flags(&self) -> Vec<String> {
        let own = self.flags.as_flags();
        // That shell lacks the variables that a parent has set.
        let is_inherited = |parent: &&Parent| {
            self.flags.nodes().is_none() && self.variables.endpoint == parent.context.nodes()
        };
        match self.parent.as_ref().filter(is_inherited) {
            Some(parent) if own.is_empty() => parent.flags.clone(),
            Some(_) => {
                Settings { endpoint: self.variables.endpoint.clone(), ..self.flags.clone() }.as_flags()
            }
            None => own,
        }
    }

    /// Whether the user has named the nodes, by a flag, a variable or a context.
    pub(crate) fn are_named(&self) -> Result<bool, Failure> {
        Ok(self.choose(&default_endpoints())?.is_named)
    }

    /// The URLs of the nodes. Asks for no password.
    pub(crate) fn urls(&self) -> Result<Vec<String>, Failure> {
        Ok(self.choose(&default_endpoints())?.urls)
    }

    /// `otherwise` lists the nodes to use if nothing names any, and no `bellwether up` has run in this directory.
    fn choose(&self, otherwise: &str) -> Result<Cluster, Failure> {
        let flags = self.flags.clone();
        let (variables, context) = self.fallbacks()?;
        let unused_variables = [
            ("BELLWETHER_USER", variables.login.is_none()),
            ("BELLWETHER_PASSWORD_FILE", variables.password_file.is_none()),
            ("BELLWETHER_CACERT", variables.cacert.is_none() || flags.cacert.is_some()),
            ("BELLWETHER_CERT", variables.cert.is_none() || flags.cert.is_some()),
            ("BELLWETHER_KEY", variables.cert_key.is_none() || flags.cert_key.is_some()),
        ];
        let named = flags.endpoint.or(variables.endpoint).or_else(|| context.nodes());

        let cert = flags.cert.or(variables.cert).or(context.cert);
        let certificate = match (cert, flags.cert_key.or(variables.cert_key).or(context.key)) {
            (Some(cert), Some(key)) => Some((cert, key)),
            (None, None) => None,
            _ => return Err(Failure::usage("--cert and --key must be used together")),
        };
        let ca = flags.cacert.or(variables.cacert).or(context.cacert);
        let tls = Tls { ca, certificate, trusts_anybody: flags.insecure_skip_tls_verify };

        let login = flags.login.or(variables.login);
        let is_another_user = login.as_ref().zip(context.user.as_ref()).is_some_and(|(own, its)| own != its);
        let password_of_context = context.password_file.filter(|_| !is_another_user);

        let is_named = named.is_some();
        let nodes = named.or_else(local_cluster_endpoints);
        Ok(Cluster {
            urls: parse_endpoints([nodes.as_deref().unwrap_or(otherwise)], tls.is_set())?,
            tls,
            user: login.map(User::Typed).or(context.user.map(User::OfContext)),
            password_file: flags.password_file.or(variables.password_file).or(password_of_context),
            is_named,
            unused_variables: unused_variables
                .iter()
                .filter(|(_, is_unused)| *is_unused)
                .map(|(name, _)| *name)
                .collect(),
        })
    }

    /// The variables and the context that may supply what the flags leave out.
    fn fallbacks(&self) -> Result<(Settings, Context), Failure> {
        let (flags, mut variables) = (&self.flags, self.variables.clone());
        let (ours, theirs) = (flags.nodes(), variables.nodes());

        // Without nodes of its own, the login of the variables is for the default context. Certificates give nothing
        // away, and a node that is just joining needs them, too.
        let owner = || theirs.clone().or_else(|| Context::find_default().ok()??.nodes());
        if ours.is_some() && are_apart(&ours, &owner()) {
            forget_login(&mut variables.login, &mut variables.password_file);
        }

        if let Some(name) = &flags.context {
            let context = Context::find(name)?;
            match theirs {
                None => variables.yield_to(&context),
                Some(_) if are_apart(&ours, &theirs) => variables = Settings::default(),
                Some(_) => drop(variables.endpoint.take_if(|_| context.nodes().is_some())),
            }
            return Ok((variables, context));
        }

        let named = flags.endpoint.clone().or(variables.endpoint.clone());
        let mut context = match (&variables.context, &self.parent) {
            (Some(name), _) => Context::find(name)?,
            _ if named.is_none() => Context::find_default()?.unwrap_or_default(),
            (None, Some(parent)) if !are_apart(&named, &parent.context.nodes()) => parent.context.clone(),
            (None, _) => Context::default(),
        };
        if are_apart(&named, &context.nodes()) {
            if flags.endpoint.is_none() {
                return Err(Failure::usage("BELLWETHER_ENDPOINT and BELLWETHER_CONTEXT name different clusters").hint(
                    "choose with --endpoint or --context. `lock` and its like may set BELLWETHER_ENDPOINT for their command",
                ));
            }
            forget_login(&mut context.user, &mut context.password_file);
        }
        Ok((variables, context))
    }
}

/// Whether both name nodes, and have none in common.
fn are_apart(one: &Option<String>, other: &Option<String>) -> bool {
    one.as_ref().zip(other.as_ref()).is_some_and(|(one, other)| !share_a_node(one, other))
}

fn forget_login(user: &mut Option<String>, password_file: &mut Option<PathBuf>) {
    if (user.take(), password_file.take()) != (None, None) {
        let advice = "the login in your variables is for another cluster; for this one, add --user and --password-file";
        failure::advise(&[Exit::Authentication, Exit::Usage], advice);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(endpoint: &str) -> Endpoints {
        let flags = Settings { endpoint: Some(endpoint.to_owned()), ..Settings::default() };
        Endpoints { flags, ..Endpoints::default() }
    }

    #[test]
    fn the_default_endpoints_are_valid() {
        assert_eq!(named(DEFAULT_ENDPOINTS).client().expect("valid").endpoints().len(), 4);
    }

    #[test]
    fn a_bad_endpoint_is_a_usage_error() {
        for bad in ["ftp://localhost:4001", "", "http://a:1/x"] {
            let failure = named(bad).client().map(|_| ()).expect_err(bad);
            assert_eq!(failure.exit(), Exit::Usage);
        }
    }

    #[test]
    fn tls_settings_mean_https_unless_a_url_says_otherwise() {
        let mut endpoints = named("a:1, b http://c:2/");
        assert_eq!(endpoints.access().expect("nodes").urls, ["http://a:1", "http://b:4000", "http://c:2"]);
        endpoints.flags.cacert = Some("ca.crt".into());
        assert_eq!(endpoints.access().expect("nodes").urls, ["https://a:1", "https://b:4000", "http://c:2"]);
    }

    #[test]
    fn a_certificate_without_its_key_is_a_usage_error() {
        let mut endpoints = named("https://a:1");
        endpoints.flags.cert = Some("a.crt".into());
        assert_eq!(endpoints.access().map(|_| ()).expect_err("no key").exit(), Exit::Usage);
    }
}
