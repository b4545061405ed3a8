"""The use of inotify instances and of the conntrack table, from the host script to the assessment."""

import ctypes
import os
import subprocess
from dataclasses import replace
from types import SimpleNamespace

import pytest

from stressor.access.ssh.base import Completed
from stressor.base.common.framing import build_script_argv, parse_facts
from stressor.base.model.outcomes import Verdict
from stressor.base.model.plans import StepPart
from stressor.measure.registry import evaluate_phase
from stressor.measure.report.model import Requirements
from stressor.measure.report.results.assessment.demand import RunPhase
from stressor.measure.report.results.assessment.model import Status
from stressor.measure.report.results.assessment.observations import observe_phase
from stressor.measure.report.results.assessment.required import Need
from stressor.measure.soak.kernel_limits import CONNTRACK, INOTIFY, KERNEL_LIMITS_SCRIPT, parse_kernel_limits
from tests.support.crowded_host import SHELLS
from tests.support.host_tree import HostTree

ARGV = build_script_argv("soak", KERNEL_LIMITS_SCRIPT)
CODES = ("inotify-instances-high", "conntrack-table-high", "kernel-limits-unknown")
FILL = StepPart("pods_held", ("n1", "n2"), {}, 180.0, fill_s=60.0)


def build_output(root=10, other=0, entries=100, status="2"):
    users = "inotify_user=0\n" * root + "inotify_user=1000\n" * other
    inotify = f"inotify_max=128\nsees_all_processes=yes\n{users}listing_status={status}\n"
    return f"{inotify}conntrack_max=1000\nconntrack_count={entries}\n"


def parse_output(text):
    return {usage.setting: (usage.used, usage.limit) for usage in parse_kernel_limits("n1", parse_facts("soak", text))}


@pytest.mark.parametrize("shell", SHELLS)
def test_script_counts_this_machines_instances(shell):
    argv = (*(("busybox", "sh") if shell == "busybox" else (shell,)), *ARGV[1:])
    descriptors = [ctypes.CDLL(None).inotify_init() for _ in range(5)]
    try:
        output = subprocess.run(argv, capture_output=True, text=True, check=True).stdout
    finally:
        for descriptor in descriptors:
            os.close(descriptor)
    assert parse_facts("soak", output).get_all("inotify_user").count(str(os.geteuid())) >= 5
    assert CONNTRACK in parse_output(output)


@pytest.mark.parametrize("shell", SHELLS)
def test_script_tells_a_missing_module_from_what_it_cannot_read(tmp_path, shell):
    node = HostTree(tmp_path, shell)
    node.write("proc/sys/fs/inotify/max_user_instances", "128\n")
    (tmp_path / "proc/1/fd").mkdir()
    for number, target in enumerate(("anon_inode:inotify", "socket:[7]", "anon_inode:inotify")):
        (tmp_path / f"proc/1/fd/{number}").symlink_to(target)
    assert parse_output(node.run(ARGV)) == {}
    (tmp_path / "proc/1/exe").symlink_to("/sbin/init")
    node.write("proc/sys/net/core/somaxconn", "4096\n")
    assert parse_output(node.run(ARGV)) == {INOTIFY: (2, 128), CONNTRACK: (0, 0)}
    node.write("proc/sys/net/netfilter/nf_conntrack_max", "1000\n")
    assert CONNTRACK not in parse_output(node.run(ARGV))
    node.write("proc/sys/net/netfilter/nf_conntrack_count", "800\n")
    assert parse_output(node.run(ARGV))[CONNTRACK] == (800, 1000)


def hold_pods(run, output, *, drain_s=210, **changes):
    """Return the times and hosts of the readings, and the soak's result. Only n1 answers with `output`."""
    readings, connect = [], run.connect

    def connect_with_limits(host):
        def run_script(argv, **_):
            text = connect(host).run().stdout.decode()
            if KERNEL_LIMITS_SCRIPT in argv[2]:
                readings.append((run.at_s, host.name))
                text = text.replace("end soak", f"{output if host.name == 'n1' else build_output()}end soak")
            return Completed(0, text.encode(), b"", 0.1)

        return SimpleNamespace(run=run_script, close=lambda: None)

    run.collector.connect = connect_with_limits
    state = run.story.state
    step = replace(state.step, warm_up_s=5.0, hold_s=180.0, **changes)
    plan = replace(state.plan, guarded=("n1", "n2", "cp"))
    for at_s in range(run.at_s, 211, 5):
        run.at_s = at_s
        is_draining = run.at_s >= drain_s
        run.observe(SimpleNamespace(stop=None, stage=state.stage, step=step, plan=plan, is_draining=is_draining))
    run.observe(run.story.report_finished("n1").report_finished("n2").state)
    return sorted(readings), evaluate_phase(run.build_evidence())


def list_codes(result):
    return [finding.code for finding in result.findings if finding.code in CODES]


@pytest.mark.parametrize("changes", [{"params": {"need": True}}, {"parts": (FILL,)}], ids=["need", "fill"])
@pytest.mark.parametrize(
    ("output", "codes"),
    [
        (build_output(root=96, other=96, entries=750), []),
        (build_output(other=97), ["inotify-instances-high"]),
        (build_output(entries=751), ["conntrack-table-high"]),
        (build_output(status="124"), ["kernel-limits-unknown"]),
        (build_output(entries="x"), ["kernel-limits-unknown"]),
    ],
    ids=["at the limit", "inotify", "conntrack", "listing stopped", "malformed"],
)
def test_high_use_is_a_fix_and_unknown_use_a_remark(soak, changes, output, codes):
    readings, result = hold_pods(soak, output, **changes)
    assert [host for _, host in readings] == ["n1", "n2"]
    assert (result.verdict, list_codes(result)) == (Verdict.PASS, codes)
    for observation in observe_phase(RunPhase("r1", result), Need(Requirements(), ())):
        if observation.code in CODES:
            assert observation.status is Status.MET
            assert observation.is_remark is (observation.code == "kernel-limits-unknown")


def test_i10_soak_without_held_pods_reads_nothing(soak):
    readings, result = hold_pods(soak, build_output(root=128))
    assert (readings, list_codes(result)) == ([], [])


def test_i11_nodes_that_are_being_drained_are_not_read(soak):
    readings, result = hold_pods(soak, build_output(), drain_s=60, parts=(FILL,))
    assert (readings, set(list_codes(result))) == ([], {"kernel-limits-unknown"})
