#!/usr/bin/env python3
"""Does what a page tells its reader to do, from top to bottom, and checks what the page says of it.

| block | what happens |
|---|---|
| `bash` | each line is run and must succeed; a comment `# {...}` or `# 409: ...` is curl's answer |
| `console` | the command after `$` must print the other lines; `...` leaves text out |
| `diff` | the edit is made in the file after `---` |
| `rust`, if it begins with `// FILE` | it is saved as that file |

A page that changes files is followed in a copy of the repository, target/docs/copy. A command that
this script does not run is printed with the reason.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
import tomllib
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from pages import BLOCK, ROOT, Wrong, blocks, only_place

WORK = ROOT / "target/docs"
SERVES_UNTIL_CTRL_C = re.compile(r" (dev|explore)\b(?!.* --write)")
STATUS_OF_VERDICT = {"FAILED": 1, "not every state was searched": 2}
COUNTEREXAMPLE = re.compile(r"(?ms)^`\S+` does not hold in scope .*?^Written to ")
COUNTEREXAMPLE_LINES_MAX = 40
# A split among five nodes takes 22 steps.
SPLIT_LINES_MAX = 60
NOT_RUN = {
    "cargo run --bin check -- run --wipe 1 --rejoin unchecked --property agreement": "spec/tests/readme.rs runs it",
    "spec/tests/browser.py --picture": "it overwrites a committed picture",
    "cargo run --bin check -- --record": "it overwrites the committed record",
}


@dataclass(frozen=True)
class Command:
    line: str
    comment: str = ""
    # The output that the page shows.
    quoted: str = ""


@dataclass(frozen=True)
class Edit:
    """Replaces `before` by `after`. Without `before`, the file is new."""

    file: str
    before: str
    after: str

    def applied_to(self, text: str) -> str:
        at = only_place(self.before, text) if self.before else 0
        return text[:at] + self.after + text[at + len(self.before) :]


def command(line: str, quoted: str = "") -> Command:
    words, _, comment = line.partition(" # ")
    return Command(words.strip(), comment, quoted)


def edit(diff: str) -> Edit:
    head, *lines = diff.splitlines(keepends=True)
    if not head.startswith("--- "):
        raise Wrong(f"a diff must begin with `--- FILE`, and not with {head!r}")
    before, after = ("".join(line[1:] or "\n" for line in lines if line[0] != sign) for sign in "+-")
    return Edit(head.removeprefix("--- ").strip(), before, after)


def steps(text: str) -> list[Command | Edit]:
    found: list[Command | Edit] = []
    for block in blocks(text):
        if block.language in ("bash", "sh", "shell"):
            found += [command(line) for line in block.code.replace("\\\n", "").splitlines() if line.strip()]
        elif block.language == "console":
            if not block.code.startswith("$ "):
                raise Wrong(f"output must follow its command, which begins with `$ `:\n{block.code}")
            found += [command(*part.split("\n", 1)) for part in re.split(r"(?m)^\$ ", block.code)[1:]]
        elif block.language == "diff":
            found.append(edit(block.code))
        elif block.language == "rust" and (name := re.match(r"// (\S+\.rs)\n", block.code)):
            found.append(Edit(name[1], "", block.code))
    return found


def commands_in_prose(text: str) -> list[str]:
    def is_command(words: list[str]) -> bool:
        script = ROOT / words[0]
        is_script = script.is_file() and os.access(script, os.X_OK)
        return is_script or (words[0] in ("cargo", "curl", "git") and len(words) > 1)

    return [quoted for quoted in re.findall(r"`([^`\s][^`\n]*)`", BLOCK.sub("", text)) if is_command(quoted.split())]


@cache
def why_not_run() -> dict[str, str]:
    """The commands that are not run here, with the reasons. Most are run by `.ci/run` as written."""
    suites = tomllib.loads((ROOT / ".ci/suites.toml").read_text())
    run = {re.sub(r"^(\w+=\w+ )+", "", line): name for name, suite in suites.items() for line in suite["run"]}
    return {line: f"`.ci/run {name}` runs it" for line, name in run.items()} | NOT_RUN


def is_quoted(quoted: str, output: str) -> bool:
    """Whether `quoted` is all of `output`. A line `...` stands for any lines, and `...` within a
    line for any part of one."""

    def pattern(line: str) -> str:
        return r"(?:.*\n)*?" if line == "..." else ".*".join(map(re.escape, line.split("..."))) + "\n"

    return re.fullmatch("".join(map(pattern, quoted.splitlines())), output) is not None


def check(step: Command, status: int, output: str) -> None:
    """Raises `Wrong` unless the command has ended as its page says."""
    if step.quoted and not is_quoted(step.quoted, output):
        raise Wrong(f"`{step.line}` does not print what the page quotes:\n{step.quoted}")
    lines_max = SPLIT_LINES_MAX if "splits the log" in step.quoted else COUNTEREXAMPLE_LINES_MAX
    if any(len(found.splitlines()) > lines_max for found in COUNTEREXAMPLE.findall(output)):
        raise Wrong(f"`{step.line}` prints a counterexample of more than {lines_max} lines")
    expected = next((status for verdict, status in STATUS_OF_VERDICT.items() if verdict in step.quoted), 0)
    if status != expected:
        raise Wrong(f"`{step.line}` ended with status {status}, and not {expected}")
    if step.line.startswith("curl "):
        code = step.comment[:3] if re.match(r"\d{3}:", step.comment) else "2"
        if f"\nHTTP status {code}" not in output:
            raise Wrong(f"`{step.line}` did not get the HTTP status {code.ljust(3, 'x')}")
        if step.comment.startswith("{") and step.comment not in output:
            raise Wrong(f"`{step.line}` did not get the answer {step.comment}")


class Terminal:
    """A shell into which lines are typed. Whatever it has started ends with it."""

    curl_options = 'silent\nshow-error\nnoproxy "*"\nwrite-out "\\nHTTP status %{http_code}\\n"\n'
    # A command may have to compile the whole workspace first.
    timeout_seconds = 1800

    def __init__(self, directory: Path, variables: dict[str, str]) -> None:
        self._files = tempfile.TemporaryDirectory()
        files = Path(self._files.name)
        (files / ".curlrc").write_text(self.curl_options)
        self._output, self._ended, self._jobs = files / "output", files / "ended", set[str]()
        with self._output.open("ab") as output:
            self._shell = subprocess.Popen(
                ["bash"],
                cwd=directory,
                env={**os.environ, **variables, "CURL_HOME": str(files), "CARGO_TERM_COLOR": "never"},
                stdin=subprocess.PIPE,
                stdout=output,
                stderr=output,
                start_new_session=True,
            )

    def close(self) -> None:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self._shell.pid, signal.SIGKILL)
        self._shell.communicate()
        self._files.cleanup()

    def execute(self, line: str) -> tuple[int, str]:
        """The status of `line`, and what has been printed when it ends."""
        self._ended.write_text("")
        self._type(f"{{ {line}\n}} </dev/null; echo $? $(jobs -p) . >'{self._ended}'")
        status, *jobs, _ = self._wait_for(r"\.\n", 1, self._ended).split()
        self._jobs = set(jobs)
        return int(status), self._output.read_text(errors="replace")

    def run(self, line: str) -> tuple[int, str]:
        """The status and the output of `line`. Each job that it starts must print its address."""
        earlier = self._jobs
        status, _ = self.execute(line)
        started = self._jobs - earlier
        output = self._wait_for("serves (?:http|at)", len(started), self._output, tuple(started))
        print(output, end="")
        return status, output

    def serve(self, line: str) -> None:
        """Runs a server, gets the page at the address that it prints, and presses Ctrl-C."""
        self._type(f"exec {line}")
        address = r"(http://(?:127\.0\.0\.1|localhost):\d+/\S*)\s"
        output = self._wait_for(address, 1, self._output)
        print(output, end="")
        without_proxy = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        without_proxy.open(re.findall(address, output)[0], timeout=60).close()
        self._shell.send_signal(signal.SIGINT)
        self._shell.wait(60)

    def _type(self, line: str) -> None:
        assert self._shell.stdin
        self._output.write_text("")
        self._shell.stdin.write(f"{line}\n".encode())
        self._shell.stdin.flush()

    def _wait_for(self, pattern: str, count: int, file: Path, jobs: tuple[str, ...] = ()) -> str:
        """The text of `file`, once it has `count` matches. The shell and `jobs` must still run."""
        deadline = time.monotonic() + self.timeout_seconds
        while len(re.findall(pattern, text := file.read_text(errors="replace"))) < count:
            if time.monotonic() > deadline or self._shell.poll() is not None or not all(map(is_running, jobs)):
                raise Wrong(f"the command ended early, or hangs. It printed:\n{self._output.read_text()}")
            time.sleep(0.05)
        return text


def is_running(pid: str) -> bool:
    try:
        os.kill(int(pid), 0)
    except ProcessLookupError:
        return False
    return True


def git(directory: Path, *arguments: str) -> str:
    return subprocess.check_output(["git", *arguments], cwd=directory, text=True)


@contextlib.contextmanager
def copy_of_repository() -> Iterator[Path]:
    """A repository of its own, since `cargo first` asks git what has changed. Files that are equal
    are not written again, so that cargo compiles only what a page edits."""
    copy = WORK / "copy"
    copy.mkdir(parents=True, exist_ok=True)
    git(copy, "init", "--quiet")
    listing = ("ls-files", "-z", "--cached", "--others", "--exclude-standard")
    files = subprocess.check_output([ROOT / ".ci/files"], text=True).split("\0")
    # Cargo finds .cargo above the copy. With both, it would join the words of each alias.
    wanted = {f for f in files if f and not f.startswith(".cargo/")}
    for file in set(git(copy, *listing).split("\0")) - wanted - {""}:
        (copy / file).unlink(missing_ok=True)
    for file in wanted:
        if not (copy / file).exists() or (copy / file).read_bytes() != (ROOT / file).read_bytes():
            (copy / file).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / file, copy / file)
    git(copy, "add", "--all")
    author = ("-c", "user.name=reader", "-c", "user.email=reader@localhost", "-c", "commit.gpgSign=false")
    git(copy, *author, "commit", "--quiet", "--allow-empty", "--no-verify", "--message", "Before the exercise")
    yield copy
    if changed := git(copy, "diff", "--name-only"):
        raise Wrong(f"the page must end by restoring {changed.strip()}")


@contextlib.contextmanager
def directory_without_data() -> Iterator[Path]:
    """Has links to the repository's files, but not to the data of nodes that its owner has run.
    Cargo finds the workspace above it."""
    WORK.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=WORK) as directory:
        for entry in ROOT.iterdir():
            if entry.is_dir() and entry.name not in ("data", "target") and not entry.name.startswith("."):
                Path(directory, entry.name).symlink_to(entry)
        yield Path(directory)


def ensure_ports_are_free(lines: list[str]) -> None:
    """Otherwise the commands would write to somebody else's nodes."""
    for port in set(re.findall(r"localhost:(\d+)", " ".join(lines))):
        try:
            socket.create_server(("127.0.0.1", int(port))).close()
        except OSError as error:
            raise Wrong(f"the page needs port {port}: {error}") from None


def follow(text: str) -> None:
    todo = steps(text)
    edits_files = any(isinstance(step, Edit) for step in todo)
    ensure_ports_are_free([step.line for step in todo if isinstance(step, Command)])
    # The copy shares the compiled dependencies, as in spec/patch/src/build_directory.rs. A wrapper goes
    # into the file names of the workspace's own crates, so it must differ from the one there.
    build = ROOT / os.environ.get("CARGO_TARGET_DIR", "target")
    of_copy = {"CARGO_TARGET_DIR": "target", "CARGO_BUILD_BUILD_DIR": str(build), "RUSTC_WORKSPACE_WRAPPER": "nice"}
    with contextlib.ExitStack() as stack:

        @cache
        def place(in_copy: bool) -> tuple[Path, dict[str, str]]:
            if in_copy:
                return stack.enter_context(copy_of_repository()), of_copy
            return stack.enter_context(directory_without_data()), {"CARGO_TARGET_DIR": str(build)}

        terminals: dict[bool, Terminal] = {}
        for step in todo:
            if isinstance(step, Edit):
                print(f"-- editing {step.file}")
                file = place(True)[0] / step.file
                file.write_text(step.applied_to(file.read_text() if step.before else ""))
                continue
            if not edits_files and step.line in why_not_run():
                print(f"-- not run here: {step.line}: {why_not_run()[step.line]}")
                continue
            print(f"$ {step.line}", flush=True)
            if SERVES_UNTIL_CTRL_C.search(step.line):
                with contextlib.closing(Terminal(*place(edits_files))) as own:
                    own.serve(step.line)
                continue
            if edits_files not in terminals:
                terminals[edits_files] = stack.enter_context(contextlib.closing(Terminal(*place(edits_files))))
            check(step, *terminals[edits_files].run(step.line))
        # The page must have stopped the nodes that it started.
        for terminal in terminals.values():
            terminal.run("wait")
    for line in commands_in_prose(text):
        if line in NOT_RUN:
            print(f"-- not run here: {line}: {NOT_RUN[line]}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("pages", nargs="+", type=Path, metavar="PAGE", help="README.md, the guide or a tutorial")
    for page in parser.parse_args().pages:
        try:
            follow(page.read_text(encoding="utf-8"))
        except (OSError, Wrong, subprocess.SubprocessError) as error:
            sys.exit(f"FAILED: {page}: {error}")
        print(f"== {page} is right", flush=True)


if __name__ == "__main__":
    # As an exception, a signal ends the running commands too.
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
    main()
