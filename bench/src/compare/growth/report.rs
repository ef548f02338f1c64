//! The page about growth, and its charts.

use anyhow::Result;
use plotters::prelude::{BLUE, RED, SeriesLabelPosition};

use super::{CLIENTS, ETCD_QUOTA, Growth, Measured, Size};
use crate::chart::{Chart, Series};
use crate::compare::FEW_CONNECTIONS;
use crate::compare::page::{self, Page};
use crate::number::count;

/// One value of the page: the suffix of its chart's file name, and its meaning.
struct Figure {
    name: &'static str,
    title: &'static str,
    decimals: usize,
    of: fn(&Measured) -> f64,
}

const FIGURES: [Figure; 5] = [
    Figure {
        name: "writes",
        title: "Writes a second",
        decimals: 0,
        of: |measured| measured.writes_per_second,
    },
    Figure {
        name: "reads",
        title: "Local reads a second",
        decimals: 0,
        of: |measured| measured.local_reads_per_second,
    },
    Figure {
        name: "memory",
        title: "Memory of a node, MiB",
        decimals: 0,
        of: |measured| measured.memory_mib,
    },
    Figure { name: "disk", title: "Disk of a node, MiB", decimals: 0, of: |measured| measured.disk_mib },
    Figure {
        name: "start",
        title: "Start of a node, seconds",
        decimals: 2,
        of: |measured| measured.start_seconds,
    },
];

impl Page for Growth {
    fn markdown(&self, stem: Option<&str>) -> String {
        let tables: String = FIGURES.iter().map(|figure| figure.table(self, stem)).collect();
        introduction(self) + &tables + &method(self)
    }

    fn pictures(&self) -> Result<Vec<(&'static str, String)>> {
        FIGURES.iter().map(|figure| Ok((figure.name, figure.draw(self)?))).collect()
    }
}

impl Figure {
    fn draw(&self, results: &Growth) -> Result<String> {
        let series = |name, color, of_system: &[Measured]| {
            let points = results.plan.sizes.iter().zip(of_system);
            let point = |(size, measured): (&Size, &Measured)| (size.revisions as f64, (self.of)(measured));
            Series { name, color, points: points.map(point).collect() }
        };
        let all = [series("Bellwether", BLUE, &results.bellwether), series("etcd", RED, &results.etcd)];
        let end = |size: Option<&Size>| size.map_or(1.0, |size| size.revisions as f64);
        let (first, last) = (end(results.plan.sizes.first()), end(results.plan.sizes.last()));
        // A single size does not make an axis.
        let range = first..last.max(first * 2.0);
        let legend = SeriesLabelPosition::MiddleLeft;
        Chart { title: self.title, along: "revisions", range, legend }.draw(&all)
    }

    fn table(&self, results: &Growth, stem: Option<&str>) -> String {
        let Self { name, title, decimals, of } = self;
        let picture = stem.map(|stem| format!("![{title}, by revisions]({stem}-{name}.svg)\n\n"));
        let header = format!(
            "## {title}\n\n{}| keys | revisions | Bellwether | etcd | ratio |\n|---:|---:|---:|---:|---:|",
            picture.unwrap_or_default(),
        );
        let row = |(at, size): (usize, &Size)| {
            let value = |of_system: &[Measured]| of_system.get(at).map(of);
            let values = page::compared(value(&results.bellwether), value(&results.etcd), *decimals);
            [count(size.keys), count(size.revisions)].into_iter().chain(values).collect()
        };
        page::table(&header, results.plan.sizes.iter().enumerate().map(row))
    }
}

fn introduction(results: &Growth) -> String {
    let about = format!(
        "Three nodes of Bellwether and three of etcd {}, which get more and more data. The results are the ratios, and \
        the change of a value from one size to the next. [The other benchmarks](throughput.md).",
        results.etcd_version,
    );
    page::head("As the data grows", " --growth", &about, results.plan.quick, &results.machine) + "\n\n"
}

fn method(results: &Growth) -> String {
    format!(
        "## How it is measured\n\n\
        - One cluster of each system runs after the other. Both are measured in etcd's protocol, by {CLIENTS} clients \
        on {FEW_CONNECTIONS} connections. Each client sends a request, waits for the answer, and sends the next one. \
        Values have {value} bytes. Each size is measured once, and rates over {window} s.\n\
        - Keys are written in turn. After the largest number of keys, more revisions are more versions of the same \
        keys. A store has at least the revisions of its size, because it also has the writes of earlier \
        measurements.\n\
        - Both systems keep all history. etcd refuses writes above its quota, which is 2 GiB by default, so it runs \
        with `{ETCD_QUOTA}`. Bellwether has no quota by default, but it compacts all but the last 5,000,000 \
        revisions after an hour. So it runs with `--history-revisions 0` and `--history-age-ms 0`. All other settings are the \
        defaults.\n\
        - Memory is `VmRSS`, and disk is the space that is allocated for the files of the data directory. Both are \
        those of the largest node, some seconds after the last write.\n\
        - A follower is stopped gracefully and started again. It has started when a local read on this node shows a \
        write that it missed.\n",
        value = results.plan.value_bytes,
        window = results.plan.window.as_secs_f64(),
    )
}

#[cfg(test)]
mod tests {
    use super::super::GrowthPlan;
    use super::*;
    use crate::probe::machine::Machine;

    fn measured(rate: f64) -> Measured {
        Measured {
            revisions: 1,
            writes_per_second: rate,
            local_reads_per_second: 2.0 * rate,
            memory_mib: 30.0,
            disk_mib: 64.0,
            start_seconds: 0.25,
        }
    }

    fn results() -> Growth {
        Growth {
            plan: GrowthPlan::new(false, &[10_000, 10_000_000]),
            machine: Machine { cores: 2, memory_gib: 4, kernel: "6.1.0".into() },
            etcd_version: "3.7.3".into(),
            bellwether: vec![measured(20_000.0), measured(18_000.0)],
            etcd: vec![measured(5_000.0)],
        }
    }

    #[test]
    fn each_size_has_a_line_and_missing_values_a_dash() {
        let text = results().markdown(Some("page"));
        for line in [
            "| 10,000 | 10,000 | 20,000 | 5,000 | 4.00 |",
            "| 1,000,000 | 10,000,000 | 18,000 | – | – |",
            "| 10,000 | 10,000 | 0.25 | 0.25 | 1.00 |",
            "](page-start.svg)",
        ] {
            assert!(text.contains(line), "{line} is missing in\n{text}");
        }
    }

    #[test]
    fn one_size_can_be_drawn_too() {
        let one = Growth { plan: GrowthPlan::new(true, &[1_000]), ..results() };
        for (results, label) in [(results(), "10,000,000"), (one, "1,000")] {
            for (name, svg) in results.pictures().expect("draws") {
                assert!(svg.contains("Bellwether") && svg.contains(label), "{name}: {svg}");
            }
        }
    }
}
