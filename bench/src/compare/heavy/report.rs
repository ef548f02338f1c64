//! The page about heavy requests.

use super::requests::Responses;
use super::{CaseResult, HeavyRequests, Measured, Row, fill, observer, requests};
use crate::compare::page::{self, Page};
use crate::number::{count, number};

/// Limit of an error's text, so that the table stays readable.
const MAX_ERROR_CHARS: usize = 120;

impl Page for HeavyRequests {
    fn markdown(&self, _: Option<&str>) -> String {
        let about = format!(
            "The cost of requests for very many keys, and their effect on another client: three nodes of Bellwether, \
            and three of etcd {}. [The other benchmarks](ordinary.md).",
            self.etcd_version,
        );
        let head = page::head("Heavy requests", &about, &self.circumstances);
        format!("{head}\n\n{}{}", table(&self.rows), method())
    }
}

fn table(rows: &[Row]) -> String {
    let lines = rows.iter().flat_map(|Row { title, systems }| {
        let titles = [title.as_str()].into_iter().chain(std::iter::repeat(""));
        titles.zip(systems).map(|(title, (system, found))| line(title, system, found))
    });
    page::table(
        "| | | took, s | no write accepted for, s | slowest `/livez`, s | elections | memory grew by, MiB | failures |\n\
        |---|---|---:|---:|---:|---:|---:|---|",
        lines,
    )
}

fn line(title: &str, system: &str, found: &CaseResult) -> Vec<String> {
    let cells: Vec<String> = match found {
        Ok(Measured { answers, seen, ended }) => {
            let longer = if seen.is_silent { "> " } else { "" };
            let trouble = [failures(answers), ended.as_deref().map(short)];
            let trouble: Vec<String> = trouble.into_iter().flatten().collect();
            vec![
                number(Some(answers.seconds), 2),
                format!("{longer}{}", number(Some(seen.gap_seconds), 3)),
                number(Some(seen.livez_seconds), 3),
                seen.elections.map_or("–".to_owned(), count),
                number(Some(seen.growth_mib), 0),
                trouble.join("; "),
            ]
        }
        Err(why) => {
            let unknown = ["–"; 5].map(str::to_owned).into_iter();
            unknown.chain([format!("not measured: {}", short(why))]).collect()
        }
    };
    [title.to_owned(), system.to_owned()].into_iter().chain(cells).collect()
}

fn failures(answers: &Responses) -> Option<String> {
    let Responses { clients, failed, first_error, .. } = answers;
    Some(format!("{failed} of {clients} failed: {}", short(first_error.as_deref()?)))
}

/// Shortens a text for a cell of the table.
fn short(text: &str) -> String {
    let letters = text.chars().map(|letter| if letter.is_control() { ' ' } else { letter });
    letters.take(MAX_ERROR_CHARS).collect::<String>().replace('|', "/")
}

fn method() -> String {
    format!(
        "## How it is measured\n\n\
        - Each row has a new cluster of each system with default settings, one after the other. The keys are written \
        first, in transactions of {together} keys. Values have 256 bytes, unless the row has another size.\n\
        - Each client has its own connection: the first to the leader, the others to all nodes in turn. The time ends \
        with the last answer. A request is given up after {limit} s.\n\
        - Meanwhile another client writes every 5 ms, to the nodes in turn, without waiting for earlier answers. The \
        table shows the longest time between two accepted writes. `>` means that writes were still not accepted \
        {recovery} s after the requests.\n\
        - Each node is asked for `/livez` every 50 ms, on a new connection.\n\
        - Elections are the growth of the Raft term. Memory is the growth of `VmRSS`, of the node that grew most.\n",
        together = fill::KEYS_PER_TXN,
        limit = requests::TIMEOUT.as_secs(),
        recovery = observer::RECOVERY_TIMEOUT.as_secs(),
    )
}

#[cfg(test)]
mod tests {
    use super::observer::Observations;
    use super::*;

    fn measured(first_error: Option<&str>) -> Measured {
        let failed = first_error.map_or(0, |_| 2);
        let first_error = first_error.map(str::to_owned);
        Measured {
            answers: Responses { seconds: 1.25, clients: 20, failed, first_error },
            seen: Observations {
                gap_seconds: 0.5,
                is_silent: failed > 0,
                livez_seconds: 0.25,
                elections: Some(1),
                growth_mib: 1200.4,
            },
            ended: None,
        }
    }

    #[test]
    fn a_row_shows_the_failures() {
        let refused = measured(Some("Unavailable: a|b\nc"));
        let rows = [
            Row {
                title: "ranges".into(),
                systems: vec![("Bellwether".into(), Ok(measured(None))), ("etcd".into(), Ok(refused))],
            },
            Row {
                title: "pages".into(),
                systems: vec![("Bellwether".into(), Err("the store was not filled".into()))],
            },
        ];
        let text = table(&rows);
        for line in [
            "| ranges | Bellwether | 1.25 | 0.500 | 0.250 | 1 | 1,200 |  |\n",
            "|  | etcd | 1.25 | > 0.500 | 0.250 | 1 | 1,200 | 2 of 20 failed: Unavailable: a/b c |\n",
            "| pages | Bellwether | – | – | – | – | – | not measured: the store was not filled |\n",
        ] {
            assert!(text.contains(line), "{line} is missing in\n{text}");
        }
    }
}
