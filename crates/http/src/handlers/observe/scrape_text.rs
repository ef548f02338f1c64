//! The [text format of Prometheus], for scrapers that do not know OpenMetrics.
//!
//! Both formats have the same samples. But OpenMetrics describes the counter `puts_total` under the name `puts`, and
//! has the lines `# UNIT` and `# EOF`.
//!
//! [text format of Prometheus]: https://prometheus.io/docs/instrumenting/exposition_formats/

use std::collections::BTreeSet;

pub(crate) fn from_open_metrics(page: &str) -> String {
    let counters = page.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.strip_suffix(" counter"));
    let counters: BTreeSet<&str> = counters.collect();

    let mut text = String::with_capacity(page.len());
    for line in page.lines() {
        let mut words = line.splitn(4, ' ');
        match [words.next(), words.next(), words.next(), words.next()] {
            [Some("#"), Some("UNIT" | "EOF"), ..] => continue,
            [Some("#"), Some(kind), Some(name), Some(rest)] if counters.contains(name) => {
                text.push_str(&format!("# {kind} {name}_total {rest}"));
            }
            _ => text.push_str(line),
        }
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_counter_is_described_under_the_name_of_its_samples() {
        let page = "# HELP puts All puts.\n# TYPE puts counter\nputs_total 3\n\
                    # TYPE up_seconds gauge\n# UNIT up_seconds seconds\nup_seconds 1\n# EOF\n";
        let text = "# HELP puts_total All puts.\n# TYPE puts_total counter\nputs_total 3\n\
                    # TYPE up_seconds gauge\nup_seconds 1\n";
        assert_eq!(from_open_metrics(page), text);
    }
}
