"""What the journeys share: arguments, verdict and installing.

A journey is called as `SCRIPT HOST:PORT[,HOST:PORT...]` with the client endpoints of a running
cluster. It exits with 0 (right), 1 (wrong) or 2 (could not be tried); its last line is the verdict.
Journeys compact the store and some delete every key, so they take loopback endpoints only. Those
that start a cluster of their own take no argument. `tests/launcher.py` lists the options.
"""

from __future__ import annotations

import fcntl
import ipaddress
import os
import random
import re
import shutil
import subprocess
import sys
import tempfile
import time
import traceback
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))

from launcher import PATIENCE, Processes, Untried, Wrong, expect, same

__all__ = ["PATIENCE", "Untried", "Wrong", "expect", "same"]

CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "etcd-users"
# Version of etcd -> the Debian suite that has it.
ETCD_SUITES = {"3.4.23": "bookworm", "3.5.16": "trixie", "3.5.30": "sid"}
# sid keeps only the newest version of a package. Debian's archive keeps sid as it was on this day,
# when it had the versions that the scripts name.
SID_SNAPSHOT = "https://snapshot.debian.org/archive/debian/20261030T120000Z"
# The version that nodes claim to be.
CLAIMED = "3.7.1"
# The version that they are compared with: the newest that Debian has.
REFERENCE = "3.5.30"
ETCDCTL_VERSION = os.environ.get("ETCD_USERS_ETCDCTL", "3.5.16")


def setup(*command, **options):
    """Runs a step of an installation and returns its output."""
    command = [str(word) for word in command]
    try:
        done = subprocess.run(
            command, stdin=subprocess.DEVNULL, capture_output=True, text=True,
            timeout=3000, **options,
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise Untried(f"{command[0]}: {error}") from None
    if done.returncode:
        print((done.stdout + done.stderr)[-3000:])
        raise Untried(f"{Path(command[0]).name} failed while installing")
    return done.stdout


def cached(name, install):
    """The folder `name` of the cache, which `install(folder)` fills once."""
    CACHE.mkdir(parents=True, exist_ok=True)
    folder = CACHE / name
    with open(CACHE / f"{name}.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (folder / ".complete").exists():
            print(f"installing {name}", flush=True)
            shutil.rmtree(folder, ignore_errors=True)
            install(folder)
            (folder / ".complete").touch()
    return folder


def conda_create(folder, *packages):
    if not shutil.which("micromamba"):
        raise Untried(f"put micromamba on the PATH: it installs {packages[0]} from conda-forge")
    setup("micromamba", "create", "-q", "-y", "-p", folder, "-c", "conda-forge", *packages)


def conda(name, *packages):
    return cached(name, lambda folder: conda_create(folder, *packages))


def venv_create(folder, *packages):
    setup(sys.executable, "-m", "venv", folder)
    setup(folder / "bin/pip", "install", "-q", "--disable-pip-version-check", *packages)


def venv(name, *packages):
    return cached(name, lambda folder: venv_create(folder, *packages))


def debian_unpack(folder, suite, packages, needed_too=None):
    """Unpacks packages of a Debian suite from the mirror that apt uses; installs nothing.

    With `needed_too`, also those of their dependencies whose names begin with it. Versions that
    have left sid come from its snapshot.
    """
    mirrors = setup(
        "apt-get", "indextargets", "--no-release-info", "--format", "$(REPO_URI)"
    ).split()
    mirror = next((m for m in mirrors if m.rstrip("/").endswith("/debian")), None)
    if not mirror:
        raise Untried("apt knows no Debian mirror")
    try:
        unpack_from(mirror, folder, suite, packages, needed_too)
    except Untried:
        if suite != "sid":
            raise
        print(f"trying {SID_SNAPSHOT}", flush=True)
        unpack_from(SID_SNAPSHOT, folder, suite, packages, needed_too)


def unpack_from(
    mirror: str, folder: Path, suite: str, packages: list[str], needed_too: str | tuple[str, ...] | None
) -> None:
    with tempfile.TemporaryDirectory() as name:
        apt = Path(name)
        for part in ("lists/partial", "cache/archives/partial", "parts", "debs"):
            (apt / part).mkdir(parents=True)
        (apt / "status").touch()
        keyring = "/usr/share/keyrings/debian-archive-keyring.gpg"
        expiry = " check-valid-until=no" if mirror == SID_SNAPSHOT else ""
        (apt / "list").write_text(f"deb [signed-by={keyring}{expiry}] {mirror} {suite} main\n")
        get = ["apt-get", "-qq", "-o", "Acquire::Languages=none"]
        for option, part in (
            ("Etc::SourceList", "list"), ("Etc::SourceParts", "parts"), ("Cache", "cache"),
            ("State::Lists", "lists"), ("State::status", "status"),
        ):
            get += ["-o", f"Dir::{option}={apt / part}"]
        setup(*get, "update")
        if needed_too:
            plan = setup(*get, "install", "--print-uris", "--no-install-recommends", *packages)
            files = [line.split()[1] for line in plan.splitlines() if line.startswith("'")]
            packages = [file.split("_")[0] for file in files if file.startswith(needed_too)]
        setup(*get, "download", *packages, cwd=apt / "debs")
        for deb in (apt / "debs").iterdir():
            setup("dpkg-deb", "-x", deb, folder)


def etcd_programs(version=ETCDCTL_VERSION):
    """The folder with Debian's etcd, etcdctl and, from 3.5 on, etcdutl, unless ETCD_USERS_ETCD names one."""
    if other := os.environ.get("ETCD_USERS_ETCD"):
        return Path(other).resolve()
    packages = [f"etcd-server={version}-*", f"etcd-client={version}-*"]
    return cached(
        f"etcd-{version}", lambda folder: debian_unpack(folder, ETCD_SUITES[version], packages)
    ) / "usr/bin"


def loopback_endpoints(text):
    endpoints = []
    for endpoint in text.split(","):
        host, _, port = endpoint.rpartition(":")
        host = "127.0.0.1" if host == "localhost" else host
        try:
            fine = ipaddress.IPv4Address(host).is_loopback and 0 < int(port) < 65536
        except ValueError:
            fine = False
        if not fine:
            raise Untried(f"{endpoint!r} is no HOST:PORT on loopback")
        endpoints.append(f"{host}:{port}")
    return endpoints


class Journey(Processes):
    # Many probes start a program.
    pause_s = 0.2

    def __init__(self, endpoints):
        super().__init__()
        self.endpoints, self.name = endpoints, f"j{random.getrandbits(32):08x}"
        self.began, self.steps, self.doing = time.monotonic(), 0, "installing"

    @property
    def urls(self):
        return [f"http://{endpoint}" for endpoint in self.endpoints]

    def step(self, what):
        self.steps += 1
        self.doing = what
        print(f"[{time.monotonic() - self.began:5.1f} s] {what}", flush=True)

    def finish(self, child, seconds):
        try:
            return child.wait(seconds * PATIENCE)
        except subprocess.TimeoutExpired:
            raise Wrong(f"{Path(child.args[0]).name} did not end in {seconds} s") from None

    def pytest(self, python, at_least, *words, env):
        """Runs somebody's test suite. Suites skip what they cannot reach, hence `at_least`."""
        name = f"pytest{self.steps}"
        code = self.finish(self.start(
            name, python, "-m", "pytest", "-q", "--tb=line", "--maxfail=5", "-Wignore",
            "-p", "no:cacheprovider", *words, env={"TMPDIR": str(self.folder), **env}), 300)
        summary = self.output(name).strip().rpartition("\n")[2]
        passed = int((re.findall(r"(\d+) passed", summary) or [0])[0])
        expect(code == 0 and passed >= at_least, f"{summary}; {at_least} should pass")
        print(f"          {summary}")
        return passed


def main(who, travel, own_cluster=False):
    """Runs `travel(journey)`, which may return a remark for the verdict."""
    journey = None
    try:
        if len(sys.argv) != (1 if own_cluster else 2):
            wanted = "" if own_cluster else "HOST:PORT[,HOST:PORT...]"
            raise Untried(f"usage: {Path(sys.argv[0]).name} {wanted}")
        journey = Journey([] if own_cluster else loopback_endpoints(sys.argv[1]))
        remark = travel(journey) or f"{journey.steps} steps"
        code, verdict = 0, f"RIGHT {who}: {remark} in {time.monotonic() - journey.began:.0f} s"
    except Untried as error:
        code, verdict = 2, f"NOT TRIED {who}: {error}"
    except Exception as error:
        # An answer of an unexpected shape is the store's fault; a failed installation is not.
        if not isinstance(error, Wrong):
            traceback.print_exc(file=sys.stdout)
        if journey and journey.steps:
            code, verdict = 1, f"WRONG {who}: {journey.doing}: {error}"
        else:
            code, verdict = 2, f"NOT TRIED {who}: {error}"
    if journey:
        journey.close(show_logs=code == 1)
    print(" ".join(verdict.split()), flush=True)
    sys.exit(code)
