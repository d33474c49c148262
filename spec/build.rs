//! Embeds the sources of the model and its check, and the compiler's version: see `record::built`.
//! Digests are computed at run time, so that this script needs no other people's crates.

use std::{env, fs, io, path::Path, process::Command};

fn main() -> io::Result<()> {
    // Cargo also runs this script after that of a dependency, and for another compiler.
    println!("cargo::rerun-if-changed=src/rules");
    let [rustc, out] = ["RUSTC", "OUT_DIR"].map(|name| env::var_os(name).expect("cargo sets it"));
    let version = Command::new(rustc).arg("-Vv").output()?.stdout;
    let version = String::from_utf8_lossy(&version).lines().collect::<Vec<_>>().join("; ");
    println!("cargo::rustc-env=PAXOS_COMPILER={version}");

    let entry = |(path, content): (&String, &Vec<u8>)| format!("({path:?}, b\"{}\"),\n", content.escape_ascii());
    let mut sources = source_snapshot::dependency_sources()?;
    source_snapshot::read(Path::new("src/rules"), "spec/src/rules/", &mut sources)?;
    let entries: String = sources.iter().map(entry).collect();
    fs::write(Path::new(&out).join("sources.rs"), format!("&[{entries}]"))
}
