"""What a soak reads on its loaded nodes, and its rule for health checks. The hosts are imitated."""

import uuid
from dataclasses import replace
from types import SimpleNamespace

import pytest

from stressor.base.common.soak_results import MAX_START_SPREAD_S
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import StepPart
from stressor.base.model.signals import HEALTH_SIGNAL
from stressor.measure.registry import evaluate_phase
from stressor.measure.soak.objective import report_failing_services
from stressor.measure.workloads.base.analysis import Silence, TimeWindow
from stressor.measure.workloads.base.leftovers import LeftoverCount, LeftoverKind, report_leftovers
from tests.measure.soak.test_analysis import build_soak
from tests.measure.soak.test_events import START_S, UPTIME_S
from tests.measure.soak.test_leftovers_script import get_uid
from tests.support.phase_evidence import build_series

CHURN = (StepPart("pod_rate", ("n1",), {"starts_per_s": 0.2}, 570.0),)
HOLD_END_S = 630


def describe_pod(number, *, runs=("pause", "load"), keeps=tuple(LeftoverKind)):
    """Return the host's lines for a pod that has the processes `runs`."""
    uid, sandbox = get_uid(number), f"{number:064x}"
    cgroup = f"pod{uid}"
    lines = []
    if "pause" in runs:
        lines.append(f"member=/proc/{number}1/cgroup:0::/kubepods/{cgroup}/{sandbox}")
    if "load" in runs:
        lines.append(f"member=/proc/{number}2/cgroup:0::/kubepods/{cgroup}/{'f' * 64}")
        lines.append(f"mount=/var/lib/kubelet/pods/{uid}/volumes/kubernetes.io~projected/token")
    by_kind = {
        LeftoverKind.SHIMS: [f"shim=/proc/{number}0/cmdline", f"shim_id=/proc/{number}0/cmdline:{sandbox}"],
        LeftoverKind.CGROUPS: [f"cgroup={cgroup}"],
        LeftoverKind.MOUNTS: [f"mount=/run/containerd/io.containerd.runtime.v2.task/k8s.io/{sandbox}/rootfs"],
    }
    return lines + [line for kind in keeps for line in by_kind[kind]]


def test_short_soak_with_too_few_readings_is_not_inconclusive():
    step = SimpleNamespace(held=TimeWindow(0.0, 60.0), stopped=False, decode_facts=lambda *_: [])
    assert [(item.severity, item.code) for item in report_leftovers(step, "n1")] == [(Verdict.PASS, "soak-too-short")]


def test_soak_of_the_advised_length_is_checked_although_a_node_started_late():
    counts = [LeftoverCount("n1", kind, 0, "") for kind in LeftoverKind] * 12
    step = SimpleNamespace(held=TimeWindow(0.0, 178.9), stopped=False, decode_facts=lambda *_: counts)
    (too_short,) = report_leftovers(step, "n1")
    advised_s = float(too_short.advice.removeprefix("soak for at least ").removesuffix(" s"))
    step.held = TimeWindow(MAX_START_SPREAD_S, advised_s)
    assert [item.code for item in report_leftovers(step, "n1")] == ["pod-leftovers"]


def test_i12_growth_that_a_short_soak_saw_fails_it():
    counts = [LeftoverCount("n1", kind, count, "x") for kind in LeftoverKind for count in range(0, 30, 3)]
    step = SimpleNamespace(held=TimeWindow(0.0, 150.0), stopped=False, decode_facts=lambda *_: counts)
    assert [item.severity for item in report_leftovers(step, "n1")] == [Verdict.FAIL] * 3 + [Verdict.PASS]


def run_churn(soak, list_lines):
    """Return the findings on leftovers. `list_lines` takes the number of pods that have ended."""
    soak.parts, soak.hold_s = CHURN, 600.0
    for at_s in range(START_S, HOLD_END_S, 5):
        soak.logs["n1"] = [*describe_pod(1), *list_lines((at_s - START_S) // 5)]
        soak.run_until(at_s)
    soak.finish(HOLD_END_S)
    findings = evaluate_phase(soak.build_evidence(parts=CHURN)).findings
    return [(finding.severity, finding.text) for finding in findings if finding.code.startswith("pod-leftovers")]


def describe_pods(numbers, **options):
    return [line for number in numbers for line in describe_pod(number + 10, **options)]


@pytest.mark.parametrize("kind", LeftoverKind)
@pytest.mark.parametrize(("first", "every"), [(0, 1), (0, 10), (70, 1)], ids=["each pod", "one in ten", "late"])
def test_leftovers_that_keep_growing_fail_and_are_named(soak, kind, first, every):
    def list_lines(ended):
        soak.collector.add_ended_pod("n1", get_uid(ended - 1 + 10))
        return describe_pods(range(first, ended, every), runs=(), keeps=[kind])

    failure, _ = run_churn(soak, list_lines)
    assert failure[0] is Verdict.FAIL
    assert failure[1].startswith(f"ended pods keep leaving {kind.replace('_', ' ')} on n1")


@pytest.mark.parametrize(
    "list_lines",
    [
        pytest.param(lambda ended: describe_pods(range(ended)), id="another team scales up"),
        pytest.param(lambda ended: describe_pods(range(max(0, ended - 12), ended), runs=()), id="late collection"),
        pytest.param(lambda ended: describe_pods(range(30), runs=()), id="there before"),
        pytest.param(lambda ended: describe_pods(range(30 if ended > 60 else 0), runs=()), id="one event"),
    ],
)
def test_healthy_node_passes(soak, list_lines):
    assert [severity for severity, _ in run_churn(soak, list_lines)] == [Verdict.PASS]


def test_process_that_each_ended_pod_leaves_in_its_cgroup_does_not_make_it_look_alive(soak):
    def list_lines(ended):
        soak.collector.add_ended_pod("n1", get_uid(ended + 10))
        soak.collector.add_ended_pod("n1", str(uuid.uuid4()))
        return describe_pods(range(ended + 1))

    assert [severity for severity, _ in run_churn(soak, list_lines)] == [Verdict.FAIL] * 3 + [Verdict.PASS]
    assert len(soak.collector._ended_uids["n1"]) <= (HOLD_END_S - START_S) // 5


def describe_process(name, pid, started_s):
    stat = " ".join(("S", *["0"] * 18, str(round((UPTIME_S + started_s) * 100))))
    return f"process=102400 1 {pid} ({name}) {stat}"


@pytest.mark.parametrize(
    ("later", "expected"),
    [
        ([("kubelet", 7, -500), ("containerd", 8, -500), ("kubelet", 99, 90)], []),
        ([("kubelet", 70, 90), ("containerd", 8, -500)], ["kubelet restarted"]),
        ([("kubelet", 7, -500), ("containerd", 80, 90)], ["containerd restarted"]),
        ([("containerd", 8, -500)], ["kubelet had exited"]),
    ],
)
def test_restart_of_a_kubelet_or_runtime_fails(soak, later, expected):
    soak.logs["n1"] = [describe_process("kubelet", 7, -500), describe_process("containerd", 8, -500)]
    soak.run_until(100)
    soak.logs["n1"] = [describe_process(*process) for process in later]
    result = evaluate_phase(soak.finish())
    assert [event.text for event in result.events] == expected
    assert result.verdict is (Verdict.FAIL if expected else Verdict.PASS)


def test_control_plane_host_has_its_scheduler_read_and_its_kubelet_watched(soak):
    soak.logs["cp"] = [describe_process("kubelet", 7, -500), describe_process("kube-scheduler", 8, -500)]
    soak.run_until(100)
    soak.logs["cp"][0] = describe_process("kubelet", 70, 90)
    assert evaluate_phase(soak.finish()).has_finding("node-program-restarted")
    assert {"scheduler": {"cp": 100 * 2**20}} in [fact.data for fact in soak.facts]


@pytest.mark.parametrize(
    ("hold_s", "failed", "is_failure"),
    [(300, 3, False), (300, 4, True), (100, 2, False), (100, 3, True), (3000, 4, True)],
)
@pytest.mark.parametrize("bad_value", [0.0, None])
def test_service_must_answer_99_percent_of_each_window(hold_s, failed, is_failure, bad_value):
    values = {30.5 + second: bad_value if second in range(0, 9 * failed, 9) else 1.0 for second in range(hold_s)}
    phase = build_soak(build_series(HEALTH_SIGNAL, "shop", values), held=TimeWindow(30.0, 30.0 + hold_s))
    codes = [finding.code for finding in evaluate_phase(phase).findings if finding.severity is Verdict.FAIL]
    assert codes == ["health-check-missed"] * is_failure


@pytest.mark.parametrize(("silent_hosts", "is_failure"), [(["n1"], True), (["n1", "n2"], False)])
def test_failures_while_every_host_is_silent_are_not_the_services(silent_hosts, is_failure):
    values = {30.5 + second: float(second not in range(70, 74)) for second in range(180)}
    silences = tuple(Silence(host, 100.0, 104.0) for host in silent_hosts)
    phase = replace(build_soak(build_series(HEALTH_SIGNAL, "shop", values)), silences=silences)
    assert len(list(report_failing_services(phase))) == is_failure


@pytest.mark.parametrize("name", ["kube-scheduler", "kube-controller", "etcd"])
@pytest.mark.parametrize(("later", "verdict"), [((9, -500), Verdict.PASS), ((90, 90), Verdict.FAIL)])
def test_restart_of_a_control_plane_program_fails(soak, name, later, verdict):
    soak.logs["cp"] = [describe_process(name, 9, -500)]
    soak.run_until(100)
    soak.logs["cp"] = [describe_process(name, *later)]
    assert evaluate_phase(soak.finish()).verdict is verdict
