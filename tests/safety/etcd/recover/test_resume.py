"""A recovery that is killed with SIGKILL during R4 and then rerun, with real processes on three hosts."""

import contextlib
import os
import signal
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

import pytest

from stressor.access.ssh.base import CommandOutcome
from stressor.base.model.hosts import Host
from stressor.engine.journal.reader import JournalHeader
from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.model.readings import ClientFiles, Distro, ProcessInfo, RuntimeSocket
from stressor.safety.etcd.recover.checkpoint import load_checkpoint, open_recovery_journal
from stressor.safety.etcd.recover.executor import RecoveryExecutor, RecoveryResult
from stressor.safety.etcd.recover.model import SCRIPT_PATH, NoActionNeeded, RecoveryLevel, RecoveryOptions, RecoveryPlan
from stressor.safety.etcd.recover.step_runner import SshStepRunner
from tests.support import etcd_clusters
from tests.support.recovery_host import CURL, SimulatedHost, SimulatedRemote, read_process_info, wait_until
from tests.support.sshd import is_alive

ACTIONS = ("probe", "hold", "stop", "end", "end-api", "socket", "start", "read", "release")
"""All steps of R4, in order."""
CLIENT_FILES = ClientFiles("/ca", "/cert", "/key")

# A forked copy of the test is killed. The threads that Python warns of are the test runner's.
pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("ignore:This process .* is multi-threaded")]


class KillingRemote(SimulatedRemote):
    """Kills the calling process with SIGKILL right after the given step."""

    def __init__(self, site: SimulatedHost, verb: str) -> None:
        super().__init__(site)
        self._verb = verb

    def run(self, argv: Sequence[str], *, deadline_s: float, stdin: bytes = b"") -> CommandOutcome:
        outcome = super().run(argv, deadline_s=deadline_s, stdin=stdin)
        if argv[2:3] == [self._verb] or argv[2:3] == (self._verb,):
            os.kill(os.getpid(), signal.SIGKILL)
        return outcome


@pytest.fixture
def sites(tmp_path: Path) -> Iterator[list[SimulatedHost]]:
    made = [SimulatedHost(tmp_path / name, name) for name in etcd_clusters.HOSTS]
    try:
        yield made
    finally:
        for site in made:
            site.stop_all()


def observe_stale_member(site: SimulatedHost, stale: ProcessInfo) -> MemberFacts:
    server = int((site.folder / "apiserver.pid").read_text())
    api_server = read_process_info(server) if is_alive(server) else None
    socket = RuntimeSocket(str(site.folder / "c.sock"), served=False)
    return site.build_facts(stale.pid, apiserver=api_server, client_files=CLIENT_FILES, runtime_socket=socket)


def observe_host(site: SimulatedHost, stale: ProcessInfo) -> MemberFacts:
    """Build the facts that a diagnosis would collect: the stale etcd is stopped, and any new one is healthy."""
    # A killed recovery's steps still finish on the other hosts, so a process can end while it is being read.
    while is_alive(stale.pid):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            return observe_stale_member(site, stale)
    now = site.folder / "etcd.pid"
    # A kubelet may be about to write it.
    pid = now.read_text().strip() if now.exists() else ""
    lives = pid != "" and is_alive(int(pid))
    unit = {"unit": "rke2-server.service", "unit_state": site.read_unit_state()}
    maker = etcd_clusters.healthy if lives else etcd_clusters.down
    return maker(site.name, Distro.RKE2, data_dir=str(site.folder / "db"), **unit)


def run_recovery(
    sites: Sequence[SimulatedHost],
    stale: Sequence[ProcessInfo],
    folder: Path,
    connect: Callable[[Host], SimulatedRemote],
) -> RecoveryResult:
    checkpoint = load_checkpoint(folder, time.time())
    ident = "r1" if checkpoint is None else checkpoint.recovery_id
    began_s = time.monotonic()
    header = JournalHeader(ident, "prod", "recover", time.time(), 0.0, "me", "", (), "", os.getpid())
    journal, _ = open_recovery_journal(folder, header, lambda: time.monotonic() - began_s)
    runner = SshStepRunner([site.host for site in sites], lambda host, _: connect(host), SCRIPT_PATH)
    tried = frozenset({(RecoveryLevel.REVIVE, host) for host in etcd_clusters.HOSTS})
    options = RecoveryOptions("prod", ident, attempted=tried)
    executor = RecoveryExecutor(
        runner,
        journal,
        options,
        lambda _: [observe_host(site, item) for site, item in zip(sites, stale, strict=True)],
        60.0,
        sleep=lambda _: time.sleep(0.05),
    )
    return executor.run(checkpoint)


def start_wedged_members(sites: Sequence[SimulatedHost]) -> list[ProcessInfo]:
    """Start a stopped etcd and its API server on each host."""
    stale = []
    for site in sites:
        site.install_program("curl", CURL)
        stale.append(read_process_info(site.start_etcd("deaf")))
        server = site.spawn("kube-apiserver", "-S", "-c", "import time; time.sleep(600)")
        (site.folder / "apiserver.pid").write_text(f"{server.pid}\n")
        os.kill(stale[-1].pid, signal.SIGSTOP)
    return stale


def run_until_killed(verb: str, sites: Sequence[SimulatedHost], stale: Sequence[ProcessInfo], state: Path) -> None:
    """Run a recovery in a child process that is killed after the given step."""
    by_name = {site.name: site for site in sites}
    child = os.fork()
    if child == 0:
        with contextlib.suppress(BaseException):
            run_recovery(sites, stale, state, lambda host: KillingRemote(by_name[host.name], verb))
        os._exit(0)
    _, status = os.waitpid(child, 0)
    assert os.WTERMSIG(status) == signal.SIGKILL


@pytest.mark.parametrize("verb", ACTIONS)
@pytest.mark.ci
def test_i7_recovery_killed_after_any_step_completes_on_rerun(
    sites: list[SimulatedHost], tmp_path: Path, verb: str
) -> None:
    stale, state = start_wedged_members(sites), tmp_path / "state"
    run_until_killed(verb, sites, stale, state)
    by_name = {site.name: site for site in sites}
    result = run_recovery(sites, stale, state, lambda host: SimulatedRemote(by_name[host.name]))
    assert isinstance(result.decision, NoActionNeeded)
    for site, old in zip(sites, stale, strict=True):
        assert site.read_unit_state() == "active"
        assert not is_alive(old.pid)
        # A unit that was started again is not stopped again: that would undo what was done.
        log = [line for line in site.read_systemctl_log() if "rke2-server.service" in line]
        started = next(n for n, line in enumerate(log) if line.startswith("start"))
        assert not [line for line in log[started:] if line.startswith("stop")]


@pytest.mark.ci
def test_i7_timers_restart_all_units_if_the_recovery_never_returns(sites: list[SimulatedHost], tmp_path: Path) -> None:
    """Neither the process nor the network comes back."""
    for site in sites:
        site.env["TIMER_S"] = "3"
    run_until_killed("stop", sites, start_wedged_members(sites), tmp_path / "state")
    assert "inactive" in {site.read_unit_state() for site in sites}
    wait_until(lambda: {site.read_unit_state() for site in sites} == {"active"})


def test_kill_points_cover_every_step_of_r4(sites: list[SimulatedHost]) -> None:
    stale = start_wedged_members(sites)
    facts = [observe_host(site, item) for site, item in zip(sites, stale, strict=True)]
    (plan,) = (item for item in etcd_clusters.decide(*facts) if isinstance(item, RecoveryPlan) and item.level == "R4")
    assert tuple(dict.fromkeys(step.action for step in plan.steps)) == ACTIONS
