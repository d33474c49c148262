"""Runs its arguments in the foreground of a new terminal, types a line, and kills that process.

The process gets the standard output of this script as descriptor 3.
"""

import os
import pty
import signal
import sys

os.dup2(1, 3)
holder, terminal = pty.fork()
if holder == 0:
    # Without this, the end of the session's leader would end the job, too.
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
    os.execv(sys.argv[1], sys.argv[1:])
os.write(terminal, b"typed\n")
shown = b""
while b"got typed" not in shown:
    shown += os.read(terminal, 1000)
os.kill(holder, signal.SIGKILL)
os.waitpid(holder, 0)
