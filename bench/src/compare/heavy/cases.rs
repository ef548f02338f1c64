//! The rows of the page: the request, the number of keys, and the number of concurrent clients.

use crate::number::count;

/// The request that a client sends for all keys that were written before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Request {
    Range,
    Count,
    /// Lists the first [`LIST_LIMIT`] keys. Both systems also count the others.
    List,
    Delete,
    /// Revokes the lease that all keys have.
    Revoke,
    /// Writes [`LARGE_VALUES`] large values one after another, instead of reading.
    LargeValues,
    /// Starts a watch from the first revision.
    CatchUp,
    /// Lists [`HTTP_LIMIT`] keys over our HTTP API.
    HttpList,
    /// Reads all keys through etcd's JSON gateway.
    JsonRange,
}

pub const LIST_LIMIT: i64 = 10;
pub const LARGE_VALUES: usize = 12;
const LARGE_VALUE_BYTES: usize = 1 << 20;
const VALUE_BYTES: usize = 256;
/// The largest page of our HTTP API.
pub const HTTP_LIMIT: u64 = 10_000;
/// The factor by which a quick run is smaller.
const QUICK: u64 = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Case {
    pub request: Request,
    /// Clients that send the request at the same time.
    pub clients: usize,
    /// The number of keys that are written before.
    pub keys: u64,
    pub value_bytes: usize,
}

const fn case(clients: usize, request: Request, keys: u64) -> Case {
    Case { request, clients, keys, value_bytes: VALUE_BYTES }
}

const CASES: [Case; 11] = [
    case(1, Request::Range, 300_000),
    case(20, Request::Range, 300_000),
    case(20, Request::Count, 1_000_000),
    case(50, Request::List, 1_000_000),
    case(1, Request::Delete, 300_000),
    case(1, Request::Revoke, 200_000),
    Case { value_bytes: LARGE_VALUE_BYTES, ..case(32, Request::LargeValues, 0) },
    case(3, Request::CatchUp, 1_000_000),
    case(1, Request::HttpList, 300_000),
    case(30, Request::HttpList, 1_000_000),
    case(20, Request::JsonRange, 100_000),
];

impl Case {
    pub fn all(quick: bool) -> impl Iterator<Item = Self> {
        CASES.into_iter().map(move |case| if quick { case.smaller() } else { case })
    }

    fn smaller(self) -> Self {
        let large = self.request == Request::LargeValues;
        let value_bytes = if large { self.value_bytes / QUICK as usize } else { self.value_bytes };
        Self { keys: self.keys / QUICK, value_bytes, ..self }
    }

    /// Whether etcd also supports this request.
    pub fn is_supported_by_etcd(&self) -> bool {
        self.request != Request::HttpList
    }

    pub fn title(&self) -> String {
        let keys = count(self.keys);
        let one = match self.request {
            Request::Range => format!("Range of {keys} keys"),
            Request::JsonRange => format!("Range of {keys} keys as JSON"),
            Request::Count => format!("Count of {keys} keys"),
            Request::List => format!("List with limit {LIST_LIMIT} of {keys} keys"),
            Request::Delete => format!("DeleteRange of {keys} keys"),
            Request::Revoke => format!("Revoke of a lease with {keys} keys"),
            Request::LargeValues => {
                format!("Writes of {LARGE_VALUES} values of {} KiB", count(self.value_bytes as u64 / 1024))
            }
            Request::CatchUp => format!("Watch that catches up with {keys} events"),
            Request::HttpList => format!("`GET /v1/keys?prefix=..&limit={HTTP_LIMIT}` of {keys} keys"),
        };
        if self.clients == 1 { one } else { format!("{one}, {} clients at once", self.clients) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quick_run_is_a_hundred_times_smaller() {
        let titles = |quick| Case::all(quick).map(|case| case.title()).collect::<Vec<_>>();
        let (full, quick) = (titles(false), titles(true));
        assert_eq!((full[0].as_str(), quick[0].as_str()), ("Range of 300,000 keys", "Range of 3,000 keys"));
        assert_eq!(full[6], "Writes of 12 values of 1,024 KiB, 32 clients at once");
        assert_eq!(quick[6], "Writes of 12 values of 10 KiB, 32 clients at once");
    }
}
