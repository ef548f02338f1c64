//! A client from the variables that the command line reads, too.

use std::path::PathBuf;

use crate::{Client, Error, Login, Tls};

impl Client {
    /// Connects to the nodes in `BELLWETHER_ENDPOINT`, which are separated by commas. A login comes from
    /// `BELLWETHER_USER` and `BELLWETHER_PASSWORD_FILE`, and the files for TLS from `BELLWETHER_CACERT`,
    /// `BELLWETHER_CERT` and `BELLWETHER_KEY`. An empty variable counts as unset. `bellwether.toml` is not read.
    pub fn from_env() -> Result<Self, Error> {
        Self::from_variables(|name| std::env::var_os(format!("BELLWETHER_{name}")).map(PathBuf::from))
    }

    fn from_variables(variable: impl Fn(&str) -> Option<PathBuf>) -> Result<Self, Error> {
        let variable = |name: &str| variable(name).filter(|value| !value.as_os_str().is_empty());
        let pair = |first: &str, second: &str| match (variable(first), variable(second)) {
            (Some(_), None) | (None, Some(_)) => Err(Error::invalid(format!(
                "set both BELLWETHER_{first} and BELLWETHER_{second}, or neither"
            ))),
            (first, second) => Ok(first.zip(second)),
        };

        // A default could be another cluster than the one that the command line finds in its context.
        let endpoints = variable("ENDPOINT").ok_or_else(|| {
            Error::invalid("set BELLWETHER_ENDPOINT to the nodes, such as localhost:4001,localhost:4002")
        })?;
        let endpoints = [endpoints.to_string_lossy()];
        let tls = Tls { ca: variable("CACERT"), certificate: pair("CERT", "KEY")?, ..Tls::default() };
        let Some((name, file)) = pair("USER", "PASSWORD_FILE")? else {
            return Self::with(endpoints, None, &tls);
        };

        let text = std::fs::read_to_string(&file).map_err(|error| {
            Error::invalid(format!("cannot read the password from {}: {error}", file.display()))
        })?;
        let password = text.trim_end_matches(['\n', '\r']).to_owned();
        let login = Login::Password { name: name.to_string_lossy().into_owned(), password };
        let client = Self::with(endpoints, Some(&login), &tls)?;
        client.follow_password_file(file);
        Ok(client)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client(variables: &[(&str, &str)]) -> Result<Client, String> {
        let variable = |name: &str| variables.iter().find(|it| it.0 == name).map(|it| it.1.into());
        Client::from_variables(variable).map_err(|error| error.to_string())
    }

    #[test]
    fn a_missing_variable_is_named() {
        let nodes = ("ENDPOINT", "a:1, b:2");
        assert_eq!(client(&[nodes, ("USER", "")]).expect("valid").endpoints(), ["http://a:1", "http://b:2"]);
        for (variables, named) in [
            (&[("ENDPOINT", "")][..], "BELLWETHER_ENDPOINT"),
            (&[nodes, ("USER", "alice")], "BELLWETHER_PASSWORD_FILE"),
            (&[nodes, ("KEY", "a.key")], "BELLWETHER_CERT"),
            (&[nodes, ("USER", "alice"), ("PASSWORD_FILE", "missing.txt")], "missing.txt"),
        ] {
            let error = client(variables).expect_err(named);
            assert!(error.contains(named), "{error}");
        }
    }
}
