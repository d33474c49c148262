//! Distinguishes the metrics and log lines of embedded nodes that share a process.
//!
//! A group is the name of an embedded node's cluster, and appears as the `group` label of its
//! metrics. Like a `tracing` span, the group is a property of the current thread. A node is started
//! [`within`] its group, and its threads inherit the group. The standalone server has no group, so
//! its metrics have no `group` label.

use metrics::Label;
use std::cell::RefCell;
use std::io;
use std::sync::Arc;
use std::thread::{Builder, JoinHandle};

thread_local! {
    static METRICS_GROUP_LABEL: RefCell<Option<Arc<str>>> = const { RefCell::new(None) };
}

pub(crate) fn current_group_label() -> Option<Arc<str>> {
    METRICS_GROUP_LABEL.with_borrow(Clone::clone)
}

/// Runs `work` with `group` as this thread's group name. Metrics that `work` creates get the name
/// as their `group` label.
pub fn within<T>(group: Option<Arc<str>>, work: impl FnOnce() -> T) -> T {
    let before = METRICS_GROUP_LABEL.replace(group);
    let result = work();
    METRICS_GROUP_LABEL.set(before);
    result
}

/// Starts a thread that inherits the calling thread's `group` label for metrics, and its `tracing`
/// span.
pub(crate) fn spawn_thread_in_group<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<JoinHandle<T>> {
    let group = current_group_label();
    let span = tracing::Span::current();
    Builder::new().name(name.into()).spawn(move || span.in_scope(|| within(group, work)))
}

/// Returns the labels for a metric: this thread's `group` label, if it has one, followed by
/// `specific`.
pub(crate) fn labels_with_group(specific: &[(&'static str, &dyn ToString)]) -> Vec<Label> {
    let specific = specific.iter().map(|(name, value)| Label::new(*name, value.to_string()));
    current_group_label().map(|group| Label::new("group", group)).into_iter().chain(specific).collect()
}
