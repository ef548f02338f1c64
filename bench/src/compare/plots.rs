//! The charts of the page: each value by the number of clients.

use anyhow::Result;
use plotters::prelude::{BLUE, CYAN, RED, SeriesLabelPosition};

use super::report::Comparison;
use super::samples::{Clients, Figure, Job, Samples};
use crate::chart::{Chart, Series};

/// One chart: the suffix of its file name, and its content.
pub struct Plot {
    pub name: &'static str,
    pub title: &'static str,
    figure: fn(Job, Clients) -> Figure,
    /// The position of the legend, where no line is expected.
    legend: SeriesLabelPosition,
}

pub const PLOTS: [Plot; 3] = [
    Plot {
        name: "writes",
        title: "Writes a second, by clients",
        figure: Figure::Rate,
        legend: SeriesLabelPosition::UpperLeft,
    },
    Plot {
        name: "p99",
        title: "p99 of writes in milliseconds, by clients",
        figure: Figure::P99,
        legend: SeriesLabelPosition::UpperLeft,
    },
    Plot {
        name: "cpu",
        title: "Servers' processor seconds per 1,000 writes, by clients",
        figure: Figure::ServerCpu,
        legend: SeriesLabelPosition::UpperRight,
    },
];

impl Plot {
    /// The link to the chart in the page.
    pub fn link(&self, stem: &str) -> String {
        format!("![{}]({stem}-{}.svg)\n\n", self.title, self.name)
    }

    /// Draws the chart as SVG.
    pub fn draw(&self, results: &Comparison) -> Result<String> {
        let series = |name, color, samples| Series { name, color, points: self.points(samples) };
        let all = [
            series("Bellwether, etcd's protocol", BLUE, &results.bellwether),
            series("Bellwether, HTTP", CYAN, &results.http),
            series("etcd", RED, &results.etcd),
        ];
        let range = Clients::One.count() as f64..Clients::Most.count() as f64;
        Chart { title: self.title, along: "clients", range, legend: self.legend.clone() }.draw(&all)
    }

    fn points(&self, samples: &Samples) -> Vec<(f64, f64)> {
        let point = |clients: Clients| {
            Some((clients.count() as f64, samples.median((self.figure)(Job::Put, clients))?))
        };
        Clients::ALL.into_iter().filter_map(point).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compare::report::tests::results;

    #[test]
    fn pictures_name_both_systems() {
        for plot in &PLOTS {
            let svg = plot.draw(&results()).expect("draws");
            assert!(svg.starts_with("<svg") && svg.contains("etcd") && svg.contains("Bellwether, HTTP"));
        }
    }
}
