"""Reads the commands of an operator's page, and compares their output with what the page shows.

docs/internals/manual.md describes the notation. run_manual.py runs the commands.
"""

from __future__ import annotations

import re
import shlex
import subprocess
import textwrap
from collections.abc import Iterator
from dataclasses import dataclass

from pages import BLOCK, Wrong
from run_commands import is_quoted

DIRECTIVE = r"^ *<!-- (?P<name>setup|twice|again|not run|retry|varies|file)\b:?(?P<argument>.*?)-->"
PART = re.compile(f"{DIRECTIVE}|{BLOCK.pattern}", BLOCK.flags)
FRESH_HOSTS = "<!-- fresh hosts -->"
PROMPT = re.compile(r"(?:\$|(?P<host>db\d)#) ")
# These change nothing, so they can be repeated until the cluster has settled.
OBSERVES = re.compile(r"(kv|etcdctl) .*\b(doctor|status|health|member list)\b|journalctl |curl .*/(readyz|status)")
# Tokens, IDs of clusters and stores, and the name of a recovered cluster.
IDENTIFIER = re.compile(r"\b(?:pxs_)?(?=\d*[a-f]|\d{16}\b)[0-9a-f]{12,}\b|(?<=\w-)[0-9a-f]{8}\b")
# The subcommands of `node` log these lines at any place in their output, so the pages omit them.
BANNER = re.compile(r"(?m)^\S+ +INFO (node: protocol |paxos::daemon::commands::).*\n")
VOLATILE = [
    IDENTIFIER.pattern,
    r"\d{4}-\d\d-\d\d(?:[T ][\d:.]+Z?)?",
    r"\b\d+(?:\.\d+)? ?(?:µs|ms|s)\b",
    # Our version, but no IP address.
    r"(?<![\d.])0\.\d+\.\d+(?!\.?\d)",
    r'(?<="slot":)\d+|(?<=slot )\d+',
    # The columns `decided` and `applied` of `kv status`.
    r"\d+ +\d+(?= +(?:yes|no)\b)",
]


@dataclass(frozen=True)
class Step:
    command: str
    # The index of the line after the command, where its output begins.
    line: int
    # None if the output is not compared.
    shown: str | None = None
    host: str | None = None
    indent: str = ""
    varies: str = ""
    retries: bool = False
    why_not_run: str = ""

    @property
    def status(self) -> int:
        stated = re.search(r"# exits with (\d+)", self.command)
        return int(stated[1]) if stated else 0

    def shows(self, output: str) -> bool:
        return self.shown is None or is_quoted(self._comparable(self.shown), self._comparable(output))

    def real_identifiers(self, output: str) -> dict[str, str]:
        """Maps the IDs and tokens that the page shows to those that the command has printed."""
        real: dict[str, str] = {}
        printed = iter(output.splitlines())
        for line in filter(IDENTIFIER.search, (self.shown or "").splitlines()):
            same = next((it for it in printed if is_quoted(self._comparable(line), self._comparable(it))), "")
            real.update(zip(IDENTIFIER.findall(line), IDENTIFIER.findall(same), strict=False))
        return real

    def _comparable(self, text: str) -> str:
        for pattern in filter(None, [*VOLATILE, self.varies]):
            text = re.sub(pattern, "*", text)
        return "".join(" ".join(line.split()) + "\n" for line in text.splitlines() if line.strip())


def is_complete(command: str) -> bool:
    if command.endswith(("\\", "|", "&&")):
        return False
    # Asking bash is slow, and most commands open nothing that a later line could close.
    if not re.search(r"""['"({]|<<|\b(do|then)\b""", command):
        return True
    return not subprocess.run(["bash", "-n"], input=command, text=True, capture_output=True).stderr


def commands(code: str, has_prompts: bool) -> Iterator[tuple[str, int, str | None, str | None]]:
    """Each command of a block, with the index of the line after it, its output and its host."""
    lines, at = code.splitlines(), 0
    while at < len(lines):
        command, host, shown = lines[at], None, None
        at += 1
        if has_prompts:
            if not (prompt := PROMPT.match(command)):
                raise Wrong(f"output must follow its command, which begins with `$ `:\n{code}")
            command, host, shown = command[prompt.end() :], prompt["host"], ""
        while not is_complete(command):
            if at == len(lines):
                raise Wrong(f"the command is incomplete:\n{command}")
            command += "\n" + lines[at]
            at += 1
        end = at
        while shown is not None and at < len(lines) and not PROMPT.match(lines[at]):
            shown += lines[at] + "\n"
            at += 1
        if command.strip() and not command.lstrip().startswith("#"):
            yield command.strip(), end, shown, host


def scenarios(text: str) -> Iterator[str]:
    """Splits a page at `fresh hosts`. Leading blank lines give each piece the line numbers of the page."""
    lines_before = 0
    for scenario in text.split(FRESH_HOSTS):
        yield "\n" * lines_before + scenario
        lines_before += scenario.count("\n")


def parts(text: str) -> Iterator[re.Match[str]]:
    """The blocks and directives. Those between `twice` and `again` come once more after `again`."""
    repeated: list[re.Match[str]] | None = None
    for part in PART.finditer(text):
        yield part
        if part["name"] == "twice":
            repeated = []
        elif part["name"] == "again":
            if not repeated:
                raise Wrong("`again` has nothing to repeat: put `twice` before the procedure")
            yield from repeated
            repeated = None
        elif repeated is not None:
            repeated.append(part)
    if repeated is not None:
        raise Wrong("`twice` needs `again` after the procedure")


def steps(text: str) -> Iterator[Step]:
    directives: dict[str, str] = {}
    for part in parts(text):
        line = text.count("\n", 0, part.start()) + 1
        if part["name"] in ("setup", "again"):
            yield from (Step(command, line) for command, *_ in commands(textwrap.dedent(part["argument"]), False))
            continue
        if part["name"]:
            directives[part["name"]] = part["argument"].strip()
            continue
        code = textwrap.dedent(part["code"])
        if "not run" in directives:
            if not directives["not run"]:
                raise Wrong(f"line {line}: say why the block is not run")
            yield Step(code, line, why_not_run=directives["not run"])
        elif "file" in directives:
            yield Step(f"printf %s {shlex.quote(code)} | install -D -m 644 /dev/stdin {directives['file']}", line)
        elif part["language"] in ("console", "bash", "sh", "shell"):
            for command, end, shown, host in commands(code, part["language"] == "console"):
                retries = "retry" in directives or bool(OBSERVES.match(command))
                yield Step(command, line + end, shown, host, part["indent"], directives.get("varies", ""), retries)
        elif PROMPT.match(code):
            raise Wrong(f"line {line}: a block of commands must be `console`, or be marked as not run")
        directives = {}


def with_outputs(text: str, outputs: list[tuple[Step, str]]) -> str:
    """The page with new output for these steps. Of a repeated step, the last output counts."""
    lines = text.splitlines()
    for step, output in sorted(dict(outputs).items(), key=lambda it: -it[0].line):
        end = step.line + (step.shown or "").count("\n")
        lines[step.line : end] = [(step.indent + line).rstrip() for line in output.rstrip().splitlines()]
    return "\n".join(lines) + "\n"
