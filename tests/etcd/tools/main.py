#!/usr/bin/env python3
"""Checks the table in docs/reference/etcd-tools.md: each row needs a test with that row's result.

It needs root, and exits with 0 (right), 1 (wrong) or 2 (could not be tried).
"""

from __future__ import annotations

import argparse
import os
import sys
from itertools import zip_longest
from pathlib import Path
from typing import NamedTuple

sys.path += map(str, Path(__file__).resolve().parents[1:3])

import common
from hosts import Network
from launcher import ROOT, Untried, Wrong, expect, same
from steps import REAL, TOOLS, WORKS, lua
from use_kubernetes import VERSION


class Row(NamedTuple):
    tool: str
    step: str
    result: str
    ran: str


def read_table() -> list[Row]:
    page = (ROOT / "docs/reference/etcd-tools.md").read_text()
    lines = page.partition("| tool | step | result | what ran |")[2].partition("\n\n")[0].splitlines()[2:]
    rows = [Row(*(cell.strip() for cell in line.replace("**", "").strip("|").split("|"))) for line in lines]
    same({row.tool for row in rows} ^ set(TOOLS), set(), "tools that lack a row or a test")
    for row in rows:
        same(row.ran, "the tool" if row.tool in REAL else "its steps", f"what ran for {row.tool}")
    return rows


def check_tool(net: Network, rows: list[Row], last: Row) -> bool:
    """Runs one tool up to the row `last`, since each step builds on those before it."""
    is_right, left = True, rows.copy()
    try:
        for row, tested in zip_longest(rows, TOOLS[last.tool](net)):
            expect(row and tested and row.step == tested[0], f"the table has {row}, and the test has {tested}")
            agrees = row.result.startswith(tested[1])
            print(f"{'ok   ' if agrees else 'WRONG'} {row.tool}: {row.step}: {tested[1]}", flush=True)
            is_right &= agrees
            if left.pop(0) == last and left:
                break
    except (Wrong, OSError) as error:
        print(f"WRONG {last.tool}: {left[0].step if left else 'after the last row'}: {error}", flush=True)
        for row in left[1:]:
            print(f"      {row.tool}: {row.step}: not reached", flush=True)
        return False
    return is_right


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binaries", type=Path, help="the directory with paxos-etcd, node and kv")
    parser.add_argument("rows", nargs="*", help="a tool, or 'TOOL: STEP' (default: all)")
    parser.add_argument("--etcd", action="store_true", help="replay the steps on etcd, where all must work")
    options, rows = parser.parse_intermixed_args(), read_table()
    if options.etcd:
        rows = [row._replace(result=WORKS) for row in rows if row.tool not in REAL]
    named = {name: row for row in rows for name in (row.tool, f"{row.tool}: {row.step}")}
    if unknown := set(options.rows) - set(named):
        parser.error(f"no such rows: {sorted(unknown)}")
    last = {row.tool: row for row in rows if not options.rows or row in map(named.get, options.rows)}

    # Downloads come first, since the namespace has no route out.
    etcd = common.etcd_programs(common.REFERENCE)
    if "APISIX" in last:
        lua()
    if "kubeadm" in last:
        common.conda(f"kubernetes-{VERSION}", f"kubernetes-server={VERSION}", f"kubernetes-client={VERSION}")
    server = etcd / "etcd" if options.etcd else options.binaries.resolve() / "paxos-etcd"
    if os.geteuid() or not server.is_file():
        raise Untried(f"it needs root, and {server}")
    if os.environ.get("HAS_OWN_NETWORK") != str(os.getpid()):
        os.environ["HAS_OWN_NETWORK"] = str(os.getpid())
        os.execvp("unshare", ["unshare", "--net", "--mount", sys.executable, *sys.argv])

    wrong = []
    for tool in last:
        net = Network(server, etcd)
        try:
            if not check_tool(net, [row for row in rows if row.tool == tool], last[tool]):
                wrong.append(tool)
        finally:
            net.close(show_logs=tool in wrong)
    expect(not wrong, f"the table is not true for {', '.join(wrong)}")
    print(f"RIGHT tools: {', '.join(last)}")
    return 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except (Wrong, Untried) as error:
        print(f"{'WRONG' if isinstance(error, Wrong) else 'NOT TRIED'} tools: {error}")
        sys.exit(1 if isinstance(error, Wrong) else 2)
