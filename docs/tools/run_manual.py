#!/usr/bin/env python3
"""Runs the commands of the operator's pages on real nodes, and compares the output that they show.

Each scenario of a page gets its own namespaces for the network, mounts and processes, which needs root.
docs/internals/manual.md describes the notation and the hosts.
"""

from __future__ import annotations

import argparse
import contextlib
import importlib
import os
import re
import shlex
import subprocess
import sys
import time
from pathlib import Path

from pages import ROOT, Wrong
from run_commands import Terminal
from transcript import BANNER, IDENTIFIER, Step, scenarios, steps, with_outputs

HOSTS = Path(__file__).resolve().parent / "hosts"
UNSHARE = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]


class Workstation(Terminal):
    curl_options = "silent\nshow-error\n"
    timeout_seconds = 180


def replaced(text: str, identifiers: dict[str, str]) -> str:
    return IDENTIFIER.sub(lambda found: identifiers.get(found[0], found[0]), text)


def follow(page: Path, terminal: Terminal, wait_seconds: float, update: bool = False, scenario: int = 0) -> None:
    """Raises `Wrong` at the first command that does not end as the page says."""
    text = page.read_text(encoding="utf-8")
    real: dict[str, str] = {}
    updated: list[tuple[Step, str]] = []
    for step in steps(list(scenarios(text))[scenario]):
        if step.why_not_run:
            print(f"-- {page}:{step.line}: not run: {step.why_not_run}")
            continue
        command = replaced(step.command, real)
        print(f"{step.host}#" if step.host else "$", command, flush=True)
        deadline = time.monotonic() + (wait_seconds if step.retries else 0)
        while True:
            status, output = terminal.execute(f"ssh {step.host} {shlex.quote(command)}" if step.host else command)
            output = BANNER.sub("", output)
            if (status == step.status and step.shows(output)) or time.monotonic() >= deadline:
                break
            time.sleep(0.5)
        if output.strip():
            print(output.rstrip(), flush=True)
        if status != step.status:
            raise Wrong(f"line {step.line}: `{step.command}` exits with {status}, and not {step.status}")
        if step.shows(output):
            real |= step.real_identifiers(output)
        elif update:
            # Later commands of the page still have the IDs that it has shown so far.
            for shown, printed in zip(IDENTIFIER.findall(step.shown or ""), IDENTIFIER.findall(output), strict=False):
                real.setdefault(shown, printed)
            updated.append((step, replaced(output, {printed: shown for shown, printed in real.items()})))
            page.write_text(with_outputs(text, updated), encoding="utf-8")
        else:
            raise Wrong(f"line {step.line}: `{step.command}` prints\n{output}\nbut the page shows\n{step.shown}")


def environment(page: Path, binaries: Path, release: Path | None) -> dict[str, str]:
    """Fetches the other binaries that the page needs, while there still is a network."""
    needed = "\n".join(step.command for step in steps(page.read_text(encoding="utf-8")) if not step.why_not_run)
    variables = {"PATH": os.environ["PATH"], "LANG": "C.UTF-8", "BINARIES": str(binaries.resolve())}
    if re.search(r"(?<![\w-])etcd(ctl|utl)?\b", needed):
        variables["PATH"] = f"{importlib.import_module('common').etcd_programs()}:{variables['PATH']}"
    if "previous_release" in needed:
        releases = importlib.import_module("releases")
        variables["RELEASE"] = str((release or releases.released_programs(releases.PREVIOUS)).resolve())
    return variables


def follow_on_hosts(page: Path, wait_seconds: float, update: bool, scenario: int) -> None:
    with contextlib.closing(Workstation(Path("/"), {})) as terminal:
        status, output = terminal.execute(f"source {shlex.quote(str(HOSTS / 'setup'))}")
        if status:
            raise Wrong(f"the hosts cannot be created: {output}")
        try:
            follow(page, terminal, wait_seconds, update, scenario)
        except Wrong:
            for log in sorted(Path("/run/hosts").glob("*/*.log")):
                print(f"-- the end of {log}", *log.read_text(errors="replace").splitlines()[-5:], sep="\n")
            raise


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binaries", type=Path, help="the directory with node, kv, logcat and paxos-etcd")
    parser.add_argument("pages", nargs="+", metavar="PAGE", help="a file, or a name in docs/operate such as `backup`")
    parser.add_argument("--release", type=Path, metavar="DIR", help="the previous release; default: build it")
    parser.add_argument("--update", action="store_true", help="write the real output into the page where it differs")
    parser.add_argument("--wait", type=float, default=45, metavar="SECONDS", help="how long a command is retried")
    parser.add_argument("--isolated", type=int, metavar="SCENARIO", help=argparse.SUPPRESS)
    options = parser.parse_args()
    sys.path += [str(ROOT / directory) for directory in ("tests", "tests/etcd", "tests/released")]
    failed = []
    for name in options.pages:
        page = Path(name) if name.endswith(".md") else ROOT / f"docs/operate/{name}.md"
        try:
            if options.isolated is not None and os.getpid() == 1:
                follow_on_hosts(page, options.wait, options.update, options.isolated)
                return
            again = [sys.executable, "-B", __file__, f"--wait={options.wait}", options.binaries, page]
            again += ["--update"] if options.update else []
            variables = environment(page, options.binaries, options.release)
            statuses = [
                subprocess.call([*UNSHARE, *again, f"--isolated={scenario}"], env=variables)
                for scenario, _ in enumerate(scenarios(page.read_text(encoding="utf-8")))
            ]
            if any(statuses):
                failed.append(name)
            else:
                print(f"== {page} is {'updated' if options.update else 'right'}", flush=True)
        except (OSError, Wrong) as error:
            print(f"FAILED: {page}: {error}", flush=True)
            failed.append(name)
    if failed:
        sys.exit(1 if options.isolated is not None else f"These pages are wrong: {' '.join(failed)}")


if __name__ == "__main__":
    main()
