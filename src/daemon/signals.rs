//! Handles the signals that the process receives. The section "Stop a node" of
//! `docs/operate/deploy.md` lists each signal and its effect.

use super::{output, service_manager};
use crate::tls;
use std::process;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;
use tokio::time::Instant;

/// A signal that is repeated within this time is treated as one signal. The `timeout` command, for
/// example, signals twice: first the process, then its whole group.
const SAME_SIGNAL: Duration = Duration::from_millis(100);

/// Signals that log rotation tools send, and that by default would end the process. The node keeps
/// running. On SIGHUP it reloads its certificates, if it has any. In all other cases it only logs
/// the signal.
const IGNORED: [(SignalKind, &str); 3] = [
    (SignalKind::hangup(), "SIGHUP"),
    (SignalKind::user_defined1(), "SIGUSR1"),
    (SignalKind::user_defined2(), "SIGUSR2"),
];

/// Takes the signals of this process from its creation on.
pub struct Signals {
    serving: Arc<AtomicBool>,
    asked: oneshot::Receiver<()>,
}

impl Signals {
    /// Must be called within a tokio runtime, which has a thread beside the calling one.
    pub fn listen() -> Result<Signals, String> {
        let listen = |kind| signal(kind).map_err(|error| format!("cannot take signals: {error}"));
        for (kind, name) in IGNORED {
            let mut ignored = listen(kind)?;
            tokio::spawn(async move {
                while ignored.recv().await.is_some() {
                    if kind == SignalKind::hangup() && tls::read_again() {
                        continue;
                    }
                    tracing::info!("{name} does nothing: restart the node to have it read its configuration again");
                }
            });
        }
        let mut terminate = listen(SignalKind::terminate())?;
        let mut interrupt = listen(SignalKind::interrupt())?;
        let (ask, asked) = oneshot::channel();
        let serving = Arc::new(AtomicBool::new(false));
        let serves = serving.clone();
        tokio::spawn(async move {
            let mut ask = Some(ask);
            let mut first = None;
            loop {
                let name = tokio::select! {
                    _ = terminate.recv() => "SIGTERM",
                    _ = interrupt.recv() => "SIGINT",
                };
                let first = *first.get_or_insert_with(Instant::now);
                if !serves.load(Ordering::Relaxed) {
                    // To open a large store takes long, and a crash may interrupt it anyway.
                    tracing::info!("stopped by {name} before the node served anybody");
                    end(0);
                } else if let Some(ask) = ask.take() {
                    tracing::info!(signal = name, "stopping");
                    service_manager::tell(service_manager::STOPPING);
                    let _ = ask.send(());
                } else if first.elapsed() > SAME_SIGNAL {
                    output::say_last(&format!(
                        "ended at once by a second {name}; every answered write is on the disks"
                    ));
                    end(1);
                }
            }
        });
        Ok(Signals { serving, asked })
    }

    /// From now on a first signal makes [`Signals::asked`] return. Before, it ends the process.
    pub fn serve(&self) {
        self.serving.store(true, Ordering::Relaxed);
    }

    /// Waits until the process is asked to stop.
    pub async fn asked(&mut self) {
        // The task that sends this never ends.
        let _ = (&mut self.asked).await;
    }
}

fn end(status: i32) -> ! {
    output::finish();
    process::exit(status)
}
