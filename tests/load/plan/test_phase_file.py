"""Loading phase files, and reporting every error with its line."""

from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

import pytest

from stressor.base.errors import ConfigError
from stressor.base.model.hosts import Host, Inventory, Role, Route
from stressor.base.model.plans import ParamValue, Suite
from stressor.base.model.signals import Comparison, Gate, GateAction, SignalSpec, SignalSubject
from stressor.load.plan.phase_file import load_suite
from stressor.measure.registry import get_workload
from stressor.measure.workloads.base.spec import ParamError


def validate_two_params(params: Mapping[str, ParamValue]) -> tuple[ParamError, ...]:
    unknown = [ParamError(f"unknown parameter `{key}`", (key,)) for key in params if key not in ("workers", "load")]
    if not isinstance(params.get("workers"), int):
        unknown.append(ParamError("`workers` must be a whole number", ("workers",)))
    return tuple(unknown)


FAKE_WORKLOAD = replace(get_workload("cpu"), validate_params=validate_two_params)


SIGNALS = (
    SignalSpec("etcd_wal_fsync_slow_count", SignalSubject.ETCD, 1.0, "slow fsyncs"),
    SignalSpec("psi_cpu_some_ratio", SignalSubject.HOST, 1.0, "cpu pressure"),
    SignalSpec("etcd_wal_fsync_p99_s", SignalSubject.ETCD, 1.0, "fsync"),
)


def make_host(name: str, role: Role) -> Host:
    return Host(name, (Route("10.0.0.1"),), frozenset({role}))


INVENTORY = Inventory(
    "lab",
    (
        make_host("node1", Role.CONTROL_PLANE),
        make_host("node2", Role.WORKER),
        make_host("node3", Role.WORKER),
        make_host("other", Role.BYSTANDER),
    ),
)
GOOD = """\
suite: demo
baseline: 5s
phases:
  - name: cpu
    kind: cpu
    placement: {nodes: [node1, node2]}
    warm_up: 2s
    hold: 10s
    cool_down: 1m30s
    deadline: 60s
    params: {workers: 1, load: 50%}
    steps: [{load: 25%}, {load: 50%}]
    gates:
      - {signal: etcd_wal_fsync_slow_count, above: 0, action: stop}
      - {signal: psi_cpu_some_ratio, above: 60%, hold: 10s, window: 30s, action: warn}
      - {signal: etcd_wal_fsync_p99_s, below: 250ms}
"""


def load_text(path: Path, text: str, inventory: Inventory | None = INVENTORY) -> Suite:
    path = path / "p.yaml"
    path.write_text(text)
    return load_suite(path, inventory=inventory, signals=SIGNALS, workloads=(FAKE_WORKLOAD,))


def list_errors(path: Path, text: str, inventory: Inventory | None = INVENTORY) -> list[str]:
    with pytest.raises(ConfigError) as raised:
        load_text(path, text, inventory)
    return [line.removeprefix(f"{path}/") for line in raised.value.problems]


def test_valid_file_is_loaded_into_a_suite(tmp_path: Path) -> None:
    suite = load_text(tmp_path, GOOD)
    (phase,) = suite.phases
    assert (suite.name, suite.baseline_s) == ("demo", 5.0)
    assert suite.source_path == str(tmp_path / "p.yaml")
    assert (phase.name, phase.kind, phase.nodes) == ("cpu", "cpu", ("node1", "node2"))
    assert (phase.warm_up_s, phase.hold_s, phase.cool_down_s, phase.deadline_s) == (2, 10, 90, 60)
    assert phase.params == {"workers": 1, "load": "50%"}
    assert [dict(step) for step in phase.steps] == [{"load": "25%"}, {"load": "50%"}]
    warn, stop = GateAction.WARN, GateAction.STOP
    assert phase.gates == (
        Gate("etcd_wal_fsync_slow_count", Comparison.ABOVE, 0.0, 0.0, 0.0, stop),
        Gate("psi_cpu_some_ratio", Comparison.ABOVE, 0.6, 10.0, 30.0, warn),
        Gate("etcd_wal_fsync_p99_s", Comparison.BELOW, 0.25, 0.0, 0.0, stop),
    )


def test_ten_errors_are_all_reported_with_lines(tmp_path: Path) -> None:
    text = """\
suite: demo
baseline: 5
phases:
  - name: cpu
    kind: cpuu
    placement: {nodes: [node1, nod2]}
    hold: 10s
    hold: 20s
    deadline: 5s
    gates:
      - {signal: psi_cpu_some_rato, above: 60%}
      - {signal: psi_cpu_some_ratio, above: 60}
  - name: cpu
    kind: cpu
    placement: {role: worker}
    hold: 10s
    cooldown: 3s
    params: {workers: 1}
"""
    assert list_errors(tmp_path, text) == [
        "p.yaml:2: `baseline`: `5` is not a duration: write it like 90s, 10m or 2h",
        "p.yaml:5: unknown kind `cpuu` (did you mean `cpu`?)",
        "p.yaml:6: unknown node `nod2` (did you mean `node2`?)",
        "p.yaml:8: duplicate key `hold` (first on line 7)",
        "p.yaml:9: `deadline` of 5s is shorter than warm_up + hold = 10s",
        "p.yaml:11: unknown signal `psi_cpu_some_rato` (did you mean `psi_cpu_some_ratio`?)",
        "p.yaml:12: `above` of `psi_cpu_some_ratio`: `60` is not a percentage: write it like 40%",
        "p.yaml:13: duplicate phase name `cpu` (first on line 4)",
        "p.yaml:13: missing `deadline`",
        "p.yaml:17: unknown key `cooldown` (did you mean `cool_down`?)",
    ]


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        ("hold: 10s\n    cool", "hold: [1]\n    cool", "8: `hold`: `[1]` is not a duration"),
        ("hold: 10s\n    cool", "hold: 0s\n    cool", "8: `hold` must be above 0"),
        ("deadline: 60s", "deadline: 25h", "10: `deadline` exceeds the 24h limit"),
        ("suite: demo", "suite: 12", "1: `suite` must be text"),
        ("suite: demo", "suite: De mo", "1: `suite` must be lower-case"),
        ("kind: cpu", "kind: !vault cpu", "5: a value tagged `!vault` is not supported here"),
        ("load: 50%}\n", "load: [1]}\n", "11: `load` must be text, a number, true or false"),
        ("workers: 1", "workers: x", "11: `workers` must be a whole number"),
        ("{load: 25%}", "{lod: 25%}", "12: unknown parameter `lod`"),
        ("[{load: 25%}, {load: 50%}]", "[]", "12: `steps` must not be empty"),
        ("above: 60%", "above: 60%, below: 1%", "15: a gate needs either `above` or `below`"),
        ("action: stop", "action: halt", "14: `action` is `halt`: use one of warn, stop"),
        ("above: 0,", "", "14: a gate needs either `above` or `below`"),
        ("above: 0,", "above: 1s,", "14: `above` of `etcd_wal_fsync_slow_count`: `1s` is not a number"),
        ("below: 250ms", "below: 250", "16: `below` of `etcd_wal_fsync_p99_s`: `250` is not a dur"),
        ("[node1, node2]", "[node1, node1]", "6: node `node1` is listed twice"),
        ("[node1, node2]", "[other]", "6: cannot place load on `other`: not a control-plane or worker host"),
        ("[node1, node2]", "[]", "6: `nodes` must not be empty"),
        ("{nodes: [node1, node2]}", "{}", "6: `placement` needs either `nodes` or `role`"),
        ("{nodes: [node1, node2]}", "{role: wrker}", "6: cannot place load on role `wrker` (did y"),
        ("{nodes: [node1, node2]}", "{role: bystander}", "6: cannot place load on role `bystander"),
        ("{nodes: [node1, node2]}", "{role: worker, count: 3}", "6: the phase needs 3 of role"),
        ("{nodes: [node1, node2]}", "*here", "6: "),
    ],
)
def test_each_error_is_reported_once_with_its_line(tmp_path: Path, old: str, new: str, expected: str) -> None:
    assert old in GOOD
    errors = list_errors(tmp_path, GOOD.replace(old, new, 1))
    assert [line.startswith(f"p.yaml:{expected}") for line in errors] == [True], errors


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("", ":1: the file is empty"),
        ("suite: a\nphases: [\n", ":3: not valid YAML: "),
        ("suite: a\n  b: c\n", ":2: not valid YAML: mapping values are not allowed here"),
        ("suite: a\x01b\n", ":1: not valid YAML: the character U+0001 in column 9 "),
        (
            "a: 1\n---\nb: 2\n",
            ":2: not valid YAML: expected a single document in the stream, but found another document",
        ),
        ("suite: &s demo\nbaseline: *s\n", ":2: alias `*s` is not supported"),
        ("suite: demo\n<<: {baseline: 5s}\n", ":1: missing `phases`"),
        ("<<: {baseline: 5s}\n", ":1: merge keys and non-text keys are not supported"),
        ("- 1\n", ":1: the file must be a mapping of names to values"),
    ],
)
def test_malformed_file_is_reported(tmp_path: Path, text: str, expected: str) -> None:
    assert list_errors(tmp_path, text)[0].startswith(f"p.yaml{expected}")


def test_missing_or_non_utf8_file_is_an_error(tmp_path: Path) -> None:
    path = tmp_path / "p.yaml"
    with pytest.raises(ConfigError, match="cannot be read: No such file"):
        load_suite(path, inventory=None, signals=(), workloads=())
    path.write_bytes(b"suite: \xff\n")
    with pytest.raises(ConfigError, match=":1: the byte 0xFF in column 8 is not UTF-8"):
        load_suite(path, inventory=None, signals=(), workloads=())


def test_a_role_chooses_nodes_in_inventory_order(tmp_path: Path) -> None:
    by_role = GOOD.replace("{nodes: [node1, node2]}", "{role: worker}")
    assert load_text(tmp_path, by_role).phases[0].nodes == ("node2", "node3")
    with_count = by_role.replace("{role: worker}", "{role: worker, count: 1}")
    assert load_text(tmp_path, with_count).phases[0].nodes == ("node2",)


def test_without_an_inventory_the_file_alone_is_checked(tmp_path: Path) -> None:
    elsewhere = GOOD.replace("[node1, node2]", "[far1]")
    assert load_text(tmp_path, elsewhere, None).phases[0].nodes == ("far1",)
    assert len(list_errors(tmp_path, elsewhere.replace("above: 0", "above: x"), None)) == 1


@pytest.mark.slow
def test_more_than_1000_steps_are_refused(tmp_path: Path) -> None:
    text = GOOD.replace("{load: 25%}, ", "{}, " * 999)
    assert len(load_text(tmp_path, text).phases[0].steps) == 1000
    (error,) = list_errors(tmp_path, text + "  - {name: other}\n")
    assert error.startswith("p.yaml:3: the phases have 1,001 steps (limit 1,000)")


@pytest.mark.parametrize("number", ["0x" + "f" * 5000, "-" + "9" * 400], ids=["hex", "decimal"])
def test_huge_number_is_refused_with_its_line(tmp_path: Path, number: str) -> None:
    errors = list_errors(tmp_path, GOOD.replace("workers: 1", f"workers: {number}"))
    assert f"p.yaml:11: the number `{number[:20]}...` is too large: the limit is 308 digits" in errors
