"""Known failures of other tools' kill mechanisms, tested on real processes.

A test anywhere in tests/ that is named `complaint_NN` covers the upstream report with that number:

01: chaos-mesh#847; 02: chaos-mesh#834; 03: chaos-mesh#5060; 04: chaos-mesh#4955; 05: chaos-mesh#4392;
06: chaos-mesh#2689; 07: chaos-mesh#4286; 08: chaosd#146; 09: chaosd#32; 10: chaosblade#152; 11: chaosblade#604;
12: litmus#3704; 13: litmus#4991; 14: litmus#932; 15: benchmark-operator#525; 16: krknctl#126; 17: stress-ng#151;
18: stress-ng#370; 19: fio#1004; 20: kubernetes#98718, kubernetes#88613; 21: kubernetes#110543; 22: rke2#7824;
23: containerd#8285, moby#43491; 24: krkn#1495; 25: krkn#1137; 26: krkn-hub#162; 27: chaostoolkit#176,
chaostoolkit#258; 28: chaostoolkit#210; 30: chaos-mesh#4827; 31: chaos-mesh#2449; 33: chaos-controller#495;
34: openraft#1976; 35: openraft#1965; 36: powerfulseal#260; 37: containerd#12560; 38: krkn#408, krkn#431;
39: krkn#842; 40: krkn#1226; 41: krkn#402; 42: chaos-controller#375; 43: litmus#3397; 44: litmus-go#532;
45: chaos-mesh#1931, chaos-mesh#4945; 46: chaos-mesh#3846; 47: benchmark-operator#705; 48: ocs-ci#4807;
49: kube-monkey#115; 50: powerfulseal#291, powerfulseal#306.
"""

import os
import shlex
import shutil
import signal
import subprocess
from collections.abc import Sequence
from functools import partial
from pathlib import Path

import pytest

from stressor.access.kube.job import MARK_MOUNT, PEER
from stressor.access.ssh.base import Completed
from stressor.base.model.outcomes import PROVEN, HostState
from stressor.measure.registry import WORKLOADS, get_workload
from stressor.measure.workloads.pod_rate import fill
from stressor.safety.abort.kill import evaluate_kill_outcome
from stressor.safety.guard.script import GuardShell, build_kill_command
from tests.safety.guard.client import TIME_LIMIT, run_one_shot_kill, start_guard
from tests.safety.guard.layouts import load_layouts, start_bystanders, start_load
from tests.safety.guard.sandbox import FinalReport, retry_if_disturbed, start_sandbox_host, wait_for_final_report
from tests.safety.guard.trees import FREEZER, eventually, kill_pid, new_run_id, start_process_tree, temporary_cgroup
from tests.support.load_tools import unpack_load_image
from tests.support.sshd import free_port

pytestmark = pytest.mark.slow
IN_PODS = [spec.kind for spec in WORKLOADS if not spec.get_requirements(spec.defaults).on_host]


def test_complaint_02_already_dead_load_is_clean_after_scan(state: Path) -> None:
    run = new_run_id()
    with (
        temporary_cgroup(FREEZER) as group,
        start_process_tree(env_run=run, volume_run=run, cgroups=[group]) as load,
        start_guard(state, GuardShell.AUTO) as client,
    ):
        client.arm(run)
        client.request("2 watch")
        client.wait_for("! watch 2 processes=8")
        for pid in load.pids:
            kill_pid(pid)
        assert eventually(lambda: load.pids == [])
        assert client.request("3 kill test") == "3 ok kill"
        proof = wait_for_final_report(client, 3).proof
        assert (proof.state, proof.stopped) == (HostState.CLEAN, 0)
        assert proof.took_s >= 0.25, "no time for two scans"
        assert run_one_shot_kill(state, run, GuardShell.AUTO)[0] == 0


def test_complaint_03_kill_without_run_id_fails(state: Path, shell: GuardShell) -> None:
    with start_process_tree(env_run=new_run_id(), count=1) as load:
        before = load.pids
        code, lines, _ = run_one_shot_kill(state, "", shell)
        assert (code, load.pids) == (2, before)
    output = "\n".join(lines).encode()
    for exit_code in (code, 0):
        assert evaluate_kill_outcome("n1", Completed(exit_code, output, b"", 0.1)).state is HostState.UNVERIFIED


def test_complaint_04_load_is_found_without_saved_state(state: Path, shell: GuardShell) -> None:
    """The guard dies before it can act, and its state is deleted."""
    run = new_run_id()
    with start_process_tree(env_run=run, volume_run=run) as load:
        with start_guard(state, shell) as client:
            client.arm(run)
            client.request("2 watch")
            client.wait_for("! watch 2 processes=8")
            for pid in client.list_pids():
                os.kill(pid, signal.SIGSTOP)
        shutil.rmtree(state)
        assert len(load.pids) == 8
        code, _, _ = run_one_shot_kill(state, run, shell)
        assert (code, load.pids) == (0, [])


def build_load_command(kind: str, run: str, hold_s: float) -> str:
    """The command line of a kind of load, for sh in the folder that it may write to."""
    spec = get_workload(kind)
    served = bool(spec.get_requirements(spec.defaults).server)
    params = {**spec.defaults, **({"port": free_port()} if served else {})}
    if kind == "pod_rate":
        # At a steady rate, a pod lives for 5 s whatever the hold. A fill's pods run the same command for the hold.
        params[fill.PODS_PARAM] = fill.MIN_PODS

    def format_command(argv: Sequence[str]) -> str:
        args = ("127.0.0.1" if arg == PEER else arg for arg in argv)
        return shlex.join(arg.replace("$(STRESSOR_RUN)", run).replace(MARK_MOUNT, ".") for arg in args)

    server = f"{format_command(spec.get_requirements(params).server)} >/dev/null 2>&1 & sleep 0.5;" if served else ""
    return f'cd "$SCRATCH"; {server} exec {format_command(spec.build_command(params, hold_s))} >/dev/null 2>&1'


@pytest.mark.parametrize("kind", [kind for kind in IN_PODS if kind != "api_distributed"])
@pytest.mark.ci
@pytest.mark.lab
@pytest.mark.no_cluster
def test_complaint_08_every_workload_exits_alone_and_on_kill(state: Path, kind: str) -> None:
    """API generators need a pod's token, so tests/e2e/test_api_distributed.py checks both for them."""
    short, long = new_run_id(), new_run_id()
    start_load = partial(start_process_tree, image_root=unpack_load_image())
    with (
        start_load(env_run=short, volume_run=short, script=build_load_command(kind, short, 1)) as brief,
        start_load(env_run=long, volume_run=long, script=build_load_command(kind, long, 50)) as load,
    ):
        assert eventually(lambda: len(load.pids) > 1, within_s=15)
        assert eventually(lambda: brief.pids == [], within_s=15)
        assert load.pids != []
        code, _, _ = run_one_shot_kill(state, long, GuardShell.AUTO)
        assert (code, load.pids) == (0, [])


def test_complaint_09_kill_is_proven_only_when_load_is_gone(state: Path) -> None:
    """The parent cgroup is frozen, so SIGKILL takes effect only after the thaw. One command is enough."""
    run = new_run_id()
    with temporary_cgroup(FREEZER) as group:
        (group / "inner").mkdir()
        frozen = group / "freezer.state"
        with (
            start_process_tree(env_run=run, volume_run=run, cgroups=[group / "inner"]) as load,
            start_guard(state, GuardShell.AUTO) as client,
        ):
            client.arm(run)
            frozen.write_text("FROZEN")
            assert eventually(lambda: frozen.read_text() == "FROZEN\n")
            assert client.request("2 kill test") == "2 ok kill"
            seen = wait_for_final_report(client, 2, frozenset({HostState.SURVIVORS}))
            assert (seen.proof.state, load.pids != []) == (HostState.SURVIVORS, True)
            frozen.write_text("THAWED")
            proof = wait_for_final_report(client, 2).proof
            assert (proof.state in PROVEN, load.pids) == (True, [])
            assert proof.took_s > seen.proof.took_s


AS_NOBODY = """
mount -t proc -o hidepid=2 proc /proc
exec setpriv --reuid 65534 --regid 65534 --clear-groups "$@"
"""


@pytest.mark.parametrize("writable", [False, True])
def test_complaint_10_kill_without_root_is_unverified(tmp_path: Path, *, writable: bool) -> None:
    """A non-root user can neither see nor kill the load, even with a writable state directory."""
    state, run = Path("/dev/shm") / new_run_id() if writable else tmp_path / "state", new_run_id()
    if writable:
        state.mkdir()
        state.chmod(0o1777)
    argv = build_kill_command(run, "test", 0, state_dir=str(state))
    wrapper = ["unshare", "--mount", "--propagation", "private", "sh", "-c", AS_NOBODY, "sh"]
    with start_process_tree(env_run=run, volume_run=run) as load:
        done = subprocess.run([*TIME_LIMIT, *wrapper, *argv], capture_output=True, timeout=30, check=False)
        assert (done.returncode, len(load.pids)) == (4, 8)
    assert evaluate_kill_outcome("n1", Completed(0, done.stdout, b"", 6.0), run).state is HostState.UNVERIFIED
    assert (b"not-root" in done.stdout) is writable
    shutil.rmtree(state, ignore_errors=True)


def kill_after_daemons_exit(state: Path, *names: str) -> tuple[FinalReport, tuple[str, ...]]:
    """On an RKE2 layout, kill the named daemons, then the load. Return the report and any other dead processes."""
    (layout,) = (candidate for candidate in load_layouts() if candidate.name == "rke2-systemd-v2")
    run, folder = new_run_id(), state / new_run_id()
    with start_sandbox_host(layout.view) as host:
        others = dict(start_bystanders(host, layout))
        load = start_load(host, layout, run, folder)
        others |= load.neighbours
        for name in names:
            others.pop(name).end()
        assert all(process.is_alive for process in load.processes)
        _, report = host.run_one_shot_kill(folder / "state", run, GuardShell.AUTO, layout.login)
        assert not any(process.is_alive for process in load.processes)
        return report, tuple(name for name, process in others.items() if not process.is_alive)


def assert_load_killed(state: Path, names: Sequence[str]) -> None:
    report, gone = retry_if_disturbed(lambda: kill_after_daemons_exit(state, *names))
    assert (report.proof.state in PROVEN, gone) == (True, ())


def test_complaint_22_load_is_killed_after_its_services_exit(state: Path) -> None:
    assert_load_killed(state, ("rke2", "containerd", "kubelet"))


def test_complaint_23_load_without_its_shim_is_found(state: Path) -> None:
    assert_load_killed(state, ("containerd-shim",))
