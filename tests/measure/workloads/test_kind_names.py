"""Code outside `workloads` decides from the fields of `Workload`, not from a kind's name."""

import ast
import re
from collections.abc import Iterator

import pytest

from stressor.measure.registry import WORKLOADS_BY_KIND
from tests.support.paths import ROOT

PACKAGE = ROOT / "stressor"
NAMES = "|".join(WORKLOADS_BY_KIND)
CANDIDATE = re.compile(rf'"({NAMES})"|\b(KIND|{NAMES.upper()})\b')
"""Parsing only the modules that match saves seconds."""
EXCEPTIONS = {
    "measure/soak/spec.py": "defines the kind soak",
    "measure/soak/disk_spec.py": "defines the kind soak_disk",
    "measure/soak/workload.py": "registers both",
    "measure/soak/levels.py": "compares resources, which journals store under the key `kind`",
    "measure/soak/inherited_levels.py": "likewise",
    "measure/report/results/assessment/after_hold.py": "reads the throughput and the disk rate that a phase was given",
    "lab/simulation/capacity_runs.py": "builds a simulated phase of each kind, as a phase file does",
    "load/preflight/checks/capacity.py": "limits the rate of the disk kind's fsync probe",
    "load/preflight/checks/image_tools.py": "checks iperf3's version for parallel streams",
    "load/preflight/cluster_collector.py": "asks for the permission that the network collector needs",
    "load/preflight/etcd_access.py": "finds the keys that etcd write load left behind",
    "measure/report/results/phases.py": "derives a soak's levels from CPU and memory results",
    "measure/report/replay/stages.py": "knows that API requests start no process; `status` must not load the registry",
}


def walk_statement(node: ast.AST) -> Iterator[ast.AST]:
    """Yield the nodes of a statement, without those of the statements in its body."""
    yield node
    for child in ast.iter_child_nodes(node):
        if not isinstance(child, ast.stmt):
            yield from walk_statement(child)


def has_kind_name(statement: ast.stmt) -> bool:
    """Words such as "cpu" have other meanings, so a name counts only beside an identifier that contains "kind"."""
    identifiers, words = set(), set()
    for node in walk_statement(statement):
        match node:
            case ast.Name(id=name) if name.isupper():
                identifiers.add(name)
                words.add(name.lower())
            case ast.Name(id=name) | ast.Attribute(attr=name):
                identifiers.add(name)
            case ast.Constant(value=str(text)):
                words.add(text)
    is_about_kinds = any("kind" in name.lower() for name in identifiers)
    return "KIND" in identifiers or (is_about_kinds and not WORKLOADS_BY_KIND.keys().isdisjoint(words))


def list_lines_with_kind_names(source: str) -> list[int]:
    return [node.lineno for node in ast.walk(ast.parse(source)) if isinstance(node, ast.stmt) and has_kind_name(node)]


@pytest.mark.parametrize(
    ("source", "lines"),
    [
        ("if step.kind != 'api':\n    pass", [1]),
        ("is_ramp = kind in (CPU, MEMORY)", [1]),
        ("is_idle = name == density_spec.KIND", [1]),
        ("REPEATABLE_KINDS = frozenset({'cpu'})", [1]),
        ("phase.kind.startswith('soak')", [1]),
        ("match step.kind:\n    case 'disk':\n        pass", [1]),
        ("if step.kind in SOAK_KINDS:\n    cores = requests['cpu']", []),
    ],
)
def test_kind_names_are_found(source: str, lines: list[int]) -> None:
    assert list_lines_with_kind_names(source) == lines


def test_only_listed_modules_name_a_kind() -> None:
    lines_by_module = {}
    for path in PACKAGE.rglob("*.py"):
        source = path.read_text()
        if (
            path.is_relative_to(PACKAGE / "measure/workloads")
            or "kind" not in source.lower()
            or not CANDIDATE.search(source)
        ):
            continue
        if lines := list_lines_with_kind_names(source):
            lines_by_module[str(path.relative_to(PACKAGE))] = lines
    unlisted = {module: lines for module, lines in lines_by_module.items() if module not in EXCEPTIONS}
    assert unlisted == {}, "add a field to Workload, and decide from that"
    assert EXCEPTIONS.keys() - lines_by_module.keys() == set(), "remove these from EXCEPTIONS"
