"""A recovery that is killed with SIGKILL during R4 and then rerun, with real processes on three hosts."""

import contextlib
import os
import signal
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

import pytest

from stressor.core.ladder import SCRIPT_PATH, NotNeeded, Options, Plan, Rung
from stressor.core.member import ClientFiles, Distro, Executable, MemberFacts, RuntimeSocket
from stressor.engine.recover import Climbed, Climber
from stressor.engine.recover_crew import Crew
from stressor.engine.recover_trail import left_behind, open_trail
from stressor.journal import Header
from stressor.model import Host
from stressor.remote.base import CommandOutcome
from tests.engine.recover_site import CURL, Site, SiteRemote, identity, until
from tests.recovery import clusters as c
from tests.sshd import is_alive

VERBS = ("probe", "hold", "stop", "end", "end-api", "socket", "start", "read", "release")
"""All steps of R4, in order."""
PAPERS = ClientFiles("/ca", "/cert", "/key")

pytestmark = pytest.mark.slow


class Fatal(SiteRemote):
    """Kills the calling process with SIGKILL right after the given step."""

    def __init__(self, site: Site, verb: str) -> None:
        super().__init__(site)
        self._verb = verb

    def run(self, argv: Sequence[str], *, deadline_s: float, stdin: bytes = b"") -> CommandOutcome:
        outcome = super().run(argv, deadline_s=deadline_s, stdin=stdin)
        if argv[2:3] == [self._verb] or argv[2:3] == (self._verb,):
            os.kill(os.getpid(), signal.SIGKILL)
        return outcome


@pytest.fixture
def sites(tmp_path: Path) -> Iterator[list[Site]]:
    made = [Site(tmp_path / name, name) for name in c.HOSTS]
    try:
        yield made
    finally:
        for site in made:
            site.end()


def seen(site: Site, stale: Executable) -> MemberFacts:
    """Build the facts that a diagnosis would collect: the stale etcd is stopped, and any new one is healthy."""
    if is_alive(stale.pid):
        server = int((site.folder / "apiserver.pid").read_text())
        beside = identity(server) if is_alive(server) else None
        socket = RuntimeSocket(str(site.folder / "c.sock"), served=False)
        papers = {"apiserver": beside, "client_files": PAPERS, "runtime_socket": socket}
        return site.facts(stale.pid, **papers)
    now = site.folder / "etcd.pid"
    # A kubelet may be about to write it.
    pid = now.read_text().strip() if now.exists() else ""
    lives = pid != "" and is_alive(int(pid))
    unit = {"unit": "rke2-server.service", "unit_state": site.unit()}
    maker = c.healthy if lives else c.down
    return maker(site.name, Distro.RKE2, data_dir=str(site.folder / "db"), **unit)


def climb(
    sites: Sequence[Site],
    stale: Sequence[Executable],
    folder: Path,
    connect: Callable[[Host], SiteRemote],
) -> Climbed:
    left = left_behind(folder, time.time())
    ident = "r1" if left is None else left.recovery
    began_s = time.monotonic()
    header = Header(ident, "prod", "recover", time.time(), 0.0, "me", "", (), "", os.getpid())
    trail, _ = open_trail(folder, header, lambda: time.monotonic() - began_s)
    crew = Crew([site.host for site in sites], lambda host, _: connect(host), SCRIPT_PATH)
    tried = frozenset({(Rung.REVIVE, host) for host in c.HOSTS})
    options = Options("prod", ident, tried=tried)
    climber = Climber(
        crew,
        trail,
        options,
        lambda _: [seen(site, one) for site, one in zip(sites, stale, strict=True)],
        60.0,
        pause=lambda _: time.sleep(0.05),
    )
    return climber.climb(left)


def wedged(sites: Sequence[Site]) -> list[Executable]:
    """Start a stopped etcd and its API server on each host."""
    stale = []
    for site in sites:
        site.program("curl", CURL)
        stale.append(identity(site.etcd("deaf")))
        server = site.spawn("kube-apiserver", "-S", "-c", "import time; time.sleep(600)")
        (site.folder / "apiserver.pid").write_text(f"{server.pid}\n")
        os.kill(stale[-1].pid, signal.SIGSTOP)
    return stale


def killed_after(verb: str, sites: Sequence[Site], stale: Sequence[Executable], state: Path) -> None:
    """Run a recovery in a child process that is killed after the given step."""
    by_name = {site.name: site for site in sites}
    child = os.fork()
    if child == 0:
        with contextlib.suppress(BaseException):
            climb(sites, stale, state, lambda host: Fatal(by_name[host.name], verb))
        os._exit(0)
    _, status = os.waitpid(child, 0)
    assert os.WTERMSIG(status) == signal.SIGKILL


@pytest.mark.parametrize("verb", VERBS)
@pytest.mark.ci
def test_i7_killed_after_any_step_and_run_again(sites: list[Site], tmp_path: Path, verb: str) -> None:
    stale, state = wedged(sites), tmp_path / "state"
    killed_after(verb, sites, stale, state)
    by_name = {site.name: site for site in sites}
    again = climb(sites, stale, state, lambda host: SiteRemote(by_name[host.name]))
    assert isinstance(again.decision, NotNeeded)
    for site, old in zip(sites, stale, strict=True):
        assert site.unit() == "active"
        assert not is_alive(old.pid)
        # A unit that was started again is not stopped again: that would undo what was done.
        log = [line for line in site.systemctl() if "rke2-server.service" in line]
        started = next(n for n, line in enumerate(log) if line.startswith("start"))
        assert not [line for line in log[started:] if line.startswith("stop")]


@pytest.mark.ci
def test_i7_killed_and_cut_off_after_the_stop_every_unit_starts_by_itself(sites: list[Site], tmp_path: Path) -> None:
    """Neither the process nor the network comes back."""
    for site in sites:
        site.env["TIMER_S"] = "3"
    killed_after("stop", sites, wedged(sites), tmp_path / "state")
    assert "inactive" in {site.unit() for site in sites}
    until(lambda: {site.unit() for site in sites} == {"active"})


def test_the_steps_that_are_killed_after_are_all_of_them(sites: list[Site]) -> None:
    stale = wedged(sites)
    facts = [seen(site, one) for site, one in zip(sites, stale, strict=True)]
    (plan,) = (one for one in c.decided(*facts) if isinstance(one, Plan) and one.rung == "R4")
    assert tuple(dict.fromkeys(step.action for step in plan.steps)) == VERBS
