//! `bellwether login`: asks for the password once, so that later commands need none for a while.

use serde_json::json;

use crate::cli::Failure;
use crate::cli::connect::context::{Logins, SavedLogin};
use crate::cli::connect::endpoints::{self, Call, Endpoints};
use crate::cli::ui::output::FormatArgs;

#[derive(Debug, clap::Args)]
pub(crate) struct Login {
    /// Log out: delete the saved token
    #[arg(long)]
    out: bool,

    #[command(flatten)]
    format: FormatArgs,

    #[command(flatten)]
    endpoints: Endpoints,
}

impl Login {
    pub(crate) fn run(self) -> Result<(), Failure> {
        if self.out {
            let file = Logins::read()?.save(&self.endpoints.urls()?, None)?;
            let text = format!("Logged out: the token was deleted from {}", file.display());
            return self.format.done(text, json!({"user": null, "file": file.to_string_lossy()}));
        }
        let access = self.endpoints.access()?;
        let Some((user, token)) = endpoints::run(Call::Read, access.log_in())? else {
            return Err(Failure::usage("the user name is missing").hint("bellwether login --user NAME"));
        };
        let file = Logins::read()?.save(&access.urls, Some(SavedLogin { user: user.clone(), token }))?;
        let text = format!("Logged in as {user}; the token is in {}", file.display());
        self.format.done(text, json!({"user": user, "file": file.to_string_lossy()}))
    }
}
