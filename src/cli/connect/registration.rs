//! Keys that exist as long as this process wants them, for `register` and `run`.

use std::convert::Infallible;
use std::time::Duration;

use bellwether_client::{Client, Registration, Value};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;

use crate::cli::connect::follow::{Outage, pause_after};
use crate::cli::ui::output;

/// Prints a note whenever the key is lost or is back.
pub(crate) async fn report(registration: &mut Registration, key: &str) -> Infallible {
    loop {
        match registration.changed().await {
            Some(error) => output::note(format_args!("{key:?} is not registered: {error}")),
            None => output::note(format_args!("{key:?} is registered again")),
        }
    }
}

/// A registration that never makes its owner wait or fail: a task writes the key as soon as the cluster allows it.
pub(crate) struct BackgroundKey {
    value: watch::Sender<Value>,
    is_written: watch::Receiver<bool>,
    /// The task deletes the key when this is dropped.
    end: oneshot::Sender<Infallible>,
    task: JoinHandle<()>,
}

impl BackgroundKey {
    pub(crate) fn keep(client: Client, key: String, value: Value, ttl: Duration) -> Self {
        let (value, values) = watch::channel(value);
        let (written, is_written) = watch::channel(false);
        let (end, ended) = oneshot::channel();
        let mut writer = Writer { client, key, ttl, values, written, registration: None };
        let task = tokio::spawn(async move {
            tokio::select! {
                _ = ended => {}
                never = writer.follow_values() => match never {},
            }
            match writer.registration {
                Some(registration) => registration.end().await,
                // The lease may have been granted.
                None => writer.client.settle().await,
            }
        });
        Self { value, is_written, end, task }
    }

    /// Values that follow each other quickly cost one write.
    pub(crate) fn set(&self, value: Value) {
        self.value.send_if_modified(|known| std::mem::replace(known, value.clone()) != value);
    }

    /// Waits for the first write of the key.
    pub(crate) fn written(&self) -> impl Future<Output = ()> + use<> {
        let mut is_written = self.is_written.clone();
        async move { drop(is_written.wait_for(|is_written| *is_written).await) }
    }

    /// Deletes the key. If the caller gives up waiting, that goes on in the background.
    pub(crate) async fn end(self) {
        drop(self.end);
        // The task fails only if the runtime shuts down.
        let _ = self.task.await;
    }
}

struct Writer {
    client: Client,
    key: String,
    ttl: Duration,
    values: watch::Receiver<Value>,
    written: watch::Sender<bool>,
    registration: Option<Registration>,
}

impl Writer {
    async fn follow_values(&mut self) -> Infallible {
        let mut outage = Outage::default();
        loop {
            let value = self.values.borrow_and_update().clone();
            let result = match &self.registration {
                Some(registration) => registration.update(value).await,
                None => self.client.register(&self.key, value, self.ttl).await.map(|registration| {
                    self.registration = Some(registration);
                }),
            };
            if let Err(error) = result {
                outage.note_with(&error, &format!("{:?} is written as soon as that is possible", self.key));
                pause_after(&self.client, &error).await;
                continue;
            }

            self.written.send_replace(true);
            let registration = self.registration.as_mut().expect("the key was written");
            tokio::select! {
                Ok(()) = self.values.changed() => {}
                never = report(registration, &self.key) => match never {},
            }
        }
    }
}
