//! Human-readable sizes. The commands, the findings and the web console all use these decimal units.

const UNITS: [&str; 5] = ["B", "KB", "MB", "GB", "TB"];

pub fn size(bytes: u64) -> String {
    let (mut amount, mut unit) = (bytes as f64, 0);
    while amount >= 999.5 && unit + 1 < UNITS.len() {
        amount /= 1000.0;
        unit += 1;
    }
    let digits = usize::from(unit > 0 && amount < 9.95);
    format!("{amount:.digits$} {}", UNITS[unit])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_short() {
        assert_eq!([0, 999, 1_000, 9_960, 999_600].map(size), ["0 B", "999 B", "1.0 KB", "10 KB", "1.0 MB"]);
    }
}
