//! `bellwether incr`: adds to a counter, and prints its new value.

use serde_json::json;

use crate::cli::Failure;
use crate::cli::connect::endpoints::{self, Call, Endpoints, WriteArgs};
use crate::cli::ui::complete;

const EXAMPLES: &str = "\
Examples:
  bellwether incr visits                    add 1
  bellwether incr stock -5                  subtract 5

Any number of clients can add at once, and every addition counts. The exit code is 4 if the value is no \
integer.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Incr {
    /// The key. If it does not exist, the counter begins at 0
    #[arg(add = complete::keys())]
    key: String,

    /// The number to add. It may be negative
    #[arg(value_name = "NUMBER", default_value_t = 1, allow_hyphen_values = true)]
    by: i64,

    #[command(flatten)]
    write: WriteArgs,

    #[command(flatten)]
    endpoints: Endpoints,
}

impl Incr {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let (client, options) = (self.endpoints.client()?, self.write.options());
        let count = endpoints::request(Call::Write, client.increment(&self.key, self.by, &options))?;
        self.write
            .format
            .done(count.value, json!({"key": self.key, "value": count.value, "revision": count.revision}))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_may_be_negative_or_missing() {
        let by = |arguments: &[&str]| crate::cli::parse::<Incr>(arguments).map(|incr| incr.by).ok();
        assert_eq!(by(&["n"]), Some(1));
        assert_eq!(by(&["n", "-5", "--json"]), Some(-5));
        assert_eq!(by(&["n", "--json"]), Some(1));
        assert_eq!(by(&["n", "1.5"]), None);
    }
}
