#!/usr/bin/env python3
"""Runs a command against a fresh cluster of three nodes of this store.

    with_nodes.py COMMAND [WORD...]

The endpoints replace a word `{}` of the command, or are appended to it. The cluster listens on
loopback only, and is removed when the command ends. The exit status is that of the command, or 1
if a node has failed. See tests/launcher.py for the options.

ETCD_USERS_PROGRESS=1   the nodes send progress notifications every second
"""

import os
import subprocess
import sys

import common
from launcher import Cluster


def main():
    command = sys.argv[1:]
    if not command or command[0].startswith("-"):
        print(__doc__)
        return 2
    journey, child, code = common.Journey([]), None, 1
    try:
        flags = ["--watch-progress-ms=1000"] if os.environ.get("ETCD_USERS_PROGRESS") else []
        cluster = Cluster(journey, flags=flags).start()
        command += [] if "{}" in command else ["{}"]
        command[command.index("{}")] = ",".join(cluster.endpoints)
        child = subprocess.Popen(command)
        child.wait()
        cluster.close()
        code = child.returncode
    except common.Wrong as error:
        print(f"WRONG nodes: {error}")
    except (common.Untried, OSError) as error:
        print(f"NOT TRIED nodes: {error}")
        code = 2
    finally:
        if child and child.poll() is None:
            child.terminate()
            child.wait()
        journey.close(show_logs=code == 1)
    return code


if __name__ == "__main__":
    sys.exit(main())
