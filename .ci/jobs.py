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
from inputs import RECORD, Counts, toml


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
# Without these, or without root, the tests of full disks skip ext4 and XFS.
FILE_SYSTEMS = apt("[ -x /usr/sbin/mkfs.xfs ] && [ -x /usr/sbin/mkfs.ext4 ]", "xfsprogs e2fsprogs")
# Counts the work of the node that the tests have built.
COSTS = (*apt("command -v valgrind", "valgrind"), "python3 -B benches/costs.py")
# The tutorial's excerpts and edits must fit the sources, and no link of the site may be broken.
DOCS = ("python3 -B -m unittest discover --start-directory docs/tools --buffer", "docs/tools/build_site.py")

# The parts of a plain run that can be run by name.
PARTS = {
    "tests": (*FILE_SYSTEMS, CHECK_AND_RENEW, TEST),
    "costs": ("cargo build --bin node", *COSTS),
    "docs": DOCS,
    "lints": (FORMAT, *LINT_SCRIPTS, *LINT_RUST),
}

# The gate runs after small edits, so it compiles incrementally. The model's tests are too short to
# be worth optimising.
INCREMENTAL = "--config profile.dev.incremental=true"
MODEL_CRATES = ("paxos-consensus", "paxos-storage", "paxos-store", "paxos-model")
UNOPTIMISED = " ".join(f"--config profile.dev.package.{name}.opt-level=0" for name in MODEL_CRATES)
GATE = (
    FORMAT,
    CLIPPY.format(INCREMENTAL),
    f"cargo test {INCREMENTAL} {UNOPTIMISED} {' '.join(f'-p {name}' for name in MODEL_CRATES)}",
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

# A package's manifest brings in the locked packages that it uses, and the profiles.
CONSENSUS = (".cargo", "model/Cargo.toml", "model/src", "model/consensus", "crates/step", "crates/flags")
# No scope of consensus runs storage either, so it goes with the store.
STORE = ("model/store", "model/storage", "spec/rules/src/store", "spec/rules/src/storage")
# What a scope runs that has only `Kv`, and what one runs that has the store.
OF_CONSENSUS = (*CONSENSUS, "spec/engine", "spec/rules", "!spec/rules/src/store", "!spec/rules/src/storage")
OF_SEARCH = (*OF_CONSENSUS, *STORE)
# The tools that start a search, and those that show or replay one.
MUTANTS_TOOL = (
    "crates/patch",
    "spec/src/catalogues",
    "spec/src/mutants.rs",
    "spec/src/mutants",
    "!spec/src/mutants/matrix.rs",
    "!spec/src/mutants/tests.rs",
)
OF_REPLAY = (*OF_SEARCH, "spec/src/replay", "spec/src/cli/replay.rs")
HELPERS = ("crates/digest", "crates/manual", "crates/patch", "crates/text-file")
OF_CHECK = (*OF_SEARCH, *HELPERS, "spec/Cargo.toml", "spec/src", "spec/original", "!spec/src/explorer/page")
OF_EXPLORER = (*OF_CHECK, "spec/src/explorer/page")
CONSOLE = "src/api/http/console"
OF_NODE = (
    *CONSENSUS,
    *("model/store", "model/storage", "Cargo.toml", "build.rs", "src", "crates", "clients/rust"),
    *("!crates/patch", f"!{CONSOLE}", f"{CONSOLE}/mod.rs"),
)
OF_HARNESS = (*OF_REPLAY, *OF_NODE, "tests/harness")
OF_CONSOLE_TESTS = ("tests/console", "tests/etcd", "tests/launcher.py", "spec/tests/browser.py")
NODE_MUTANTS = "tests/faults/mutants"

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
def installed_compiler() -> str:
    """As the record names a compiler."""
    return "; ".join(subprocess.check_output([os.environ.get("RUSTC", "rustc"), "-Vv"], text=True).splitlines())


def recorded_compiler() -> str:
    return str(record().get("compiler") or installed_compiler())


def other_compiler() -> str:
    """Names both compilers if the installed one is not the record's. Otherwise it is empty."""
    both = recorded_compiler(), installed_compiler()
    recorded, installed = (re.sub(r";.*; host: ([^;]*).*", r" on \1", compiler) for compiler in both)
    return "" if both[0] == both[1] else f"{RECORD} was made with {recorded}, and you have {installed}"


def rust(name: str, inputs: tuple[str, ...], *commands: str, version: str = "", **more: Any) -> Job:
    return Job(name, commands, inputs, version=recorded_compiler() + version, **more)


def search(name: str, inputs: tuple[str, ...], *commands: str, **more: Any) -> Job:
    """A job that is judged by states and properties, whatever the messages say."""
    return rust(name, inputs, *commands, counts=Counts.LOGIC, **more)


def record() -> dict[str, Any]:
    """Empty if the record is missing or damaged: the check writes a new one then."""
    try:
        return _parsed(Path(RECORD).read_text())
    except (FileNotFoundError, ValueError):
        return {}


@cache
def _parsed(text: str) -> dict[str, Any]:
    return dict(json.loads(text))


def runs_store(scope: str) -> bool:
    """If the record doesn't say, every scope may."""
    return scope in record().get("searched", {}).get("store_scopes", [scope])


def build_and_record() -> tuple[str, ...]:
    return (BUILD_CHECK,) if other_compiler() else (BUILD_CHECK, RENEW_RECORD)


def scopes() -> list[Job]:
    """Each larger scope. It is added to the record, or must have the counts that are there."""
    now = record()
    recorded = {scope["name"] for scope in now.get("larger", [])}
    command, builds = CHECK if other_compiler() else f"{CHECK} --record", build_and_record()
    jobs = []
    for name in now.get("all_larger", []):
        inputs = OF_SEARCH if runs_store(name) else OF_CONSENSUS
        jobs.append(search(f"scopes:{name}", inputs, f"{command} {name}", builds=builds, missing=name not in recorded))
    return jobs


def cheap_scopes(jobs: list[Job]) -> list[Job]:
    """Those of `jobs` that a plain run adds to the record."""
    return [job for job in jobs if job.missing and job.name.removeprefix("scopes:") in CHEAP_SCOPES]


def written(directory: str) -> list[tuple[str, str, dict[str, Any]]]:
    """Each mutant in the tables below `directory`: the table, its source file, and the entry."""
    tables = {str(path): toml(path) for path in sorted(Path(directory).rglob("*.toml"))}
    try:
        return [(path, table["file"], entry) for path, table in tables.items() for entry in table["mutant"]]
    except KeyError as error:
        raise SystemExit(f"a table in {directory} has no {error}: `cargo test -p mutant-patch` names it") from None


def without_descriptions(entries: list[dict[str, Any]]) -> str:
    return json.dumps([{key: entry[key] for key in sorted(entry.keys() - {"bug", "from"})} for entry in entries])


def mutants() -> list[Job]:
    """The known bugs of each file of the model, which the check must refute. Those of consensus
    that need the store are a job of their own, so that a change of the store spares the others."""
    groups: dict[tuple[str, str, bool], list[dict[str, Any]]] = {}
    for table, file, entry in written("spec/mutants"):
        needs_store = runs_store(entry["scope"]) or STORE[0] in file + without_descriptions([entry])
        groups.setdefault((table, file, needs_store), []).append(entry)
    command = f'CARGO_BUILD_BUILD_DIR="$PWD/{MUTANTS_CACHE}" {CHECK} mutants'
    return [
        search(
            f"mutants:{short_name(file)}{'+store' if needs_store and not file.startswith(STORE) else ''}",
            (*(OF_SEARCH if needs_store else OF_CONSENSUS), *MUTANTS_TOOL),
            f"{command} {' '.join(entry['name'] for entry in entries)}",
            version=without_descriptions(entries),
            builds=(BUILD_CHECK, SEED_MUTANTS_CACHE),
            subject=(file, table),
            for_group=command,
        )
        for (table, file, needs_store), entries in groups.items()
    ]


def short_name(file: str) -> str:
    """`model/store/src/range.rs` is `store/range.rs`."""
    return file.removeprefix("model/").replace("/src/", "/", 1)


def mutation() -> list[Job]:
    """Every small change of a file of the model, which the check must refute unless it is listed."""
    listed = re.findall(r"^\[(.+)\]( \+store)?$", Path("spec/mutation/survivors.txt").read_text(), re.MULTILINE)
    run, jobs = "spec/mutation/run", []
    for file, with_store in listed:
        inputs = OF_SEARCH if with_store or file.startswith(("store/", "storage/")) else OF_CONSENSUS
        jobs.append(search(f"mutation:{file}", (*inputs, "spec/mutation"), f"{run} {file}", for_group=run))
    return jobs


def node_mutants() -> list[Job]:
    """Nodes with one known bug each, which fault injection must find."""
    inputs, builds, must_fail = (*OF_HARNESS, "crates/patch"), (BUILD_HARNESS,), f"{BUILT}/must_fail"
    own = {entry["name"]: without_descriptions([entry]) for _, _, entry in written(NODE_MUTANTS)}
    jobs = [
        search(f"node_mutants:{name}", inputs, f"{must_fail} {name}", version=edits, builds=builds)
        for name, edits in own.items()
    ]
    # Whatever else the tool lists: mutants of the check that show in real nodes too.
    others = f"{must_fail} --list | grep -vxE '{'|'.join(own)}' | xargs {must_fail}"
    edits = without_descriptions([entry for _, _, entry in written("spec/mutants")])
    return [*jobs, search("node_mutants:others", inputs, others, version=edits, builds=builds)]


def upgrades() -> list[Job]:
    """A rolling upgrade from each release, and back. It tells the binaries apart by their version."""
    line = re.findall(r"^RELEASES = (.*)", Path("tests/released/releases.py").read_text(), re.MULTILINE)[0]
    inputs = (*OF_NODE, "clients", "tests/released", "tests/launcher.py")
    roll, version = "tests/released/roll.py", toml("Cargo.toml")["workspace"]["package"]["version"]
    return [
        rust(f"upgrade:{commit}", inputs, f"{roll} --release {commit}", version=version, builds=("cargo build --bins",))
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
        "kubeadm": "tests/etcd/kubeadm.py",
        "alerts": "tests/etcd/alerts.py",
        "snapshots": "tests/etcd/snapshots.py",
        "own-integration": "tests/etcd/own_integration_tests.py --lint && tests/etcd/own_integration_tests.py",
        "own-e2e": "tests/etcd/own_e2e_tests.py",
        "gateway": f"{differential} --gateway --steps 20000",
        "differential": f"{differential} --steps 100000",
    }
    jobs = []
    for name, command in commands.items():
        replay = OF_REPLAY if name.startswith("faults-") else ()
        used = {"kubeadm": ["packaging/image"], "alerts": ["tests/faults/src/shim.c"]}.get(name, [])
        inputs = (*OF_NODE, *replay, *used, "tests/etcd", "tests/launcher.py")
        jobs.append(rust(f"etcd:{name}", inputs, command, builds=("cargo build --bins",)))
    large_cluster = rust(
        "etcd:large-cluster",
        (*OF_NODE, "tests/etcd", "tests/launcher.py"),
        "tests/etcd/large_cluster.py --lint",
        'ETCD_USERS_PROGRAMS="${CARGO_TARGET_DIR:-target}"/release tests/etcd/large_cluster.py --short',
        # It compares latencies with those of etcd, which is optimised.
        builds=("cargo build --release --bin node",),
    )
    return [*jobs, large_cluster]


def tlc() -> list[Job]:
    """The abstract protocol in each configuration of TLC. Its row in the README is an input."""
    shared = tuple(str(path) for path in sorted(Path("spec/tla").iterdir()) if path.is_file())
    java, readme = apt("command -v java", "default-jre-headless"), Path("spec/tla/README.md").read_text()
    jobs = []
    for scope in sorted(Path("spec/tla/scopes").glob("*.cfg")):
        row = "".join(re.findall(rf"^\| {scope.stem} \|.*", readme, re.MULTILINE))
        commands = (f"spec/tla/run {scope.stem}",)
        jobs.append(Job(f"tlc:{scope.stem}", commands, (*shared, str(scope)), version=row, installs=java))
    return jobs


def tutorial() -> list[Job]:
    """The commands and exercises of the README and of each chapter. Of a page, only its blocks of
    code are an input."""
    run, jobs = "docs/tools/run_commands.py", []
    for page in (Path("README.md"), *sorted(Path("docs/learn").glob("*.md"))):
        code = "".join(page.read_text().split("```")[1::2])
        inputs: tuple[str, ...] = (*OF_CHECK, run, "docs/tools/pages.py")
        # The tables of mutants tell `cargo first` where to search.
        inputs += ("spec/mutants",) if "cargo first" in code else (*OF_NODE, "conf", "examples/work_queue")
        if code:
            jobs.append(rust(f"tutorial:{str(page).removeprefix('docs/')}", inputs, f"{run} {page}", version=code))
    return jobs


def catalogue() -> list[Job]:
    """Every deep job. Among equally stale ones, the earlier runs first."""
    # The tests of the check that `cargo test` leaves out. `--lib` overrides `test = false`, and
    # would optimise the rules and the engine a second time.
    slow_tests = (
        "cargo test --lib --test spec --workspace --exclude paxos-rules --exclude paxos-engine "
        "--exclude paxos-harness --exclude work-queue --config profile.dev.package.paxos-spec.opt-level=1"
    )
    harness, packaging = (BUILD_HARNESS,), ("packaging/crates", "packaging/test-checked")
    original = (*OF_CONSENSUS, "spec/original", *(f"spec/src/{tool}/original.rs" for tool in ("catalogues", "cli")))
    removal = [entry for _, _, entry in written("spec/mutants") if entry["name"] == "no-promises-after-removal"]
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
            "FUZZ_CASES=1000000 cargo test --tests bbolt::tests",
            builds=("cargo test --tests --no-run",),
        ),
        search("original", original, f"{CHECK} original", builds=(BUILD_CHECK,)),
        # The default scopes again, by stateright's own checker and with another salt.
        search(
            "stateright",
            OF_SEARCH,
            f"{CHECK} {'' if other_compiler() else '--verify '}--salt 1 --breadth-first",
            builds=build_and_record(),
        ),
        # Both have the same seed: a violation with the mutant counts only if there is none without it.
        search(
            "combinations",
            (*OF_CONSENSUS, *MUTANTS_TOOL, "spec/src/cli/combinations.rs"),
            f"{CHECK} simulate --seconds 300",
            f'CARGO_BUILD_BUILD_DIR="$PWD/{MUTANTS_CACHE}" {CHECK} mutants --simulate no-promises-after-removal',
            version=without_descriptions(removal),
            builds=(BUILD_CHECK, SEED_MUTANTS_CACHE),
        ),
        rust("fire:soak", OF_HARNESS, f"{BUILT}/soak --seconds 20 --nodes 5 --seed 1 --quiet", builds=harness),
        # Without traces, nodes are faster.
        rust("fire:untraced", OF_HARNESS, f"{BUILT}/soak --seconds 60 --untraced --seed 2 --quiet", builds=harness),
        rust("fire:moves", OF_HARNESS, f"{BUILT}/moves --times 10 --seed 1 --quiet", builds=harness),
        rust("fire:accidents", OF_HARNESS, f"{BUILT}/moves --accidents --times 27 --seed 1 --quiet", builds=harness),
        rust("fire:simulation", OF_HARNESS, f"{BUILT}/simulate --seed 1000 --lives 1000", builds=harness),
        rust(
            "fire:power-cuts",
            (*OF_NODE, "tests/faults/power_cuts.py", "tests/faults/power_cuts.c", "tests/launcher.py"),
            *(f"tests/faults/power_cuts.py {run}" for run in ("--seed 1", "--seed 2 --small-journal", "--without-sync")),
            builds=("cargo build --bins",),
        ),
        rust(
            "reopening",
            OF_NODE,
            "STORAGE_SEEDS=20 cargo test --tests storage::tests::maxima",
            builds=("cargo test --tests --no-run",),
        ),
        *upgrades(),
        *etcd(),
        rust(
            "slow_tests",
            (*OF_EXPLORER, "spec/tests", "spec/tla"),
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
        *tutorial(),
        rust(
            "browser",
            (*OF_EXPLORER, "spec/tests/browser.py", "spec/tests/layout.js", "tests/data/released/06fb914.tar.xz"),
            "spec/tests/browser.py",
            builds=(BUILD_CHECK,),
            installs=apt("command -v chromedriver", "chromium chromium-driver"),
        ),
        *(
            rust(
                f"console:{name}",
                (*OF_NODE, CONSOLE, *OF_CONSOLE_TESTS, "tests/faults/src/shim.c"),
                f"tests/console/{name}.py",
                builds=("cargo build --bins",),
                installs=apt("command -v chromedriver", "chromium chromium-driver"),
            )
            for name in ("daily", "faults", "keys")
        ),
        Job("monitoring", ("packaging/monitoring/test",), ("packaging/monitoring",)),
        rust(
            "rustdoc",
            (*OF_HARNESS, *OF_CHECK, "examples/work_queue"),
            "RUSTDOCFLAGS='-D warnings' cargo doc --workspace --no-deps --locked",
            counts=Counts.TEXT,
        ),
        rust("packages", (".",), "packaging/test", counts=Counts.TEXT, builds=("cargo build --bins",)),
        rust(
            "checked",
            (*CONSENSUS, "model/build.rs", "model/store", "model/storage", "build.rs", "crates/digest", *packaging),
            "packaging/test-checked",
        ),
        # The benchmark is a workspace of its own, which nothing else compiles.
        rust(
            "benches",
            ("benches", "tests/launcher.py", "tests/harness/src/launcher.rs", "clippy.toml", "rustfmt.toml"),
            "benches/delayed --help",
            "python3 benches/growth --help",
            "cargo fmt --manifest-path benches/Cargo.toml --check",
            "cd benches && cargo clippy --all-targets --locked -- -D warnings",
            counts=Counts.TEXT,
            installs=apt(
                "command -v protoc && [ -f /usr/include/google/protobuf/descriptor.proto ]",
                "protobuf-compiler libprotobuf-dev",
            ),
        ),
        Job("proof", ("spec/proof/run",), ("spec/proof", "spec/tla")),
        *scopes(),
        *mutants(),
        *mutation(),
        *tlc(),
        *node_mutants(),
    ]
