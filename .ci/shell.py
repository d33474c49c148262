"""Runs shell commands, in the foreground or beside it, and stops them at a deadline."""

from __future__ import annotations

import os
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager


class Failed(Exception):
    """The run fails, for the reason in the message."""


class OutOfTime(Exception):
    """A command was stopped at its deadline, so it has neither passed nor failed."""


class Shell:
    """Runs one command at a time. In the `background`, its output is printed when it ends. If
    `idle`, it gets only the CPU time that others leave."""

    def __init__(self, background: bool = False, idle: bool = False) -> None:
        self.background = background
        self.idle = idle
        self._lock = threading.Lock()
        self._stopped = False
        self._process: subprocess.Popen[bytes] | None = None

    def run(self, command: str, deadline: float | None = None) -> float:
        """Returns the seconds that the command needs. `deadline` is a `time.monotonic()`."""
        began = time.monotonic()
        if deadline is not None and began >= deadline:
            raise OutOfTime
        arguments = ["bash", "-euo", "pipefail", "-c", command]
        if deadline is not None or self.background:
            # `timeout` signals a process group, so the command's children end too. Unlike `setsid`
            # it stays in this session: Linux compares priorities only within a session.
            limit = 0 if deadline is None else deadline - began
            arguments = ["timeout", "--kill-after=10", str(limit), *arguments]
        if self.idle:
            arguments = ["nice", "-n", "19", *arguments]
        if self.background:
            with tempfile.TemporaryFile() as output:
                status, cpu = self._wait(arguments, output.fileno())
                output.seek(0)
                print(f"\n== in the background: {command}\n{output.read().decode(errors='replace')}", end="")
        else:
            print(f"\n== {command}")
            status, cpu = self._wait(arguments, None)
        ended = time.monotonic()
        print(f"== took {ended - began:.0f} s, and {cpu:.0f} s of CPU time")
        if status == 0:
            # An idle command may have waited for a core most of the time.
            return min(ended - began, cpu) if self.idle else ended - began
        if deadline is not None and ended >= deadline:
            raise OutOfTime
        raise Failed(f"`{command}` ended with status {status}")

    def stop(self) -> None:
        """Ends the running command. It raises `SystemExit` in its thread, as later commands do."""
        with self._lock:
            self._stopped = True
            if self._process is not None:
                self._process.terminate()

    def _wait(self, arguments: list[str], output: int | None) -> tuple[int, float]:
        with self._lock:
            if self._stopped:
                raise SystemExit(1)
            process = subprocess.Popen(arguments, stdin=subprocess.DEVNULL, stdout=output, stderr=output)
            self._process = process
        try:
            _, status, usage = os.wait4(process.pid, 0)
        except ChildProcessError:
            # `terminate` in `stop` has collected the status.
            raise SystemExit(1) from None
        except BaseException:
            process.terminate()
            process.wait()
            raise
        process.returncode = os.waitstatus_to_exitcode(status)
        if self._stopped:
            raise SystemExit(1)
        return process.returncode, usage.ru_utime + usage.ru_stime


@contextmanager
def beside(work: Callable[[Shell], object], idle: bool = False) -> Iterator[None]:
    """Does `work` in the background of the block, and then waits for it. Fails if either fails."""
    shell = Shell(background=True, idle=idle)
    with ThreadPoolExecutor() as pool:
        done = pool.submit(work, shell)
        try:
            yield
            done.result()
        finally:
            shell.stop()
