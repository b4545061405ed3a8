"""Which code a piece of evidence speaks for, as one digest: of other code it says nothing.

The modules are those that the verbs of the trial import, function bodies included, within the rooms
that the evidence is about; the shell pieces in them belong to it.
"""

import ast
import hashlib
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]


@dataclass(frozen=True, slots=True)
class Concern:
    """`verbs` are the modules that the trial runs; `rooms` what of their imports it is about."""

    verbs: tuple[str, ...]
    rooms: tuple[str, ...]


_REBOOTS = (
    "stressor/core/reboots.py",
    "stressor/engine/maintenance/rolling.py",
    "stressor/probes/boot.py",
)
_DECIDER = tuple(
    f"stressor/core/{name}.py" for name in ("run", "proving", "stopping", "state", "thresholds")
)
_COMPARISON = "stressor/core/before_after.py"
CONCERNED: Mapping[str, Concern] = {
    # An hour for each change of the whole core would be too dear: three of its cases are in
    # `make test-all`. What ends the load has to be tried in all of them.
    "abort": Concern(
        ("stressor.cli.run", "stressor.cli.abort"),
        (
            "stressor/guard/",
            "stressor/engine/abort.py",
            "stressor/engine/fleet.py",
            "stressor/engine/sweep.py",
        ),
    ),
    "abort-latency": Concern(
        ("stressor.cli.run",), ("stressor/guard/", "stressor/core/", "stressor/engine/")
    ),
    "cgroup2": Concern(("stressor.guard.script", "stressor.guard.protocol"), ("stressor/guard/",)),
    "crossover": Concern(
        ("stressor.cli.psi_crossover",),
        (*_REBOOTS, "stressor/engine/maintenance/crossover.py", "stressor/probes/outcomes.py"),
    ),
    # What is seen of a member, and how it is judged: the papers, flags and units that only say
    # where to look have their own tests.
    "diagnosis": Concern(
        ("stressor.engine.diagnose",),
        (
            "stressor/core/diagnosis.py",
            "stressor/core/rows.py",
            "stressor/core/symptoms.py",
            "stressor/engine/diagnose.py",
            "stressor/engine/etcd_asks.py",
            "stressor/engine/examine.py",
            "stressor/probes/counters.py",
            "stressor/probes/identity.py",
            "stressor/probes/look.sh",
            "stressor/probes/member_facts.py",
            "stressor/probes/processes.",
        ),
    ),
    # What is a change, and what a night says of it.
    "nightly": Concern(
        ("stressor.cli.nightly",),
        (
            "stressor/cli/nights_store.py",
            "stressor/core/changepoint.py",
            "stressor/core/edivisive.py",
            "stressor/core/outliers.py",
            "stressor/core/student.py",
            "stressor/core/tonight.py",
        ),
    ),
    "hosts": Concern(
        ("stressor.cli.wiring",), (*_DECIDER, "stressor/engine/fleet.py", "stressor/engine/loop.py")
    ),
    "nodes": Concern(
        ("stressor.cli.run",),
        ("stressor/engine/results.py", "stressor/engine/startups.py", "stressor/kube/shape.py"),
    ),
    # What opens something again and again, or keeps it.
    "soak": Concern(
        ("stressor.cli.wiring",),
        (
            "stressor/engine/fleet.py",
            "stressor/engine/sampler.py",
            "stressor/remote/scrape.py",
            "stressor/journal/writing.py",
        ),
    ),
    "page": Concern(("stressor.report.page.render",), ("stressor/report/page/",)),
    "profiles": Concern(
        ("stressor.profiles.decode",),
        ("stressor/profiles/decode.py", "stressor/profiles/wire.py"),
    ),
    "psi": Concern(
        ("stressor.cli.psi_experiment",), (*_REBOOTS, _COMPARISON, "stressor/kube/kubectl.py")
    ),
    "psi-pods": Concern(("stressor.cli.psi_experiment",), (_COMPARISON,)),
    "recovery": Concern(
        ("stressor.cli.recover",),
        (
            "stressor/engine/recover",
            "stressor/core/climbs",
            "stressor/core/ladder",
            "stressor/core/steps",
        ),
    ),
    "scale": Concern(("stressor.core.run", "stressor.journal"), (*_DECIDER, "stressor/journal/")),
    "sim": Concern(("stressor.testing.sim",), (*_DECIDER, "stressor/testing/")),
    "sigkill": Concern(
        tuple(f"stressor.cli.{verb}" for verb in ("run", "abort", "cleanup", "report")),
        ("stressor/guard/", "stressor/engine/", "stressor/journal/", "stressor/cli/"),
    ),
}
"""Evidence name to the code whose change makes it old."""
BEFORE = frozenset({"stressor.cli.hosted", "stressor.cli.inspection"})
"""What a run asks before it begins has answered by then, and has no part in how it ends."""


def digest(name: str) -> str:
    """SHA-256 over the names and bytes of the code that the evidence `name` concerns."""
    found = hashlib.sha256()
    for path in files(name):
        found.update(str(path.relative_to(ROOT)).encode() + b"\0" + path.read_bytes() + b"\0")
    return found.hexdigest()


def files(name: str) -> tuple[Path, ...]:
    """The files that the digest of `name` is over, sorted."""
    concern = CONCERNED[name]
    rooms = (ROOT / "stressor" / room for room in ("guard", "probes"))
    shells = (path for room in rooms for path in room.glob("*.sh"))
    page = (ROOT / "stressor" / "report" / "page").glob("*.*")
    paths = {*shells, *page, *reached(concern.verbs)}
    return tuple(
        path for path in sorted(paths) if str(path.relative_to(ROOT)).startswith(concern.rooms)
    )


def reached(verbs: tuple[str, ...]) -> Iterator[Path]:
    """The files of `verbs` and of all that they import, directly or not."""
    seen: set[str] = set()
    waiting = list(verbs)
    while waiting:
        module = waiting.pop()
        path = None if module in seen | BEFORE else _path(module)
        seen.add(module)
        if path is not None:
            yield path
            waiting += _imports(path)


def _path(module: str) -> Path | None:
    base = ROOT.joinpath(*module.split("."))
    return next((p for p in (base.with_suffix(".py"), base / "__init__.py") if p.exists()), None)


def _imports(path: Path) -> Iterator[str]:
    for node in ast.walk(ast.parse(path.read_text())):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom) and node.module is not None:
            yield node.module
            # `from package import module`: what is no module has no file, and is left out.
            yield from (f"{node.module}.{alias.name}" for alias in node.names)
