"""Measures how three nodes bear large stores, heavy requests and a long time.

    python3 benches/growth sizes|work|steady [OPTION...]

Each command prints a Markdown table. The exit status is 0 if its goals are met, 1 if one is missed,
and 2 if it could not be tried. The nodes listen on loopback, and keep their data below TMPDIR until
the command ends. This needs Linux; etcd and etcdctl are unpacked from Debian's packages.
"""

from __future__ import annotations

import argparse
import os
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
sys.path += [str(ROOT / "tests"), str(ROOT / "tests/etcd")]

import launcher  # noqa: E402
import nodes  # noqa: E402
import sizes  # noqa: E402
import steady  # noqa: E402
import work  # noqa: E402


def main() -> int:
    parser = argparse.ArgumentParser("growth", description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    commands = parser.add_subparsers(required=True, metavar="COMMAND")
    for module in (sizes, work, steady):
        about = module.__doc__ or ""
        command = commands.add_parser(
            module.__name__,
            help=about.partition("\n")[0],
            description=about,
            formatter_class=argparse.ArgumentDefaultsHelpFormatter,
        )
        command.add_argument("--bin", type=Path, default=ROOT / "target/release", help="where `node` and `kv` are")
        command.set_defaults(run=module.run)
        module.add_options(command)
    options = parser.parse_args()
    nodes.Nodes.binaries = options.bin.resolve()
    load = os.getloadavg()[0]
    try:
        is_met = options.run(options)
    except launcher.Untried as error:
        print(f"not tried: {error}", file=sys.stderr)
        return 2
    except (launcher.Wrong, OSError) as error:
        print(f"failed: {error}", file=sys.stderr)
        return 1
    print(f"\n{os.cpu_count()} cores; load average {load:.1f} before and {os.getloadavg()[0]:.1f} after.")
    return 0 if is_met else 1


if __name__ == "__main__":
    sys.exit(main())
