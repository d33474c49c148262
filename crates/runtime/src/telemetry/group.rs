//! Distinguishes the metrics and log lines of embedded nodes that share a process.
//!
//! Like a `tracing` span, the group is a property of the current thread. A node is started
//! [`within`] its group, and its threads inherit the group. The standalone server has no group, so
//! its metrics have no `group` label.

use metrics::Label;
use std::cell::RefCell;
use std::io;
use std::sync::Arc;
use std::thread::{Builder, JoinHandle};

thread_local! {
    static GROUP: RefCell<Option<Arc<str>>> = const { RefCell::new(None) };
}

pub(crate) fn current() -> Option<Arc<str>> {
    GROUP.with_borrow(Clone::clone)
}

/// Runs `work` with `group` as the current group, so that its metrics get that label.
pub fn within<T>(group: Option<Arc<str>>, work: impl FnOnce() -> T) -> T {
    let before = GROUP.replace(group);
    let result = work();
    GROUP.set(before);
    result
}

/// Starts a thread in the current group and span.
pub(crate) fn spawn<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<JoinHandle<T>> {
    let group = current();
    let span = tracing::Span::current();
    Builder::new().name(name.into()).spawn(move || span.in_scope(|| within(group, work)))
}

/// Returns the labels of a metric: the current group, if any, followed by `own`.
pub(crate) fn labels(own: &[(&'static str, &dyn ToString)]) -> Vec<Label> {
    let own = own.iter().map(|(name, value)| Label::new(*name, value.to_string()));
    current().map(|group| Label::new("group", group)).into_iter().chain(own).collect()
}
