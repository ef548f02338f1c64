//! The addresses of nodes, as users write them.

use url::Url;

use crate::Error;

/// The port of a node whose address and settings name none.
const DEFAULT_PORT: u16 = 4000;
const FORMAT_HINT: &str = "write it as host:port or https://host:port";

/// Parses the addresses of several nodes. Each string may also be a list, separated by commas or spaces. See
/// [`parse_endpoint`].
pub fn parse_endpoints<I, S>(texts: I, is_secure: bool) -> Result<Vec<String>, Error>
where
    I: IntoIterator<Item = S>,
    S: AsRef<str>,
{
    let mut endpoints = Vec::new();
    for text in texts {
        let parts = text.as_ref().split(|c: char| c == ',' || c.is_whitespace());
        for part in parts.filter(|part| !part.is_empty()) {
            endpoints.push(parse_endpoint(part, is_secure)?);
        }
    }
    if endpoints.is_empty() {
        let why = "name at least one node, such as localhost:4001".to_owned();
        return Err(Error::BadEndpoint { text: String::new(), why });
    }
    Ok(endpoints)
}

/// Parses an address such as `node-1`, `node-1:4000`, `[::1]:4000` or `https://node-1:4000/`. Returns a URL
/// with scheme, host and port.
///
/// An address without a scheme means `https` if `is_secure` is true, and otherwise `http`. If it has no port
/// either, it means port 4000. A URL without a port means the port of its scheme, as everywhere.
pub fn parse_endpoint(text: &str, is_secure: bool) -> Result<String, Error> {
    let bad = |why: &str| Error::BadEndpoint { text: text.to_owned(), why: why.to_owned() };
    let text = text.trim();
    let url = if text.contains("://") { Url::parse(text) } else { Url::parse(&as_url(text, is_secure)) };
    let url = url.map_err(|_| bad(FORMAT_HINT))?;
    let scheme = url.scheme();
    if !matches!(scheme, "http" | "https") {
        return Err(bad(FORMAT_HINT));
    }
    let host = url.host_str().ok_or_else(|| bad("it names no host"))?;
    if url.path() != "/" || url.query().is_some() || url.fragment().is_some() {
        return Err(bad("remove everything after host and port"));
    }
    if !url.username().is_empty() || url.password().is_some() {
        return Err(bad("a user name in the URL is not supported"));
    }
    Ok(format!("{scheme}://{host}:{}", url.port_or_known_default().unwrap_or(DEFAULT_PORT)))
}

/// Adds the scheme to an address, and also the port if it is missing.
fn as_url(address: &str, is_secure: bool) -> String {
    let scheme = if is_secure { "https" } else { "http" };
    let address = address.strip_suffix('/').unwrap_or(address);
    // The colons of an IPv6 address are in brackets.
    let after_host = address.rsplit(']').next().unwrap_or_default();
    match after_host.contains(':') {
        true => format!("{scheme}://{address}"),
        false => format!("{scheme}://{address}:{DEFAULT_PORT}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_are_checked_and_normalised() {
        for (text, url) in [
            (" http://Node-1:4000/ ", "http://node-1:4000"),
            ("http://[::1]:4000", "http://[::1]:4000"),
            ("http://host", "http://host:80"),
            ("https://host", "https://host:443"),
            ("localhost:4001", "http://localhost:4001"),
            ("Node-1:80/", "http://node-1:80"),
            ("node-1", "http://node-1:4000"),
            ("10.0.0.1/", "http://10.0.0.1:4000"),
            ("[::1]", "http://[::1]:4000"),
            ("[::1]:4001", "http://[::1]:4001"),
        ] {
            assert_eq!(parse_endpoint(text, false).expect(text), url);
        }
        assert_eq!(parse_endpoint("node-1:443", true).expect("an address"), "https://node-1:443");
        assert_eq!(parse_endpoint("http://node-1:4000", true).expect("a URL"), "http://node-1:4000");
        for bad in [
            "",
            "::1",
            "a:b",
            "a:99999",
            "ftp://a:1",
            "http://a:1/status",
            "a:1/status",
            "a/status",
            "u@a:1",
            "http://u@a:1",
            "http://a:1?x",
        ] {
            assert!(matches!(parse_endpoint(bad, false), Err(Error::BadEndpoint { .. })), "{bad}");
        }
    }

    #[test]
    fn a_list_may_have_commas_and_spaces() {
        let urls = ["http://a:1", "http://b:4000", "https://c:2"];
        assert_eq!(parse_endpoints(["a:1, b,https://c:2/ ,"], false).expect("a list"), urls);
        assert_eq!(parse_endpoints(["a:1 b", "https://c:2"], false).expect("two lists"), urls);
        assert!(parse_endpoints([" , "], false).is_err());
    }
}
