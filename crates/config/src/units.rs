//! Sizes and times in settings. A bare number has the unit in the setting's name.

use std::time::Duration;

use bytesize::ByteSize;

pub(crate) fn bytes<T: TryFrom<u64>>(text: &str) -> Result<T, String> {
    // A bare `G` is 1000^3 in Kubernetes, but 1024^3 in Docker and systemd.
    if text.trim().to_lowercase().ends_with(['k', 'm', 'g', 't']) && text.parse::<ByteSize>().is_ok() {
        let size = text.trim().to_uppercase();
        return Err(format!("the unit is ambiguous; write {size}iB or {size}B"));
    }

    // bytesize saturates, and would round a bare `1.5` down.
    let with_unit = || text.parse().ok().map(|ByteSize(size)| size).filter(|size| *size < u64::MAX);
    let size = if text.contains(char::is_alphabetic) { with_unit() } else { text.trim().parse().ok() };
    size.and_then(|size| T::try_from(size).ok())
        .ok_or_else(|| "write a number of bytes, or a size such as 64MiB or 8GB".to_owned())
}

pub(crate) fn milliseconds(text: &str) -> Result<u64, String> {
    time(text, Duration::from_millis(1), "milliseconds")
}

pub(crate) fn seconds(text: &str) -> Result<u64, String> {
    time(text, Duration::from_secs(1), "seconds")
}

fn time(text: &str, unit: Duration, units: &str) -> Result<u64, String> {
    let with_unit = || {
        let nanos = bellwether_base::duration::parse(text)?.as_nanos();
        // Rounding could turn a short time into 0, which switches many settings off.
        u64::try_from(nanos / unit.as_nanos()).ok().filter(|_| nanos.is_multiple_of(unit.as_nanos()))
    };
    let count = text.parse().ok().or_else(with_unit);
    count.ok_or_else(|| format!("write a whole number of {units}, or a time such as 90s, 5m or 7d"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_exact_or_refused() {
        let sizes = [
            ("0", 0),
            ("+7", 7),
            ("8GiB", 8 << 30),
            ("1.5 mib", 3 << 19),
            ("2Gi", 2 << 30),
            ("5MB", 5_000_000),
        ];
        for (text, size) in sizes.into_iter().chain([("18446744073709551615", u64::MAX)]) {
            assert_eq!(bytes::<u64>(text), Ok(size), "{text}");
        }
        for text in ["", "GiB", "-1KiB", "1.5", "1,5GiB", "1e3", "8Gb/s", "16777216TiB", "1.2.3MB"] {
            assert!(bytes::<u64>(text).is_err(), "{text}");
        }
        assert_eq!(bytes::<u64>("8g"), Err("the unit is ambiguous; write 8GiB or 8GB".to_owned()));
    }

    #[test]
    fn times_are_exact_or_refused() {
        assert_eq!(["250", "1.5s", "7d"].map(milliseconds), [Ok(250), Ok(1500), Ok(604_800_000)]);
        assert_eq!(["300", "5m"].map(seconds), [Ok(300), Ok(300)]);
        for text in ["", "-1", "1.5", "500us", "5M", "soon", "18446744073709551615s"] {
            assert!(milliseconds(text).is_err(), "{text}");
        }
        assert!(seconds("500ms").is_err());
    }
}
