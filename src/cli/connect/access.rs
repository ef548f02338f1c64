//! Logs in to the cluster that a command has chosen.

use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bellwether_client::internal::Admin;
use bellwether_client::{Client, Login, Tls};
use serde_json::{Value, json};
use tokio_rustls::rustls::ClientConfig;

use crate::cli::connect::cluster::{Cluster, User};
use crate::cli::connect::context::Logins;
use crate::cli::connect::endpoints::block_on;
use crate::cli::ui::input;
use crate::cli::{Exit, Failure};

/// Everything that is needed to connect to a cluster.
pub(crate) struct Access {
    /// Complete URLs, with scheme and port.
    pub urls: Vec<String>,
    /// The user's name and password.
    pub password: Option<(String, String)>,
    /// The file that the password came from, if it can be read again.
    pub password_file: Option<PathBuf>,
    /// The token of an earlier login.
    pub token: Option<String>,
    pub tls: Tls,
}

impl Access {
    /// Finds the user's password or token, and asks for the password if there is no other way.
    pub(super) fn to(cluster: Cluster) -> Result<Self, Failure> {
        let Cluster { urls, tls, user, password_file: file, .. } = cluster;
        let saved = Logins::read()?.find(&urls).cloned();
        let (mut password, mut token) = (None, None);
        match (user, saved) {
            (None, saved) => token = saved.map(|saved| saved.token),
            (Some(User::OfContext(name)), Some(saved)) if file.is_none() && saved.user == name => {
                token = Some(saved.token);
            }
            // With a password file or in a context, a colon is part of the name.
            (Some(User::Typed(login)), _) if file.is_none() && login.contains(':') => {
                password = Some(name_and_password(login, &urls, &tls)?);
            }
            (Some(User::Typed(name) | User::OfContext(name)), _) => {
                password = Some((name.clone(), read_password(&name, file.as_deref())?));
            }
        }
        let password_file = file.filter(|file| file.as_os_str() != "-");
        Ok(Self { urls, password, password_file, token, tls })
    }

    pub(crate) fn client(&self) -> Result<Client, Failure> {
        let token = || self.token.clone().map(Login::Token);
        let password = self.password.clone().map(|(name, password)| Login::Password { name, password });
        let client = Client::with(&self.urls, password.or_else(token).as_ref(), &self.tls)?;
        self.password_file.iter().for_each(|file| client.follow_password_file(file.clone()));
        let urls = self.urls.clone();
        // If the new token cannot be saved, the old one is valid as long as it would have been.
        client.on_token_renewal(move |old, new| drop(Logins::renew(&urls, old, new)));
        Ok(client)
    }

    /// Exchanges the password for a token. Returns the user's name and the token.
    pub(crate) async fn log_in(&self) -> Result<Option<(String, String)>, Failure> {
        let Some((user, password)) = &self.password else { return Ok(None) };
        let nobody = Client::with(&self.urls, None, &self.tls)?;
        let body = json!({"name": user, "password": password});
        let response: Value = Admin::Auth("authenticate", &body).send(&nobody).await?;
        let token =
            response["token"].as_str().ok_or_else(|| Failure::error("the reply contains no token"))?;
        Ok(Some((user.clone(), token.to_owned())))
    }

    /// The TLS configuration for a connection that does not use our client, if a node needs one.
    pub(crate) fn tls_config(&self) -> Result<Option<Arc<ClientConfig>>, Failure> {
        let uses_tls = self.urls.iter().any(|url| url.starts_with("https://"));
        Ok(uses_tls.then(|| self.tls.config()).transpose()?.map(Arc::new))
    }
}

/// Splits `NAME:PASSWORD`. But a name may have a colon, so a user at a terminal is asked if the cluster refuses that.
fn name_and_password(login: String, urls: &[String], tls: &Tls) -> Result<(String, String), Failure> {
    let (name, password) = login.split_once(':').expect("the caller has seen a colon");
    let split = (name.to_owned(), password.to_owned());
    let access = Access {
        urls: urls.to_vec(),
        password: Some(split.clone()),
        password_file: None,
        token: None,
        tls: tls.clone(),
    };
    let probe = move || block_on(async { Ok(Admin::Facts.perform(&access.client()?).await?) });
    // The caller may be in a runtime already.
    let is_refused = || {
        let probed = std::thread::spawn(probe).join().expect("a request does not panic");
        probed.is_err_and(|failure| failure.exit() == Exit::Authentication)
    };
    if !std::io::stdin().is_terminal() || !is_refused() {
        return Ok(split);
    }

    // The prompt must not repeat the name, which may be a mistyped password.
    let prompt = "NAME:PASSWORD was refused. If the colon is part of the name, type the password: ";
    Ok((login, input::ask_password(prompt)?))
}

fn read_password(name: &str, file: Option<&Path>) -> Result<String, Failure> {
    match file {
        None => input::ask_password(&format!("Password of {name}: ")),
        Some(file) if file.as_os_str() == "-" => input::password_from_stdin(),
        Some(file) => input::password_from_file(file),
    }
}
