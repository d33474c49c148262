#!/usr/bin/env python3
"""Tests that a program can keep the versions of native libraries that the releases have used.

Cargo allows a program only one version of a package that links a native library, such as jemalloc.
If our packages required a newer one, a program that also names the old one would not resolve.
"""

from __future__ import annotations

import json
import subprocess
import tempfile
import tomllib
from pathlib import Path
from typing import Any

from releases import RELEASES, ROOT, released_sources

PACKAGES = {"paxos": ".", "paxos-embed": "crates/embed", "paxos-client": "clients/rust", "paxos-spec": "spec"}


def native_packages() -> set[str]:
    """The names of our dependencies that link a native library."""
    command = ["cargo", "metadata", "--locked", "--format-version", "1", "--filter-platform", "host-tuple"]
    metadata: dict[str, Any] = json.loads(subprocess.check_output(command, cwd=ROOT))
    return {package["name"] for package in metadata["packages"] if package["links"] and package["source"]}


def released_versions(commit: str, names: set[str]) -> dict[str, str]:
    """The versions of `names` in the lock file of a release, without build metadata."""
    lock = tomllib.loads((released_sources(commit) / "Cargo.lock").read_text())
    return {it["name"]: it["version"].partition("+")[0] for it in lock["package"] if it["name"] in names}


def resolve_program(versions: dict[str, str]) -> None:
    """Resolves a program that depends on our packages and on `versions`."""
    manifest = ["[package]", 'name = "program"', 'edition = "2024"', "[workspace]", "[dependencies]"]
    manifest += [f"{name} = {{ path = {json.dumps(str(ROOT / path))} }}" for name, path in PACKAGES.items()]
    manifest += [f'{name} = "{version}"' for name, version in versions.items()]
    with tempfile.TemporaryDirectory() as directory:
        package = Path(directory)
        (package / "Cargo.toml").write_text("\n".join(manifest))
        (package / "src").mkdir()
        (package / "src/lib.rs").touch()
        subprocess.run(["cargo", "generate-lockfile", "--quiet"], cwd=package, check=True)


def main() -> None:
    names = native_packages()
    for commit in RELEASES:
        versions = released_versions(commit, names)
        assert versions, f"{commit} links none of {names}"
        resolve_program(versions)
        print(f"ok: {commit}: {versions}")


if __name__ == "__main__":
    main()
