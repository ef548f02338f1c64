//! The signals of the process: SIGTERM and SIGINT stop it, and SIGHUP reloads its credentials.

use std::io::{self, IsTerminal};

use tokio::signal::unix::{SignalKind, signal};

use bellwether_base::env::Security;

/// Listens from now on. The future handles SIGHUP while it is polled, and ends when the node must stop.
pub(crate) fn until_stopped(security: Security) -> io::Result<impl Future<Output = ()>> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut hangup = signal(SignalKind::hangup())?;
    let had_terminal = has_terminal();
    Ok(async move {
        loop {
            tokio::select! {
                _ = terminate.recv() => return,
                _ = interrupt.recv() => return,
                _ = hangup.recv() => {}
            }
            // A closed window sends SIGHUP, too, and must not leave a node behind that nobody sees.
            if had_terminal && !has_terminal() {
                return;
            }
            reload(&security);
        }
    })
}

/// `nohup` redirects both, and a terminal that has hung up no longer counts as one.
fn has_terminal() -> bool {
    io::stdout().is_terminal() || io::stderr().is_terminal()
}

fn reload(security: &Security) {
    tracing::info!("SIGHUP: reloading any certificates and token keys. Other settings need a restart");
    if let Some(tls) = &security.tls {
        tls.reload();
    }
    if let Some(tokens) = &security.tokens {
        tokens.keys().reload();
    }
}
