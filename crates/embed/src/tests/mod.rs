//! All tests share one state machine, because the node's code is compiled again for each machine
//! type.

mod cluster;
mod dependencies;
mod failures;
mod lifecycle;
mod machine;
mod shapes;
mod snapshots;
