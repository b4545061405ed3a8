"""Known failures of other tools' kill mechanisms, tested on real processes. The numbers refer to docs/complaints.md."""

import os
import shlex
import shutil
import signal
import subprocess
from collections.abc import Sequence
from pathlib import Path

import pytest

from stressor.engine.abort import judge
from stressor.guard.script import Shell, kill_argv
from stressor.model import PROVEN, HostState
from stressor.remote.base import Completed
from stressor.workloads import WORKLOADS, get_workload
from stressor.workloads.job import MARK_MOUNT
from stressor.workloads.needs import PEER
from tests.guard.client import BOUND, cold_kill, guard
from tests.guard.layouts import layouts, put_bystanders, put_load
from tests.guard.played import LastWord, last_word, played_host, undisturbed
from tests.guard.trees import FREEZER, cgroup, end, eventually, fresh_run, tree
from tests.sshd import free_port

pytestmark = pytest.mark.slow
IN_PODS = [one.KIND for one in WORKLOADS if not one.get_requirements(one.DEFAULTS).on_host]


def test_complaint_02_load_that_is_dead_already_is_success_after_a_scan(state: Path) -> None:
    run = fresh_run()
    with (
        cgroup(FREEZER) as group,
        tree(env_run=run, volume_run=run, cgroups=[group]) as load,
        guard(state, Shell.AUTO) as client,
    ):
        client.arm(run)
        client.ask("2 watch")
        client.wait_for("! watch 2 processes=8")
        for pid in load.pids:
            end(pid)
        assert eventually(lambda: load.pids == [])
        assert client.ask("3 kill test") == "3 ok kill"
        proof = last_word(client, 3).proof
        assert (proof.state, proof.stopped) == (HostState.CLEAN, 0)
        assert proof.took_s >= 0.25, "no time for two scans"
        assert cold_kill(state, run, Shell.AUTO)[0] == 0


def test_complaint_03_a_kill_without_a_name_is_no_success(state: Path, shell: Shell) -> None:
    with tree(env_run=fresh_run(), count=1) as load:
        before = load.pids
        code, lines, _ = cold_kill(state, "", shell)
        assert (code, load.pids) == (2, before)
    said = "\n".join(lines).encode()
    for told in (code, 0):
        assert judge("n1", Completed(told, said, b"", 0.1)).state is HostState.UNVERIFIED


def test_complaint_04_load_is_found_when_all_that_was_known_of_it_is_gone(state: Path, shell: Shell) -> None:
    """The guard dies before it can act, and its state is deleted."""
    run = fresh_run()
    with tree(env_run=run, volume_run=run) as load:
        with guard(state, shell) as client:
            client.arm(run)
            client.ask("2 watch")
            client.wait_for("! watch 2 processes=8")
            for pid in client.children():
                os.kill(pid, signal.SIGSTOP)
        shutil.rmtree(state)
        assert len(load.pids) == 8
        code, _, _ = cold_kill(state, run, shell)
        assert (code, load.pids) == (0, [])


def command(kind: str, run: str, hold_s: float) -> str:
    """The command line of a kind of load, for sh in the folder that it may write to."""
    one = get_workload(kind)
    served = bool(one.get_requirements(one.DEFAULTS).server)
    params = {**one.DEFAULTS, **({"port": free_port()} if served else {})}

    def told(argv: Sequence[str]) -> str:
        words = ("127.0.0.1" if word == PEER else word for word in argv)
        return shlex.join(word.replace("$(STRESSOR_RUN)", run).replace(MARK_MOUNT, ".") for word in words)

    server = f"{told(one.get_requirements(params).server)} >/dev/null 2>&1 & sleep 0.5;" if served else ""
    return f'cd "$SCRATCH"; {server} exec {told(one.build_command(params, hold_s))} >/dev/null 2>&1'


@pytest.mark.parametrize("kind", IN_PODS)
@pytest.mark.ci
def test_complaint_08_each_kind_of_load_ends_by_itself_and_by_a_kill(state: Path, kind: str) -> None:
    short, long = fresh_run(), fresh_run()
    with (
        tree(env_run=short, volume_run=short, script=command(kind, short, 1)) as brief,
        tree(env_run=long, volume_run=long, script=command(kind, long, 50)) as load,
    ):
        assert eventually(lambda: len(load.pids) > 1, within_s=15)
        assert eventually(lambda: brief.pids == [], within_s=15)
        assert load.pids != []
        code, _, _ = cold_kill(state, long, Shell.AUTO)
        assert (code, load.pids) == (0, [])


def test_complaint_09_a_kill_is_over_when_its_load_is_gone_and_not_when_it_was_sent(
    state: Path,
) -> None:
    """The parent cgroup is frozen, so SIGKILL takes effect only after the thaw. One command is enough."""
    run = fresh_run()
    with cgroup(FREEZER) as group:
        (group / "inner").mkdir()
        frozen = group / "freezer.state"
        with (
            tree(env_run=run, volume_run=run, cgroups=[group / "inner"]) as load,
            guard(state, Shell.AUTO) as client,
        ):
            client.arm(run)
            frozen.write_text("FROZEN")
            assert eventually(lambda: frozen.read_text() == "FROZEN\n")
            assert client.ask("2 kill test") == "2 ok kill"
            seen = last_word(client, 2, frozenset({HostState.SURVIVORS}))
            assert (seen.proof.state, load.pids != []) == (HostState.SURVIVORS, True)
            frozen.write_text("THAWED")
            proof = last_word(client, 2).proof
            assert (proof.state in PROVEN, load.pids) == (True, [])
            assert proof.took_s > seen.proof.took_s


AS_NOBODY = """
mount -t proc -o hidepid=2 proc /proc
exec setpriv --reuid 65534 --regid 65534 --clear-groups "$@"
"""


@pytest.mark.parametrize("writable", [False, True])
def test_complaint_10_a_kill_by_somebody_who_is_not_root_is_no_success(tmp_path: Path, *, writable: bool) -> None:
    """A non-root user can neither see nor kill the load, even with a writable state directory."""
    state, run = Path("/dev/shm") / fresh_run() if writable else tmp_path / "state", fresh_run()
    if writable:
        state.mkdir()
        state.chmod(0o1777)
    argv = kill_argv(run, "test", 0, state_dir=str(state))
    own = ["unshare", "--mount", "--propagation", "private", "sh", "-c", AS_NOBODY, "sh"]
    with tree(env_run=run, volume_run=run) as load:
        done = subprocess.run([*BOUND, *own, *argv], capture_output=True, timeout=30, check=False)
        assert (done.returncode, len(load.pids)) == (4, 8)
    assert judge("n1", Completed(0, done.stdout, b"", 6.0), run).state is HostState.UNVERIFIED
    assert (b"not-root" in done.stdout) is writable
    shutil.rmtree(state, ignore_errors=True)


def after_the_end_of(state: Path, *names: str) -> tuple[LastWord, tuple[str, ...]]:
    """On an RKE2 layout, kill the named daemons, then the load. Return the report and any other dead processes."""
    (layout,) = (one for one in layouts() if one.name == "rke2-systemd-v2")
    run, folder = fresh_run(), state / fresh_run()
    with played_host(layout.view) as host:
        others = dict(put_bystanders(host, layout))
        load = put_load(host, layout, run, folder)
        others |= load.neighbours
        for name in names:
            others.pop(name).end()
        assert all(process.lives for process in load.processes)
        _, word = host.cold_kill(folder / "state", run, Shell.AUTO, layout.login)
        assert not any(process.lives for process in load.processes)
        return word, tuple(name for name, process in others.items() if not process.lives)


def check_dead(state: Path, names: Sequence[str]) -> None:
    word, gone = undisturbed(lambda: after_the_end_of(state, *names))
    assert (word.proof.state in PROVEN, gone) == (True, ())


def test_complaint_22_load_outlives_the_service_that_began_it_and_not_an_abort(
    state: Path,
) -> None:
    check_dead(state, ("rke2", "containerd", "kubelet"))


def test_complaint_23_load_without_its_shim_is_found(state: Path) -> None:
    check_dead(state, ("containerd-shim",))
