//! Handles the signals that the process receives. The section "Stop a node" of
//! `docs/operate/deploy.md` lists each signal and its effect.

use super::{output, service_manager};
use paxos_runtime::host;
use paxos_runtime::tls;
use std::process;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;
use tokio::time::Instant;

/// A signal that is repeated within this time is treated as one signal. The `timeout` command, for
/// example, signals twice: first the process, then its whole group.
const DUPLICATE_SIGNAL_WINDOW: Duration = Duration::from_millis(100);

/// Signals that log rotation tools send, and that by default would end the process. The node keeps
/// running. On SIGHUP it reloads its certificates, if it has any. In all other cases it only logs
/// the signal.
const NON_FATAL_SIGNALS: [(SignalKind, &str); 3] = [
    (SignalKind::hangup(), "SIGHUP"),
    (SignalKind::user_defined1(), "SIGUSR1"),
    (SignalKind::user_defined2(), "SIGUSR2"),
];

/// Handles the signals that this process receives. Handling begins when this value is created.
pub struct SignalHandler {
    serving: Arc<AtomicBool>,
    stop_requested: oneshot::Receiver<()>,
}

impl SignalHandler {
    /// Installs the signal handlers. Must be called within a tokio runtime that has at least one
    /// thread besides the calling one.
    pub fn listen() -> Result<SignalHandler, String> {
        let listen = |kind| signal(kind).map_err(|error| format!("cannot install signal handlers: {error}"));
        for (kind, name) in NON_FATAL_SIGNALS {
            let mut ignored = listen(kind)?;
            host::spawn(async move {
                while ignored.recv().await.is_some() {
                    if kind == SignalKind::hangup() && tls::read_again() {
                        continue;
                    }
                    tracing::info!("the signal {name} does nothing: to reload the configuration, restart the node");
                }
            });
        }
        let mut terminate = listen(SignalKind::terminate())?;
        let mut interrupt = listen(SignalKind::interrupt())?;
        let (stop_sender, stop_requested) = oneshot::channel();
        let serving = Arc::new(AtomicBool::new(false));
        let is_serving = serving.clone();
        host::spawn(async move {
            let mut stop_sender = Some(stop_sender);
            let mut first = None;
            loop {
                let name = tokio::select! {
                    _ = terminate.recv() => "SIGTERM",
                    _ = interrupt.recv() => "SIGINT",
                };
                let first = *first.get_or_insert_with(Instant::now);
                if !is_serving.load(Ordering::Relaxed) {
                    // The node is still starting, so exit at once. Waiting for a large store to
                    // open would take long, and exiting is safe because opening a store must
                    // tolerate a crash anyway.
                    tracing::info!("stopped by {name} before the node began to serve clients");
                    flush_and_exit(0);
                } else if let Some(stop_sender) = stop_sender.take() {
                    tracing::info!(signal = name, "stopping");
                    service_manager::notify(service_manager::STOPPING_NOTIFICATION);
                    let _ = stop_sender.send(());
                } else if first.elapsed() > DUPLICATE_SIGNAL_WINDOW {
                    output::log_exit_reason(&format!(
                        "ended at once, without a graceful shutdown, because a second {name} arrived; every \
                         acknowledged write is on disk"
                    ));
                    flush_and_exit(1);
                }
            }
        });
        Ok(SignalHandler { serving, stop_requested })
    }

    /// Creates a handler for a simulated process, for which `stop_requested` stands for SIGTERM.
    pub fn simulated(stop_requested: oneshot::Receiver<()>) -> SignalHandler {
        SignalHandler { serving: Arc::default(), stop_requested }
    }

    /// Makes the first SIGTERM or SIGINT resolve [`SignalHandler::wait_for_stop_signal`]. Until
    /// this is called, such a signal ends the process at once.
    pub fn enable_graceful_stop(&self) {
        self.serving.store(true, Ordering::Relaxed);
    }

    /// Waits until the process is asked to stop.
    pub async fn wait_for_stop_signal(&mut self) {
        // Receiving cannot fail, since the sending task never ends.
        let _ = (&mut self.stop_requested).await;
    }
}

fn flush_and_exit(status: i32) -> ! {
    output::finish();
    process::exit(status)
}
