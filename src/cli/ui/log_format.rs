//! Describes the state of an upgrade, for `upgrade` and `status`.

use bellwether_client::LogFormat;

pub fn describe(LogFormat { in_use, newest, rollback_possible, .. }: LogFormat) -> String {
    match rollback_possible {
        true => format!(
            "Log format {in_use} is in use: a rollback is possible to every version that reads it. `bellwether upgrade finish` adopts format {newest}, and ends that"
        ),
        false => format!(
            "Log format {in_use} is in use: no rollback is possible to a version with an older format"
        ),
    }
}
