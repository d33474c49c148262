//! How a scope is checked. Only an exhaustive search proves something about every state.

/// How a scope is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    /// An exhaustive search, in which a step is one message, timer or call.
    SingleSteps,
    /// An exhaustive search, in which a step is a whole exchange of messages, in order.
    CoarseSteps,
    /// Every single step from every state that the proved invariant allows, reachable or not.
    Induction,
    /// Random runs with fixed seeds.
    Seeded,
}

impl Method {
    /// Whether this method visits every reachable state.
    pub fn is_exhaustive(self) -> bool {
        matches!(self, Method::SingleSteps | Method::CoarseSteps)
    }
}
