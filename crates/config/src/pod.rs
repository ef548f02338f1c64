//! The names and URLs of a StatefulSet's pods, which all follow from those of one pod.
//!
//! For example, the pod `kv-1` at `http://kv-1.kv-members:4000` belongs to the set `kv`, whose first pod is `kv-0` at
//! `http://kv-0.kv-members:4000`.

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pod {
    pub set: String,
    pub ordinal: u32,
    /// The parts of a URL before and after the pod's name.
    scheme: String,
    domain: String,
}

impl Pod {
    pub fn of(name: &str, advertise_url: Option<&str>) -> Result<Self, String> {
        let numbered = name.rsplit_once('-').and_then(|(set, number)| Some((set, number.parse().ok()?)));
        let (set, ordinal) =
            numbered.ok_or_else(|| format!("set NODE_ID to the pod's name, such as kv-0, not {name}"))?;

        let parts = advertise_url.and_then(|url| url.split_once(&format!("://{name}.")));
        let (scheme, domain) = parts.ok_or_else(|| {
            format!("set ADVERTISE_URL to the pod's name in its headless service, such as http://{name}.members:4000")
        })?;
        Ok(Self { set: set.to_owned(), ordinal, scheme: scheme.to_owned(), domain: domain.to_owned() })
    }

    /// The URLs of the other pods in a set of this size.
    pub fn peers(&self, size: u32) -> Vec<String> {
        let Self { set, scheme, domain, .. } = self;
        (0..size)
            .filter(|other| *other != self.ordinal)
            .map(|other| format!("{scheme}://{set}-{other}.{domain}"))
            .collect()
    }

    /// Whether the member is a pod of this set whose ordinal is too high for a set of this size. A size of 0 only
    /// stops the cluster, which keeps its members for the next scale-up.
    pub fn is_surplus(&self, member: &str, size: u32) -> bool {
        size > 0 && self.ordinal_of(member).is_some_and(|ordinal| ordinal >= size)
    }

    /// `None` if the member is not a pod of this set.
    pub fn ordinal_of(&self, member: &str) -> Option<u32> {
        member.strip_prefix(&self.set)?.strip_prefix('-')?.parse().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_other_pods_follow_from_this_one() {
        let pod = Pod::of("my-kv-1", Some("https://my-kv-1.members.shop.svc:4000")).expect("a pod");
        assert_eq!(pod.peers(3), [0, 2].map(|other| format!("https://my-kv-{other}.members.shop.svc:4000")));
        let names = ["my-kv-2", "my-kv-3", "my-kv-10", "my-kv-old-7", "node-9"];
        assert_eq!(names.map(|name| pod.is_surplus(name, 3)), [false, true, true, false, false]);
        assert!(!pod.is_surplus("my-kv-2", 0));

        assert!(Pod::of("kv", Some("http://kv.members:4000")).is_err_and(|why| why.contains("NODE_ID")));
        assert!(
            Pod::of("kv-0", Some("http://10.0.0.1:4000")).is_err_and(|why| why.contains("ADVERTISE_URL"))
        );
    }
}
