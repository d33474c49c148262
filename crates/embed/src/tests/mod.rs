//! All tests share one state machine, because the node's code is compiled again for each machine
//! type.

mod cluster;
mod damage;
mod dependencies;
mod failures;
mod floats;
mod hosting;
mod lifecycle;
mod machine;
mod released;
mod roles;
mod shapes;
mod snapshots;
mod whole_state;
mod wrong_disks;
