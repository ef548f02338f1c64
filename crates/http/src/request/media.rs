//! The media types that a request has, and those that it accepts.

use http::{HeaderMap, header};

/// Whether `Accept` lists the media type. Wildcards do not count.
pub(crate) fn accepts(headers: &HeaderMap, media_type: &str) -> bool {
    quality(headers, media_type) > 0.0
}

/// How much the client wants the media type, from 0 to 1. Wildcards do not count.
pub(crate) fn quality(headers: &HeaderMap, media_type: &str) -> f32 {
    quality_in(headers, header::ACCEPT, media_type)
}

pub(crate) fn accepts_gzip(headers: &HeaderMap) -> bool {
    quality_in(headers, header::ACCEPT_ENCODING, "gzip") > 0.0
}

fn quality_in(headers: &HeaderMap, name: header::HeaderName, wanted: &str) -> f32 {
    let weight = |range: &str| {
        let mut parameters = range.split(';').filter_map(|parameter| parameter.trim().split_once('='));
        let weight = parameters.find(|(name, _)| name.eq_ignore_ascii_case("q"));
        weight.and_then(|(_, weight)| weight.parse().ok()).unwrap_or(1.0)
    };
    let lists = headers.get_all(name).iter().filter_map(|value| value.to_str().ok());
    let ranges = lists.flat_map(|list| list.split(',')).filter(|range| is_type(range, wanted));
    ranges.map(weight).fold(0.0, f32::max)
}

/// Whether the body has this media type.
pub(crate) fn has_type(headers: &HeaderMap, media_type: &str) -> bool {
    let value = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    value.is_some_and(|value| is_type(value, media_type))
}

fn is_type(value: &str, media_type: &str) -> bool {
    let essence = value.split(';').next().unwrap_or_default();
    essence.trim().eq_ignore_ascii_case(media_type)
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;
    use crate::reply::OCTETS;

    #[test]
    fn media_types() {
        let accept = |value| HeaderMap::from_iter([(header::ACCEPT, HeaderValue::from_static(value))]);
        assert!(accepts(&accept("text/html, Application/Octet-Stream;q=0.5"), OCTETS));
        assert!(!accepts(&accept("*/*"), OCTETS));
        assert!(!accepts(&accept("application/octet-stream; q=0, */*"), OCTETS));
        assert!(!accepts(&HeaderMap::new(), OCTETS));
    }
}
