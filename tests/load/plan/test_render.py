"""The rendered plan is complete, plain ASCII, and the same in text and JSON."""

import json
import re
from dataclasses import replace

import pytest
from syrupy.assertion import SnapshotAssertion

from stressor.access.kube.job import build_job_name
from stressor.base.common.checks import CheckFinding, CheckLevel, make_unknown_finding
from stressor.base.common.run_options import RunOptions
from stressor.base.model.hosts import Host, Inventory, Role, Route, Transport
from stressor.base.model.plans import BlockDesign, Phase, Plan, Suite
from stressor.engine.controller import schedule
from stressor.engine.signals.registry import SIGNALS
from stressor.load.plan.drift import PlannedCluster
from stressor.load.plan.render import PlanPreview, render_plan_json, render_plan_text
from stressor.measure.workloads.base.spec import build_safety_gates
from tests.support.line_width import find_wide_lines
from tests.support.plan_inputs import NODE

ETCD, API = "http://127.0.0.1:2381/metrics", "https://192.0.2.1:6443"
INVENTORY = Inventory(
    "c",
    (
        Host(
            "cp1",
            (Route("192.0.2.1"), Route("198.51.100.1", 2222, "ops")),
            frozenset({Role.CONTROL_PLANE, Role.WORKER}),
            become=True,
            etcd_metrics_url=ETCD,
            apiserver_url=API,
            scratch_dir="/scratch",
        ),
        Host("w1", (Route("192.0.2.2"),), frozenset({Role.WORKER}), transport=Transport.OPENSSH),
        Host("w2", (Route("192.0.2.3"),), frozenset({Role.WORKER})),
        Host("mgmt", (Route("192.0.2.9"),), frozenset({Role.BYSTANDER}), etcd_metrics_url=ETCD),
    ),
    load_image="image:1",
)
CPU = Phase(
    "warm", "cpu", ("cp1", "w1"), 600.0, 900.0, 5.0, 30.0, params={"load": "50%"},
    steps=({"workers": 1}, {"workers": 8}),
)  # fmt: skip
DISK = Phase(
    "write", "disk", ("cp1", "w1"), 60.0, 120.0,
    params={"host_path": "/scratch", "jobs": 4, "size": "1GiB", "rate_iops": 100},
)  # fmt: skip
EMPTY_DIR = replace(DISK, name="inside", params={"size": "64MiB"})


def build_plan(*phases: Phase, inventory: Inventory = INVENTORY) -> Plan:
    return schedule.build_plan(
        Suite("s", 30.0, phases),
        inventory,
        run="planned",
        image="image:1",
        signals=SIGNALS,
        safety_gates=build_safety_gates(1.0),
    )


def make_preview(*phases: Phase) -> PlanPreview:
    return PlanPreview(
        build_plan(*phases or (CPU, DISK)), INVENTORY, "p.yaml", (), True, RunOptions(phasefile="p.yaml")
    )


REFUSED_PREVIEW = PlanPreview(
    build_plan(CPU),
    INVENTORY,
    "p.yaml",
    ("the worst-case end is too late",),
    False,
    options=RunOptions(phasefile="p.yaml", phases="warm", max_duration="1h"),
    findings=(
        make_unknown_finding("cluster", "", CheckLevel.FAIL, "no answer within 5 s", "kubectl get nodes"),
        CheckFinding("placement", "w1", CheckLevel.WARN, "small", "a smaller load"),
        CheckFinding("placement", "cp1", CheckLevel.PASS, "takes it"),
    ),
    notes=("p.yaml has changed",),
    error_code="max-duration-exceeded",
)


@pytest.mark.parametrize("name", ["sound", "refused"])
def test_text(name: str, snapshot: SnapshotAssertion) -> None:
    output = render_plan_text({"sound": make_preview(), "refused": REFUSED_PREVIEW}[name])
    assert output == snapshot
    assert output.isascii()
    *lines, last = output.splitlines()
    assert find_wide_lines(lines) == []
    assert last.removeprefix("NEXT").lstrip().startswith("stressor ")


@pytest.mark.parametrize("name", ["sound", "refused"])
def test_json(name: str, snapshot: SnapshotAssertion) -> None:
    output = render_plan_json({"sound": make_preview(), "refused": REFUSED_PREVIEW}[name])
    assert output == snapshot
    first = ["schema_version", "verdict", "exit_code", "next_command"]
    assert list(json.loads(output))[:4] == first


def test_repeated_step_takes_one_line() -> None:
    phase = replace(CPU, steps=({},), params={"workers": 2}, turns=BlockDesign(2, 0, {"workers": 1}))
    output = render_plan_text(make_preview(phase))
    assert output.count("  runs: stress-ng") == 3
    repeats = re.findall(r"^STEP      (\d+) same as step (\d+); ends by \d+ s \(", output, re.MULTILINE)
    assert len(repeats) == 12 - 3
    steps = build_plan(phase).steps
    for index, first in repeats:
        assert steps[int(index)].nodes == steps[int(first)].nodes
        assert int(first) < int(index)
    assert "all load (12 steps) ends" in output


def test_every_job_is_named_as_the_run_will_name_it() -> None:
    document = json.loads(render_plan_json(make_preview()))
    expected = [
        build_job_name("r", step, node).replace("stressor-r-", "stressor-RUN-")
        for step in (0, 1, 2)
        for node in ("cp1", "w1")
    ]
    assert [name for step in document["steps"] for name in step["jobs"]] == expected
    assert [text.split(":")[0] for text in document["objects"] if text.startswith("Job ")] == [
        f"Job stressor-RUN/{name}" for name in expected
    ]
    assert document["node_names_are_of"] == "inventory"


def test_job_names_use_hostnames_from_the_api() -> None:
    node = replace(NODE, name="other", hostname="cp1.example", addresses=("192.0.2.1",))
    with_cluster = replace(make_preview(CPU), cluster=PlannedCluster("u", (node,)))
    (first, second), _ = [step["jobs"] for step in json.loads(render_plan_json(with_cluster))["steps"]]
    assert first.endswith(build_job_name("r", 0, "cp1.example")[-9:])
    assert second.endswith(build_job_name("r", 0, "w1")[-9:])
    assert "assume that node names match the inventory" not in render_plan_text(with_cluster)
    assert "assume that node names match the inventory" in render_plan_text(make_preview(CPU))


def test_disk_load_limits_are_shown_as_size_and_rate() -> None:
    output = " ".join(render_plan_text(make_preview(DISK)).split())
    assert "I/O: at most 400 per second, repeatedly on the same 4096 MiB" in output
    assert "hostPath /scratch at /scratch, at most 4096 MiB in files stressor-RUN.*" in output
    output = " ".join(render_plan_text(make_preview(EMPTY_DIR)).split())
    assert "I/O: unlimited rate, repeatedly on the same 80 MiB" in output
    assert "emptyDir stressor-RUN of 80 MiB at /stressor stop:" in output


def test_files_that_cleanup_misses_are_shown_with_the_fix() -> None:
    output = " ".join(render_plan_text(make_preview(DISK)).split())
    assert "files in /scratch on w1; to have cleanup remove them, set scratch_dir: /scratch" in output
    assert "/scratch on cp1" not in output
    assert "a kill leaves" not in render_plan_text(make_preview(EMPTY_DIR))


def test_each_guarded_host_is_listed_with_its_routes() -> None:
    output = render_plan_text(make_preview(CPU))
    assert "  w1 (root@192.0.2.2:22, openssh): worker, runs load\n" in output
    assert "  mgmt (root@192.0.2.9:22, paramiko): bystander\n" in output
    assert "  w2 (" not in output
    guards = json.loads(render_plan_json(make_preview(CPU)))["guards"]
    assert [(g["name"], g["load"]) for g in guards] == [("cp1", True), ("w1", True), ("mgmt", False)]


def test_steps_end_in_order_before_the_plan_deadline() -> None:
    document = json.loads(render_plan_json(make_preview()))
    ends_s = [step["gone_by_s"] for step in document["steps"]]
    assert ends_s == sorted(ends_s)
    assert ends_s == [60 + 30 + 60 + 900, 60 + 30 + 60 + 900 + 30 + 60 + 900, 60 + 30 + 2 * (60 + 900 + 30) + 60 + 120]
    assert ends_s[-1] < document["plan"]["deadline_s"]
    assert "1050 s (17m30s) after the run starts" in render_plan_text(make_preview())


def test_i4_unreachable_api_refuses_the_plan() -> None:
    silent = replace(REFUSED_PREVIEW, errors=(), notes=())
    assert silent.exit_code == 3
    assert silent.next_command == "stressor plan p.yaml --phases warm --max-duration 1h --dry-run=server"
    output = render_plan_text(silent)
    assert "REFUSED   the plan failed its checks" in output
    assert "PLANNED" not in output


def test_recovery_policy_is_shown() -> None:
    assert "RECOVER   off: " in render_plan_text(make_preview(CPU))
    preview = replace(make_preview(CPU), plan=replace(build_plan(CPU), recover_s=600.0))
    assert "RECOVER   auto: " in render_plan_text(preview)
    assert json.loads(render_plan_json(preview))["plan"]["recover_s"] == 600.0


def test_warnings_alone_do_not_refuse() -> None:
    warned = replace(REFUSED_PREVIEW, errors=(), findings=REFUSED_PREVIEW.findings[1:])
    assert warned.exit_code == 0
    assert "PLANNED   nothing was started; the API was read, no host was contacted" in render_plan_text(warned)
    assert warned.next_command == "stressor run p.yaml --phases warm --max-duration 1h"


def test_next_command_runs_the_saved_plan() -> None:
    written = replace(make_preview(), written_to="a plan.json", options=RunOptions(phases="warm"))
    assert written.next_command == "stressor run 'a plan.json'"
    assert "WRITTEN   a plan.json" in render_plan_text(written)


def test_terminal_escapes_are_stripped() -> None:
    odd = replace(REFUSED_PREVIEW, notes=("\x1b[2J",), errors=("\x1b[1m",))
    assert "\x1b" not in render_plan_text(odd)
