//! Exports the directories of this package and of `actor-step`. See `build.rs` of `paxos-model`.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    for (name, variable) in [("root", "CARGO_MANIFEST_DIR"), ("step", "DEP_ACTOR_STEP_ROOT")] {
        println!("cargo::metadata={name}={}", std::env::var(variable).expect("cargo tells it"));
    }
}
