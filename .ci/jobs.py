"""What `.ci/run` runs: the commands of every run, and the deep jobs with their inputs."""

from __future__ import annotations

import ast
import json
import os
import re
import subprocess
from functools import cache
from pathlib import Path
from typing import Any

from deep import Job
from inputs import RECORD


def apt(is_installed: str, packages: str) -> tuple[str, ...]:
    apt_get = ("" if os.geteuid() == 0 else "sudo ") + "env DEBIAN_FRONTEND=noninteractive apt-get -q"
    return (f"{is_installed} || {{ {apt_get} update; {apt_get} install -y --no-install-recommends {packages}; }}",)


# ---- Every run

FORMAT = "cargo fmt --all --check"
CLIPPY = "cargo clippy {} --workspace --all-targets --features long-names --locked -- -D warnings"
LINT_SCRIPTS = (
    *apt("command -v npm", "npm"),
    ".ci/lint-scripts",
    "python3 -B -m unittest discover --start-directory .ci --buffer",
)
LINT_RUST = (CLIPPY.format(""),)
# The two commands of the README. The variable makes the check verify the record, or renew it if the
# sources have changed, so that one search serves both.
CHECK_AND_RENEW = "CHECK_RECORD=renew cargo run --bin check"
TEST = "cargo test"
# A changed line of the model may be one that a patch quotes.
REFRESH_PATCHES = "cargo run --quiet --bin refresh-mutants"
PATCHES = ("spec/mutants", "tests/fire/mutants")

# The parts of a plain run that can be run by name.
PARTS = {"tests": (CHECK_AND_RENEW, TEST), "lints": (FORMAT, *LINT_SCRIPTS, *LINT_RUST)}

# The gate runs after small edits, so it compiles incrementally. The model's tests are too short to
# be worth optimising.
INCREMENTAL = "--config profile.dev.incremental=true"
GATE = (
    FORMAT,
    CLIPPY.format(INCREMENTAL),
    f"cargo test {INCREMENTAL} --config profile.dev.package.paxos-model.opt-level=0 -p paxos-model",
    f"cargo run {INCREMENTAL} --bin check",
)

# The larger scopes that take at most 20 seconds of CPU time. A plain run adds them to the record.
CHEAP_SCOPES = (
    "batches",
    "deposed-read",
    "five-replicas",
    "follower-session-lost",
    "half-voted",
    "handed-on-in-part",
    "inherited-read",
    "invariant-three-ballots",
    "level-raised",
    "new-leader-read",
    "new-value-beyond-horizon",
    "overtaken-beside-a-stranger",
    "partitions-behind",
    "partitions-of-three-twice",
    "retry",
    "snapshot-begun-anew",
    "snapshot-interrupted",
    "snapshot-later-elsewhere",
    "snapshot-left-behind",
    "step-down-voted",
    "strangers-ahead",
    "two-clients-all-at-once",
    "two-clients-new-leader",
)

# ---- Inputs of deep jobs

MANIFESTS = (".cargo", "Cargo.toml", "Cargo.lock")
OF_MODEL = (*MANIFESTS, "model", "!model/tests", "!model/examples", "crates/step", "crates/flags")
OF_SEARCH = (*OF_MODEL, "spec/engine", "spec/rules")
HELPERS = ("crates/digest", "crates/manual", "crates/patch", "crates/text-file")
OF_CHECK = (*OF_SEARCH, *HELPERS, "spec/Cargo.toml", "spec/src", "spec/original")
OF_NODE = (*OF_MODEL, "build.rs", "src", "crates", "clients/rust")
OF_HARNESS = (*OF_CHECK, *OF_NODE, "tests/harness")
OF_CONSOLE_TESTS = ("tests/console", "tests/etcd", "tests/launcher.py", "spec/tests/browser.py")

# ---- Builds of deep jobs

# Binaries are started without cargo, which would wait for the lock of another build.
BUILT = '"${CARGO_TARGET_DIR:-target}"/debug'
CHECK = f"{BUILT}/check"
BUILD_CHECK = "cargo build --bin check"
# To verify any one scope shows that the record is that of these sources.
RENEW_RECORD = f"{CHECK} --verify two-replicas >/dev/null || {CHECK_AND_RENEW}"
# Mutants are built while the tests are, so they need a build directory, and a lock, of their own.
# It starts as a copy of the libraries that are built already.
MUTANTS_CACHE = "target/mutants/cache"
SEED_MUTANTS_CACHE = (
    f"[ -d {MUTANTS_CACHE} ] || {{ mkdir -p {MUTANTS_CACHE}.new; "
    '(cd "${CARGO_TARGET_DIR:-target}"; tar -c debug/{.fingerprint,build} debug/deps/{lib*,*.d} --format=posix) | '
    f"tar -xC {MUTANTS_CACHE}.new; mv {MUTANTS_CACHE}.new {MUTANTS_CACHE}; }}"
)
# Not for release: that build takes longer than the runs.
BUILD_HARNESS = "cargo build --workspace --exclude work-queue --bins"


@cache
def compiler() -> str:
    return subprocess.check_output(["rustc", "-V"], text=True)


def rust(name: str, inputs: tuple[str, ...], *commands: str, **more: Any) -> Job:
    return Job(name, commands, inputs, version=compiler(), **more)


def record() -> dict[str, Any]:
    """Empty if the record is missing or damaged: the check writes a new one then."""
    try:
        return dict(json.loads(Path(RECORD).read_text()))
    except (FileNotFoundError, ValueError):
        return {}


def scopes() -> list[Job]:
    """Each larger scope. It is added to the record, or must have the counts that are there."""
    now = record()
    recorded = {scope["name"] for scope in now.get("larger", [])}
    builds = (BUILD_CHECK, RENEW_RECORD)
    return [
        rust(f"scopes:{name}", OF_SEARCH, f"{CHECK} --record {name}", builds=builds, missing=name not in recorded)
        for name in now.get("all_larger", [])
    ]


def cheap_scopes(jobs: list[Job]) -> list[Job]:
    """Those of `jobs` that a plain run adds to the record."""
    return [job for job in jobs if job.missing and job.name.removeprefix("scopes:") in CHEAP_SCOPES]


def mutants() -> list[Job]:
    """The known bugs of each file of the model, which the check must refute."""
    by_file: dict[str, list[Path]] = {}
    for patch in sorted(Path("spec/mutants").glob("*.patch")):
        files = re.findall(r"^(?:--- a|\+\+\+ b)/(\S+)", patch.read_text(), re.MULTILINE)
        if not files:
            raise SystemExit(f"{patch} names no file: save the output of `git diff` below its header")
        for file in set(files):
            by_file.setdefault(file, []).append(patch)
    jobs = []
    for file, patches in sorted(by_file.items()):
        subject = (file, *map(str, patches))
        names = " ".join(patch.stem for patch in patches)
        command = f'CARGO_BUILD_BUILD_DIR="$PWD/{MUTANTS_CACHE}" {CHECK} mutants'
        name = f"mutants:{file.removeprefix('model/src/')}"
        more = {"builds": (BUILD_CHECK, SEED_MUTANTS_CACHE), "subject": subject, "for_group": command}
        jobs.append(rust(name, OF_CHECK + subject, f"{command} {names}", **more))
    return jobs


def mutation() -> list[Job]:
    """Every small change of a file of the model, which the check must refute unless it is listed."""
    files = re.findall(r"^\[(.+)\]$", Path("spec/mutation/survivors.txt").read_text(), re.MULTILINE)
    inputs, run = (*OF_CHECK, "spec/mutation"), "spec/mutation/run"
    return [rust(f"mutation:{file}", inputs, f"{run} {file}", for_group=run) for file in files]


def node_mutants() -> list[Job]:
    """Nodes with one known bug each, which fault injection must find."""
    own = sorted(Path("tests/fire/mutants").glob("*.patch"))
    builds, must_fail = (BUILD_HARNESS,), f"{BUILT}/must_fail"
    jobs = [
        rust(f"node_mutants:{patch.stem}", (*OF_HARNESS, str(patch)), f"{must_fail} {patch.stem}", builds=builds)
        for patch in own
    ]
    # Whatever else the tool lists: mutants of the check that show in real nodes too.
    others = f"{must_fail} --list | grep -vxFf <(basename -s .patch tests/fire/mutants/*) | xargs {must_fail}"
    return [*jobs, rust("node_mutants:others", (*OF_HARNESS, "spec/mutants"), others, builds=builds)]


def upgrades() -> list[Job]:
    """A rolling upgrade from each release, and back."""
    line = re.findall(r"^RELEASES = (.*)", Path("tests/released/releases.py").read_text(), re.MULTILINE)[0]
    inputs = (*OF_NODE, "clients", "tests/released", "tests/launcher.py")
    return [
        rust(f"upgrade:{commit}", inputs, f"tests/released/roll.py --release {commit}", builds=("cargo build --bins",))
        for commit in ast.literal_eval(line)
    ]


def etcd() -> list[Job]:
    """Programs that were written for etcd, on three nodes. The scripts install what they run."""
    nodes = "tests/etcd/with_nodes.py tests/etcd"
    differential = f"tests/etcd/with_etcd.py --nodes 1 --flag=--unsafe-no-fsync {nodes}/differential.py {{}} {{}}"
    commands = {
        "etcdctl": f"ETCD_USERS_SKIP=snapshot-file,auth {nodes}/use_etcdctl.py",
        "kubernetes": f"{nodes}/use_kubernetes.py",
        "patroni": f"{nodes}/use_patroni.py",
        "storage": f"ETCD_USERS_PROGRESS=1 {nodes}/use_kubernetes_storage.py",
        "faults-kubernetes": "tests/etcd/faults_kubernetes.py",
        "faults-patroni": "tests/etcd/faults_patroni.py",
        "import": "tests/etcd/move_kubernetes.py",
        "gateway": f"{differential} --gateway --steps 20000",
        "differential": f"{differential} --steps 100000",
    }
    jobs = []
    for name, command in commands.items():
        replay = OF_CHECK if name.startswith("faults-") else ()
        inputs = (*OF_NODE, *replay, "tests/etcd", "tests/launcher.py")
        jobs.append(rust(f"etcd:{name}", inputs, command, builds=("cargo build --bins",)))
    return jobs


def tlc() -> list[Job]:
    """The abstract protocol in each configuration of TLC. The table in the README is an input."""
    shared = tuple(str(path) for path in sorted(Path("spec/tla").iterdir()) if path.is_file())
    java = apt("command -v java", "default-jre-headless")
    return [
        Job(f"tlc:{scope.stem}", (f"spec/tla/run {scope.stem}",), (*shared, str(scope)), comments=True, installs=java)
        for scope in sorted(Path("spec/tla/scopes").glob("*.cfg"))
    ]


def catalogue() -> list[Job]:
    """Every deep job. Among equally stale ones, the earlier runs first."""
    # The tests of the check that `cargo test` leaves out. `--lib` overrides `test = false`, and
    # would optimise the rules and the engine a second time.
    slow_tests = (
        "cargo test --lib --test spec --workspace --exclude paxos-rules --exclude paxos-engine "
        "--exclude paxos-harness --exclude work-queue --config profile.dev.package.paxos-spec.opt-level=1"
    )
    harness = (BUILD_HARNESS,)
    return [
        # They judge how soon nodes recover, so only two run at a time.
        rust(
            "load_tests",
            (*OF_HARNESS, "tests/node"),
            "cargo test --test node -- --ignored --test-threads 2",
            builds=("cargo test --test node --no-run",),
        ),
        rust(
            "fuzz",
            OF_NODE,
            "FUZZ_CASES=1000000 cargo test --tests etcd::tests",
            builds=("cargo test --tests --no-run",),
        ),
        rust("original", OF_CHECK, f"{CHECK} original", builds=(BUILD_CHECK,)),
        # The default scopes again, by stateright's own checker and with another salt.
        rust("stateright", OF_SEARCH, f"{CHECK} --verify --salt 1 --breadth-first", builds=(BUILD_CHECK, RENEW_RECORD)),
        # Both have the same seed: a violation with the mutant counts only if there is none without it.
        rust(
            "combinations",
            (*OF_CHECK, "spec/mutants/no-promises-after-removal.patch"),
            f"{CHECK} simulate --seconds 300",
            f'CARGO_BUILD_BUILD_DIR="$PWD/{MUTANTS_CACHE}" {CHECK} mutants --simulate no-promises-after-removal',
            builds=(BUILD_CHECK, SEED_MUTANTS_CACHE),
        ),
        rust("fire:soak", OF_HARNESS, f"{BUILT}/soak --seconds 20 --nodes 5 --seed 1 --quiet", builds=harness),
        # A node that writes a trace leaves no snapshot to a checkpoint.
        rust("fire:untraced", OF_HARNESS, f"{BUILT}/soak --seconds 60 --untraced --seed 2 --quiet", builds=harness),
        rust("fire:moves", OF_HARNESS, f"{BUILT}/moves --times 10 --seed 1 --quiet", builds=harness),
        rust("fire:accidents", OF_HARNESS, f"{BUILT}/moves --accidents --times 24 --seed 1 --quiet", builds=harness),
        rust("fire:simulation", OF_HARNESS, f"{BUILT}/simulate --seed 1000 --lives 1000", builds=harness),
        *upgrades(),
        *etcd(),
        rust(
            "slow_tests",
            (*OF_CHECK, "spec/tests", "spec/tla"),
            f"{slow_tests} -- --ignored",
            builds=(f"{slow_tests} --no-run",),
        ),
        rust(
            "own_machine",
            (*OF_CHECK, *OF_NODE, "examples/work_queue"),
            "cargo test -p work-queue",
            "cargo run -p work-queue",
            "cargo run -p work-queue --bin check_work_queue",
        ),
        rust(
            "browser",
            (*OF_CHECK, "spec/tests/browser.py", "spec/tests/layout.js", "tests/data/released/06fb914.tar.xz"),
            "spec/tests/browser.py",
            builds=(BUILD_CHECK,),
            installs=apt("command -v chromedriver", "chromium chromium-driver"),
        ),
        *(
            rust(
                f"console:{name}",
                (*OF_NODE, *OF_CONSOLE_TESTS, "tests/harness/src/fire/shim.c"),
                f"tests/console/{name}.py",
                builds=("cargo build --bins",),
                installs=apt("command -v chromedriver", "chromium chromium-driver"),
            )
            for name in ("faults", "keys")
        ),
        Job("monitoring", ("packaging/monitoring/test",), ("packaging/monitoring",)),
        rust(
            "rustdoc",
            (*OF_HARNESS, "examples/work_queue"),
            "RUSTDOCFLAGS='-D warnings' cargo doc --workspace --no-deps --locked",
            comments=True,
        ),
        rust("packages", (".",), "packaging/test", comments=True, builds=("cargo build --bins",)),
        # The benchmark is a workspace of its own, which nothing else compiles.
        rust(
            "benches",
            ("benches", "tests/launcher.py", "tests/harness/src/launcher.rs", "clippy.toml", "rustfmt.toml"),
            "benches/delayed --help",
            "python3 benches/growth --help",
            "cargo fmt --manifest-path benches/Cargo.toml --check",
            "cd benches && cargo clippy --all-targets --locked -- -D warnings",
            comments=True,
            installs=apt(
                "command -v protoc && [ -f /usr/include/google/protobuf/descriptor.proto ]",
                "protobuf-compiler libprotobuf-dev",
            ),
        ),
        Job("proof", ("spec/proof/run",), ("spec/proof", "spec/tla"), comments=True),
        *scopes(),
        *mutants(),
        *mutation(),
        *tlc(),
        *node_mutants(),
    ]
