//! Makes the outputs of two correct clusters equal: replaces ids, addresses, sizes and times.
//!
//! Ids are numbered in the order in which a side prints them, whether decimal or hexadecimal. So the
//! comparison still notices if two outputs refer to different ids.

use regex_lite::{Captures, Regex};

/// The number of hexadecimal digits in ids of members, clusters and leases. A smaller number is not an id.
const ID_DIGITS: &str = "13,16";

/// The outputs of one side in one tour.
pub struct Plain {
    /// The ids, in the order in which they were printed.
    ids: Vec<u64>,
    hex: Regex,
    decimal: Regex,
    rules: Vec<(Regex, &'static str)>,
}

/// The replacements before the ids are replaced.
const RULES: [(&str, &str); 17] = [
    // Warnings of the client itself: times, attempts, and the whole status again.
    (r#"(?m)\{"level":.*\n?"#, ""),
    (r"(?:https?://)?127\.0\.0\.1:\d+", "ADDRESS"),
    (r"\b(?:etcd|node)-(\d)\b", "member-$1"),
    (r"\d+(?:\.\d+)?(?:ns|µs|ms)\b|\d+\.\d+s\b", "TIME"),
    (r"\d+(?:\.\d+)? [kMGT]?B\b", "SIZE"),
    (r"\b\d+%", "PERCENT"),
    (
        r#"(?i)("?(?:raft_?term|raft_?index|raft_?applied_?index|db_?size|db_?size_?in_?use|db_?size_?quota)"? ?: ?)"?\d+"?"#,
        "${1}NUMBER",
    ),
    // Any member may have answered.
    (r#"(?i)("(?:cluster_?id|member_?id|leader)" ?: ?)"?\d+"?"#, "${1}MEMBER"),
    (r"remaining\(\d+s\)", "remaining(SECONDS)"),
    (r#"("ttl" ?: ?)[1-9]\d*"#, "${1}SECONDS"),
    (r#"("TTL" : )[1-9]\d*"#, "${1}SECONDS"),
    (r#"("hash" ?: ?)\d+"#, "${1}HASH"),
    (r#""token":"[^"]+""#, "\"token\":\"TOKEN\""),
    // Two truth values, followed by the term and the indexes.
    (r"\b((?:true|false)[,|│ ]+(?:true|false)[,|│ ]+)\d+[,|│ ]+\d+[,|│ ]+\d+", "${1}NUMBERS"),
    // The stack trace of the client after it has given up.
    (r"(?ms)^goroutine .*?^(\(exit|\z)", "$1"),
    // The width of a table depends on its content.
    (r"[-─┌┐└┘├┤┬┴┼]{2,}", "-"),
    (r" {2,}", " "),
];

impl Plain {
    pub fn new() -> Result<Self, regex_lite::Error> {
        let rules = RULES.iter().map(|(pattern, with)| Ok((Regex::new(pattern)?, *with)));
        Ok(Self {
            ids: vec![],
            hex: Regex::new(&format!(r"\b[0-9a-f]{{{ID_DIGITS}}}\b"))?,
            decimal: Regex::new(r"\b[1-9]\d{15,19}\b")?,
            rules: rules.collect::<Result<_, regex_lite::Error>>()?,
        })
    }

    /// The ids so far, which the lines of the tour can use.
    pub fn ids(&self) -> &[u64] {
        &self.ids
    }

    pub fn plain(&mut self, text: &str, any_order: bool) -> String {
        let mut text = text.to_owned();
        for (rule, with) in &self.rules {
            text = rule.replace_all(&text, *with).into_owned();
        }
        let ids = &mut self.ids;
        // Members are sorted by their ids, so their order differs between the clusters.
        let mut name = |id: Option<u64>| match id {
            Some(id) if !any_order => numbered(ids, id),
            _ => "ID".to_owned(),
        };
        let text = self.decimal.replace_all(&text, |found: &Captures| name(found[0].parse().ok()));
        let text =
            self.hex.replace_all(&text, |found: &Captures| name(u64::from_str_radix(&found[0], 16).ok()));
        if !any_order {
            return text.into_owned();
        }
        let mut lines: Vec<&str> = text.lines().collect();
        lines.sort_unstable();
        lines.join("\n")
    }
}

fn numbered(ids: &mut Vec<u64>, id: u64) -> String {
    let at = ids.iter().position(|known| *known == id).unwrap_or_else(|| {
        ids.push(id);
        ids.len() - 1
    });
    format!("ID{}", at + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plain(texts: &[&str]) -> Vec<String> {
        let mut plain = Plain::new().expect("the rules are patterns");
        texts.iter().map(|text| plain.plain(text, false)).collect()
    }

    #[test]
    fn an_id_keeps_its_number_in_either_notation() {
        let shown =
            plain(&["lease 694d8b1c5f2a3b07 granted", "\"ID\":7587873901161102087", "694d8b1c5f2a3b08"]);
        assert_eq!(shown, ["lease ID1 granted", "\"ID\":ID1", "ID2"]);
    }

    #[test]
    fn what_machines_decide_is_taken_out() {
        let health = "http://127.0.0.1:40123 is healthy: successfully committed proposal: took = 1.234ms";
        assert_eq!(plain(&[health]), ["ADDRESS is healthy: successfully committed proposal: took = TIME"]);
        assert_eq!(plain(&["| node-2 | 20 kB |  3.5.1  |"]), ["| member-2 | SIZE | 3.5.1 |"]);
        assert_eq!(
            plain(&["granted with TTL(600s), remaining(598s)"]),
            ["granted with TTL(600s), remaining(SECONDS)"]
        );
        assert_eq!(plain(&["\"revision\":12,\"raft_term\":2"]), ["\"revision\":12,\"raft_term\":NUMBER"]);
    }
}
