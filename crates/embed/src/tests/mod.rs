//! All tests share one machine, since a node is compiled once for each.

mod cluster;
mod dependencies;
mod failures;
mod life;
mod machine;
mod shapes;
mod snapshots;
