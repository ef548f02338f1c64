//! Values that are loaded from files, and loaded again when the files change.
//!
//! The files are checked every second. The system's notifications would miss the symbolic links that
//! Kubernetes replaces to renew secrets.

use std::fmt::Display;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use tokio::sync::watch;

use super::Workers;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The modification time and length of each file. A change of a file changes at least one of them.
type Stamps = Vec<Option<(SystemTime, u64)>>;
type Load<T> = Box<dyn Fn() -> Result<T, String> + Send + Sync>;

pub struct FromFiles<T> {
    /// The description of the files in log messages.
    name: &'static str,
    files: Vec<PathBuf>,
    load: Load<T>,
    value: watch::Sender<Arc<T>>,
    /// Read before the value was loaded for the first time.
    stamps: Stamps,
    must_reload: AtomicBool,
    last_reload: Mutex<Result<(), String>>,
}

impl<T: Send + Sync + 'static> FromFiles<T> {
    pub fn load(name: &'static str, files: Vec<PathBuf>, load: Load<T>) -> Result<Arc<Self>, String> {
        let stamps = stamps(&files);
        let value = watch::Sender::new(Arc::new(load()?));
        let must_reload = AtomicBool::new(false);
        Ok(Arc::new(Self { name, files, load, value, stamps, must_reload, last_reload: Mutex::new(Ok(())) }))
    }

    pub fn now(&self) -> Arc<T> {
        self.value.borrow().clone()
    }

    pub fn changes(&self) -> watch::Receiver<Arc<T>> {
        self.value.subscribe()
    }

    /// Makes the next check load the files, even if they look unchanged.
    pub fn reload(&self) {
        self.must_reload.store(true, Ordering::Relaxed);
    }

    /// The error of the last reload, if the old value is still in use because of it.
    pub fn last_reload(&self) -> Result<(), String> {
        self.last_reload.lock().clone()
    }

    /// Checks the files forever. After each check, `after` receives the current value.
    pub async fn keep(self: Arc<Self>, workers: Workers, mut after: impl FnMut(&T)) {
        let (checked, mut seen) = (self.clone(), self.stamps.clone());
        // A worker does the checks, because the files may be on a disk that hangs.
        let checks = workers.steps("files", move || checked.check(&mut seen));
        while checks.next().await.is_ok() {
            after(&self.now());
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    fn check(&self, seen: &mut Stamps) {
        let stamps = stamps(&self.files);
        let is_due = self.must_reload.swap(false, Ordering::Relaxed) || stamps != *seen;
        // A `chmod` or a `chown` may repair the files without changing their stamps.
        if !is_due && self.last_reload.lock().is_ok() {
            return;
        }
        *seen = stamps;

        let reloaded = (self.load)().map(|value| drop(self.value.send_replace(Arc::new(value))));
        match &reloaded {
            Ok(()) => tracing::info!("{} were reloaded", self.name),
            Err(why) if is_due => {
                tracing::error!("{} could not be reloaded, so the old ones stay in use: {why}", self.name);
            }
            Err(_) => {}
        }
        *self.last_reload.lock() = reloaded;
    }
}

/// Reads the stamps of all files. Symbolic links are followed.
fn stamps(files: &[PathBuf]) -> Stamps {
    let stamp = |file: &PathBuf| {
        let metadata = fs::metadata(file).ok()?;
        Some((metadata.modified().ok()?, metadata.len()))
    };
    files.iter().map(stamp).collect()
}

/// Adds the file's name to an error.
pub(crate) fn cannot_use(file: &Path, error: impl Display) -> String {
    format!("cannot use {}: {error}", file.display())
}
