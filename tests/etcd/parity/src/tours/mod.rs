//! Tours with etcdctl: the same lines run on both clusters, and every output is compared.
//!
//! A tour is a file in `tours/` ([`script`]). Before a tour, both clusters are emptied and brought to the
//! same revision. Then one [`actor`] for each side runs the lines, and [`plain`] removes everything in which
//! any two clusters differ. Known differences are rewritten according to [`crate::known`].

mod actor;
mod plain;
mod script;

use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context, Result};
use bellwether_testkit::Cluster;

use self::actor::Actor;
use self::script::{ShellLine, steps};
use crate::cluster::{Programs, System};
use crate::diff::side::Side;
use crate::known;

/// The tours, each with its name.
const TOURS: [(&str, &str); 11] = [
    ("put, get and del", include_str!("../../tours/kv.tour")),
    ("transactions", include_str!("../../tours/txn.tour")),
    ("watches and compaction", include_str!("../../tours/watch.tour")),
    ("leases", include_str!("../../tours/lease.tour")),
    ("locks", include_str!("../../tours/lock.tour")),
    ("elections", include_str!("../../tours/elect.tour")),
    ("endpoints and members", include_str!("../../tours/endpoint.tour")),
    ("changes of members, a backup", include_str!("../../tours/members.tour")),
    ("users and roles", include_str!("../../tours/auth.tour")),
    ("the JSON gateway", include_str!("../../tours/gateway.tour")),
    ("a check of speed", include_str!("../../tours/perf.tour")),
];
/// Tours with TLS on new clusters. The flag says whether clients must show a certificate.
const SECURED: [(&str, bool, &str); 2] = [
    ("TLS", false, include_str!("../../tours/tls.tour")),
    ("client certificates", true, include_str!("../../tours/certificates.tour")),
];
/// This tour takes minutes and says little, so it runs only on request.
const LONG: &str = "a check of speed";

#[derive(Debug, clap::Args)]
pub struct Tours {
    /// Directories with an etcdctl, one for each version
    #[arg(long, value_delimiter = ',', value_name = "DIRS", required = true)]
    etcdctl: Vec<PathBuf>,

    /// Run only the tours with this text in their names
    #[arg(long, default_value = "")]
    only: String,

    /// Compare etcd with etcd, which should not differ
    #[arg(long)]
    etcd_on_both_sides: bool,

    /// Also print etcd's output
    #[arg(long)]
    show: bool,

    /// Also run the slow tours
    #[arg(long)]
    long: bool,
}

/// The two clusters of a tour.
struct Stage {
    sides: [Side; 2],
    urls: [Vec<String>; 2],
}

impl Tours {
    /// Returns whether all outputs were equal.
    pub async fn run(&self, programs: &Programs) -> Result<bool> {
        let reference = programs.start_etcd(3, "etcd").await?;
        let tested = match self.etcd_on_both_sides {
            true => programs.start_etcd(3, "tested-etcd").await?,
            false => programs.start_bellwether().await?,
        };
        let urls = [tested.urls(), reference.urls()];
        let sides = [Side::connect(&urls[0]).await?, Side::connect(&urls[1]).await?];
        let mut stage = Stage { sides, urls };
        let mut passed = true;
        for bin in &self.etcdctl {
            let bin = std::path::absolute(bin)?;
            for (name, text) in TOURS.iter().filter(|(name, _)| self.wants(name)) {
                passed &= report(name, &bin, stage.go(&bin, text, self.show)).await?;
            }
            for (name, asks_clients, text) in SECURED.iter().filter(|(name, ..)| self.wants(name)) {
                let tour = self.go_secured(programs, &bin, *asks_clients, text);
                passed &= report(name, &bin, tour).await?;
            }
        }
        Ok(passed)
    }

    async fn go_secured(
        &self,
        programs: &Programs,
        bin: &Path,
        asks_clients: bool,
        text: &str,
    ) -> Result<Vec<String>> {
        let certificates = programs.certificates(asks_clients)?;
        let ours = programs.start_secured(System::Bellwether, &certificates).await?;
        let theirs = programs.start_secured(System::Etcd, &certificates).await?;
        let actor = |cluster: &Cluster| Actor::new(bin.to_owned(), &cluster.urls(), 1, certificates.dir());
        play([actor(&ours)?, actor(&theirs)?], text, self.show).await
    }

    fn wants(&self, name: &str) -> bool {
        name.contains(&self.only) && (self.long || name != LONG)
    }
}

impl Stage {
    /// Runs a tour. Returns the lines with different outputs.
    async fn go(&mut self, bin: &Path, text: &str, show: bool) -> Result<Vec<String>> {
        let base = self.level().await?;
        let actor = |urls| Actor::new(bin.to_owned(), urls, base, Path::new(""));
        play([actor(&self.urls[0])?, actor(&self.urls[1])?], text, show).await
    }

    /// Empties both clusters, and brings them to the same revision, which it returns.
    async fn level(&mut self) -> Result<i64> {
        let [one, other] = &mut self.sides;
        one.begin().await?;
        other.begin().await?;
        let goal = one.symbols.base.max(other.symbols.base) + 2;
        for side in [one, other] {
            // Emptying the store adds one more revision.
            side.advance(goal - side.symbols.base - 1).await?;
            side.begin().await?;
            anyhow::ensure!(side.symbols.base == goal, "revision {} instead of {goal}", side.symbols.base);
        }
        Ok(goal)
    }
}

/// etcd's answer to a token that it does not know.
const UNKNOWN_TOKEN: &str = "invalid auth token";

/// Runs the steps on both sides. Returns the lines with different outputs.
async fn play([mut tested, mut reference]: [Actor; 2], text: &str, show: bool) -> Result<Vec<String>> {
    let mut failures = Vec::new();
    for step in steps(text)? {
        let (left, right) = tokio::join!(tested.run(&step), reference.run(&step));
        let (left, mut right) = (left?, right?);
        // A member of etcd may learn of a login later than the client. Then it has refused the request.
        if right.contains(UNKNOWN_TOKEN) && !left.contains(UNKNOWN_TOKEN) {
            right = reference.run(&step).await?;
        }
        let [left, right] = [left, right].map(|output| known::rewrite(&step.line, &output));
        if show {
            println!("  $ {}\n{right}", step.line);
        }
        if left != right {
            failures.push(difference(&step, &left, &right));
        }
    }
    Ok(failures)
}

/// Prints the result of a tour. Returns whether there was no difference.
async fn report(name: &str, bin: &Path, tour: impl Future<Output = Result<Vec<String>>>) -> Result<bool> {
    let began = Instant::now();
    let failures = tour.await.with_context(|| name.to_owned())?;
    let result = if failures.is_empty() { "ok     " } else { "FAILED " };
    let version = bin.file_name().unwrap_or_default().display();
    println!("{result} {name}, with {version} ({:.0} s)", began.elapsed().as_secs_f64());
    failures.iter().for_each(|failure| println!("{failure}"));
    Ok(failures.is_empty())
}

fn difference(step: &ShellLine, tested: &str, reference: &str) -> String {
    let indented = |text: &str| text.lines().map(|line| format!("        {line}\n")).collect::<String>();
    format!("  $ {}\n    Bellwether:\n{}    etcd:\n{}", step.line, indented(tested), indented(reference))
}
