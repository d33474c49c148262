"""Runs the default scopes of the check, and the fixed cases, on every small change of some files of the model.

Exits with 1 unless the mutants that pass the check are exactly those of spec/mutation/survivors.txt.
A run that is stopped continues where it was, as long as the binary stays the same.
"""

from __future__ import annotations

import argparse
import fcntl
import json
import math
import os
import sys
import tomllib
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict, dataclass, field
from pathlib import Path

import survivors
from program import CASES, DIRECTORY, Failed, Program

NOTES = DIRECTORY / "notes.json"
# A mutant may have far more states than the original, or infinitely many. Its search is given up
# after so many times the CPU time of the original, plus one second. That does not refute it.
SLOWDOWN_MAX = 5
PASSES, GIVEN_UP, SAME, DIFFERS = "(passes)", "(given up)", "(same)", "(differs)"


@dataclass
class Notes:
    """What earlier runs have found."""

    binary: str = ""
    # For this binary, by mutant and scope: what refutes it there, or one of the words in brackets.
    results: dict[str, dict[str, str]] = field(default_factory=dict)
    # These two only order the search, so they outlast the binary.
    cpu_seconds: dict[str, float] = field(default_factory=dict)
    refuted_in: dict[str, str] = field(default_factory=dict)

    def result(self, name: str, scope: str) -> str | None:
        return self.results.get(name, {}).get(scope)

    def refutation(self, name: str) -> str | None:
        result = self.result(name, self.refuted_in.get(name, ""))
        return None if result in (PASSES, GIVEN_UP, SAME, DIFFERS) else result

    def save(self) -> None:
        NOTES.with_suffix(".new").write_text(json.dumps(asdict(self)))
        NOTES.with_suffix(".new").replace(NOTES)


def known_bugs(files: set[str]) -> Counter[str]:
    """How many written mutants of `files` each scope refutes."""
    paths = [Path("spec/mutants", file).with_suffix(".toml") for file in files]
    tables = [tomllib.loads(path.read_text(encoding="utf-8-sig")) for path in paths if path.exists()]
    return Counter(entry.get("scope") or entry["test"] for table in tables for entry in table["mutant"])


class Search:
    def __init__(self, program: Program, notes: Notes, threads: int, with_store: set[str]) -> None:
        self.program, self.notes, self.threads, self.with_store = program, notes, threads, with_store
        self._store_scopes = program.store_scopes()

    def meets(self, name: str, scope: str) -> bool:
        """Whether the mutant `name` is tried in `scope`."""
        is_of_storage = scope.removeprefix(CASES).startswith("storage")
        if name.startswith("storage/") or is_of_storage:
            return name.startswith("storage/") and is_of_storage
        if name.startswith("store/"):
            return scope in self._store_scopes
        return scope not in self._store_scopes or name.partition(":")[0] in self.with_store

    def cost(self, scope: str) -> float:
        """The CPU seconds of a search. Its transitions are no guide: one of them can be a whole run."""
        if scope not in self.notes.cpu_seconds:
            self.notes.cpu_seconds[scope] = self.program.probe(scope, [])[1]
        return self.notes.cpu_seconds[scope]

    def run(self, names: list[str], also_probed: list[str], cost_max: float, last: set[str]) -> list[str]:
        """Searches until each mutant is refuted or has passed. Returns the scopes that cost too much.

        A mutant begins in the scope that refuted it last. Then come the scopes that are cheap or
        refute many known bugs of the same files, so that few mutants are left for the large ones.
        One search of a scope without a mutant tells which of them need a search of their own there.
        The scopes `last` get only the mutants that no other scope refutes.
        """
        notes, scopes, skipped = self.notes, self.program.scopes(), []
        # The file may have lost its `+store` since the last run.
        for name in names:
            if (scope := notes.refuted_in.get(name, "")) in last or not self.meets(name, scope):
                notes.refuted_in.pop(name, None)
        scopes = [scope for scope in scopes if any(self.meets(name, scope) for name in names)]
        for scope in scopes:
            self._search(scope, [name for name in names if notes.refuted_in.get(name) == scope])
        known = known_bugs({name.partition(":")[0] for name in names})
        for scope in sorted(scopes, key=lambda scope: (scope in last, self.cost(scope) / (1 + 4 * known[scope]))):
            alive = [name for name in names if not notes.refutation(name) and self.meets(name, scope)]
            if alive and self.cost(scope) > cost_max:
                skipped.append(scope)
                continue
            if any(notes.result(name, scope) is None for name in alive):
                unknown = {name for name in alive + also_probed if notes.result(name, scope) is None}
                differs, cpu_seconds = self.program.probe(scope, unknown)
                # The scope has grown, or the mutants took that time, so it is timed again alone.
                if cpu_seconds > 2 * self.cost(scope):
                    del notes.cpu_seconds[scope]
                for name in unknown:
                    notes.results.setdefault(name, {})[scope] = DIFFERS if differs[name] else SAME
                notes.save()
            self._search(scope, alive)
        return skipped

    def _search(self, scope: str, names: list[str]) -> None:
        notes, limit = self.notes, 1 + SLOWDOWN_MAX * self.cost(scope)
        for name in names:
            if notes.result(name, scope) not in (None, PASSES, GIVEN_UP, SAME, DIFFERS):
                notes.refuted_in[name] = scope
        names = [name for name in names if notes.result(name, scope) in (None, DIFFERS)]
        if not names:
            return
        cpu_seconds, pool = 0.0, ThreadPoolExecutor(self.threads)
        try:
            runs = pool.map(lambda name: self.program.search(scope, name, limit), names)
            for name, run in zip(names, runs, strict=True):
                notes.results.setdefault(name, {})[scope] = run.failure or (PASSES if run.is_whole else GIVEN_UP)
                cpu_seconds += run.cpu_seconds
                if run.failure:
                    notes.refuted_in[name] = scope
        finally:
            notes.save()
            pool.shutdown(cancel_futures=True)
        refuted = sum(bool(notes.refutation(name)) for name in names)
        print(f"{scope}: refutes {refuted} of {len(names)} in {cpu_seconds:.1f} CPU seconds", flush=True)


def describe(name: str, notes: Notes) -> str:
    if refutation := notes.refutation(name):
        return f"refuted by {refutation} in {notes.refuted_in[name]}"
    counts = Counter(notes.results.get(name, {}).values())
    return f"not refuted; scopes in which it could differ: {counts[PASSES]} pass, {counts[GIVEN_UP]} given up"


def main() -> int:
    parser = argparse.ArgumentParser("spec/mutation/run", description=__doc__)
    parser.add_argument("files", nargs="*", metavar="FILE", help="of the model [default: all in survivors.txt]")
    parser.add_argument("--list", action="store_true", help="list the mutants, and run nothing")
    parser.add_argument("--threads", type=int, default=os.cpu_count(), metavar="N", help="searches at a time")
    parser.add_argument("--seconds", type=float, default=math.inf, metavar="S", help="skip scopes that take longer")
    parser.add_argument("--cases-last", action="store_true", help="count the mutants that only lists of cases refute")
    arguments = parser.parse_args()
    listed = survivors.parse(Path(survivors.FILE).read_text())
    files = [file.removeprefix("model/").replace("/src/", "/", 1) for file in arguments.files] or listed.files
    # The binary has the mutants of all listed files, so that one build serves a run on any.
    program = Program(dict.fromkeys(listed.files + files))
    names = [name for name in program.mutants if name.partition(":")[0] in files]
    if arguments.list:
        print("\n".join(f"{name} (line {program.mutants[name].line})" for name in names))
        return 0

    unviable = {name for name, kind in listed.kinds.items() if kind == "unviable"}
    with open(DIRECTORY / "lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        binary = program.build(unviable)
        notes = Notes(**json.loads(NOTES.read_text())) if NOTES.exists() else Notes()
        if notes.binary != binary:
            notes.binary, notes.results = binary, {}
        # The survivors of other files reach the large scopes, too. One probe of each serves them all.
        others = [name for name in listed.kinds if name in program.mutants]
        built = [name for name in names if name not in unviable]
        search = Search(program, notes, max(1, arguments.threads), listed.with_store)
        last = program.cases() if arguments.cases_last else set()
        skipped = search.run(built, others, arguments.seconds, last)

    report = DIRECTORY / "report.txt"
    lines = (f"{name} (line {program.mutants[name].line}): {describe(name, notes)}\n" for name in names)
    report.write_text("".join(lines))
    survived = [name for name in names if not notes.refutation(name)]
    complaints = listed.complaints(files, survived)
    counts = Counter(listed.kinds.get(name, "not listed") for name in survived)
    scopes = (notes.refuted_in[name] for name in names if notes.refutation(name))
    counts.update("refuted only by a list of cases" if scope in last else "refuted" for scope in scopes)
    summary = ", ".join(f"{count} {kind}" for kind, count in counts.most_common())
    print("", *complaints, f"{len(names)} mutants: {summary}; {os.path.relpath(report)} has each", sep="\n")
    if complaints:
        print(f"Give each survivor a scope or a property, or bring {survivors.FILE} up to date.")
    if skipped:
        print(f"Incomplete: --seconds has left out {len(skipped)} scopes.")
    return 2 if skipped else int(bool(complaints))


if __name__ == "__main__":
    try:
        sys.exit(main())
    except (Failed, ValueError) as error:
        print(f"spec/mutation/run: {error}", file=sys.stderr)
        sys.exit(2)
