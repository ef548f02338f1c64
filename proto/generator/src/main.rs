//! Generates the Rust code of the protobuf messages. The code is committed, so that a build needs no
//! protobuf compiler:
//!
//! ```text
//! just proto           writes the directories `generated`
//! ... -- --check       only compares, and fails if they differ
//! ```

use std::error::Error;
use std::path::{Path, PathBuf};
use std::{env, fs};

use prost::Message;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// Messages that are generated together.
struct Source {
    /// The directory of the files. Their code goes to `generated` below it.
    dir: &'static str,
    files: &'static [&'static str],
    /// The file for the descriptors, if the program needs them.
    descriptors: Option<&'static str>,
}

const SOURCES: [Source; 2] = [
    Source { dir: "proto", files: &["log.proto", "peer.proto", "data.proto"], descriptors: None },
    // The descriptors are for gRPC reflection, and for the names in the JSON gateway.
    Source {
        dir: "crates/etcd-api/proto",
        files: &["kv.proto", "rpc.proto", "lock.proto", "election.proto", "health.proto"],
        descriptors: Some("etcd.descriptors"),
    },
];

impl Source {
    fn dir(&self) -> PathBuf {
        PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../..").join(self.dir)
    }

    fn generate(&self, into: &Path) -> Result<()> {
        let descriptors = protox::compile(self.files, [self.dir()])?;
        if let Some(name) = self.descriptors {
            fs::write(into.join(name), descriptors.encode_to_vec())?;
        }
        // Few commands have a key, and each write holds its command while it waits.
        let config = tonic_prost_build::configure().boxed(".bellwether.log.v1.Command.idempotency");
        config.bytes(".").out_dir(into).compile_fds(descriptors)?;
        for (name, text) in files(into)?.into_iter().filter(|(name, _)| name.ends_with(".rs")) {
            fs::write(into.join(name), without_async_trait(&String::from_utf8(text)?))?;
        }
        Ok(())
    }
}

/// Declares the methods of services as Rust does today, instead of with `#[async_trait]`. That attribute adds
/// a bound on lifetimes to each method, and under such a bound rustc forgets what it has proved: it would
/// look through all types of a node again for each method, which takes half a minute.
fn without_async_trait(code: &str) -> String {
    let mut parts = code.split("    #[async_trait]\n");
    let mut changed = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (service, rest) = part.split_at(part.find("\n    }\n").unwrap_or(part.len()));
        let mut methods = service.split("async fn ");
        changed += methods.next().unwrap_or_default();
        for method in methods {
            let (head, rest) = method.split_once(") -> ").unwrap_or((method, ""));
            let (output, rest) = rest.split_once(';').unwrap_or((rest, ""));
            changed += &format!("fn {head}) -> impl Future<Output = {output}> + Send;{rest}");
        }
        changed += rest;
    }
    changed
}

/// The files of a directory, by name.
fn files(dir: &Path) -> Result<Vec<(String, Vec<u8>)>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        files.push((entry.file_name().to_string_lossy().into_owned(), fs::read(entry.path())?));
    }
    files.sort();
    Ok(files)
}

fn main() -> Result<()> {
    let only_checks = env::args().any(|argument| argument == "--check");
    for source in &SOURCES {
        let made = tempfile::tempdir()?;
        source.generate(made.path())?;
        let made = files(made.path())?;
        let committed = source.dir().join("generated");
        if !only_checks {
            fs::remove_dir_all(&committed)?;
            fs::create_dir_all(&committed)?;
            for (name, text) in &made {
                fs::write(committed.join(name), text)?;
            }
        } else if made != files(&committed)? {
            let dir = source.dir;
            return Err(format!("{dir}/generated is not what the .proto files give: run `just proto`").into());
        }
    }
    Ok(())
}
