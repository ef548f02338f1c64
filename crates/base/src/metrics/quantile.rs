//! Quantiles of a recent period, from histograms that count since the start.

use std::iter::zip;

use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;

use super::Total;

/// The number of observations in each bucket of a histogram and in all buckets below it, with the bucket's
/// upper end in seconds, and the sum of all observations.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Buckets(Vec<(f64, f64)>, f64);

impl Buckets {
    /// Adds up histograms that have the same buckets.
    pub fn of<'a>(histograms: impl IntoIterator<Item = &'a Histogram>) -> Self {
        let mut sum = Self::default();
        for histogram in histograms {
            let Self(read, seconds) = read(histogram);
            sum.1 += seconds;
            if sum.0.is_empty() {
                sum.0 = read;
            } else {
                zip(&mut sum.0, read).for_each(|(sum, (_, count))| sum.1 += count);
            }
        }
        sum
    }

    pub fn count(&self) -> f64 {
        self.0.last().map_or(0.0, |(_, count)| *count)
    }

    pub fn total(&self) -> Total {
        Total { count: self.count() as u64, seconds: self.1 }
    }

    /// The quantile, in seconds, of the observations since `earlier`. Within a bucket, observations count as
    /// evenly spread, as in `histogram_quantile` of Prometheus. `None` means that there were no observations.
    pub fn quantile_since(&self, earlier: &Self, quantile: f64) -> Option<f64> {
        let before = |place: usize| earlier.0.get(place).map_or(0.0, |(_, count)| *count);
        let new = |place: usize| self.0[place].1 - before(place);
        let rank = self.0.len().checked_sub(1).map(new).filter(|all| *all > 0.0)? * quantile;
        let place = (0..self.0.len()).find(|place| new(*place) >= rank)?;
        let (start, below) = match place.checked_sub(1) {
            Some(last) => (self.0[last].0, new(last)),
            None => (0.0, 0.0),
        };
        let end = self.0[place].0;
        // The last bucket has no upper end. Its observations are at least as long as its lower end.
        let width = if end.is_finite() { end - start } else { 0.0 };
        Some(start + width * (rank - below) / (new(place) - below).max(1.0))
    }
}

/// Reads the buckets from the histogram's text, because the crate does not offer them in another way.
fn read(histogram: &Histogram) -> Buckets {
    let mut registry = Registry::default();
    registry.register("h", "", histogram.clone());
    let mut text = String::new();
    if encode(&mut text, &registry).is_err() {
        return Buckets::default();
    }
    let bucket = |line: &str| {
        let (end, count) = line.strip_prefix("h_bucket{le=\"")?.split_once("\"} ")?;
        Some((end.parse().ok()?, count.parse().ok()?))
    };
    let sum = text.lines().find_map(|line| line.strip_prefix("h_sum ")?.parse().ok());
    Buckets(text.lines().filter_map(bucket).collect(), sum.unwrap_or(0.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_cover_the_time_since_the_earlier_buckets() {
        let histograms = [Histogram::new([0.1, 0.2, 0.4]), Histogram::new([0.1, 0.2, 0.4])];
        histograms[0].observe(0.3);
        let earlier = Buckets::of(&histograms);
        assert_eq!(earlier.quantile_since(&earlier, 0.5), None);
        (0..50).for_each(|_| histograms[0].observe(0.05));
        (0..50).for_each(|_| histograms[1].observe(0.15));
        let now = Buckets::of(&histograms);
        let quantile = |quantile| now.quantile_since(&earlier, quantile).expect("there were some");
        assert!((quantile(0.5) - 0.1).abs() < 1e-9, "{}", quantile(0.5));
        assert!((quantile(0.99) - 0.198).abs() < 1e-9, "{}", quantile(0.99));
        histograms[0].observe(7.0);
        assert_eq!(Buckets::of(&histograms).quantile_since(&now, 0.99), Some(0.4));
    }
}
