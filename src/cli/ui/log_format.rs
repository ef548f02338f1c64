//! Describes the state of an upgrade, for `upgrade` and `status`.

use bellwether_client::internal::LogFormat;

/// The first release that reads each log format. 0.1.0 reads none that this version writes.
const OLDEST_READERS: [(u32, &str); 5] =
    [(3, "0.2.0"), (4, "0.2.0"), (5, "0.2.0 (c134f28)"), (6, "0.5.0"), (7, "0.10.0")];

/// `None` if the format is newer than this program.
pub(crate) fn oldest_reader(format: u32) -> Option<&'static str> {
    OLDEST_READERS.into_iter().find(|(known, _)| *known == format).map(|(_, version)| version)
}

pub(crate) fn describe(LogFormat { in_use, newest, rollback_possible, .. }: LogFormat) -> String {
    let state = match rollback_possible {
        true => format!(
            "a rollback is possible to every version that reads it. `bellwether upgrade finish` adopts format {newest}, and ends that"
        ),
        false => "you can roll back to every version that reads it, but no rollback is possible to a version with an older format".to_owned(),
    };
    let oldest = oldest_reader(in_use)
        .map(|version| format!(". The oldest version that reads format {in_use} is {version}"));
    format!("Log format {in_use} is in use: {state}{}", oldest.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use bellwether_base::proto::BATCH_FORMAT;

    use super::*;

    #[test]
    fn every_released_format_names_its_first_version() {
        assert!((3..=BATCH_FORMAT).all(|format| oldest_reader(format).is_some()));
        assert_eq!(oldest_reader(BATCH_FORMAT + 1), None);
    }
}
