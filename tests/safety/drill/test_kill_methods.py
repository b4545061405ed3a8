"""A kill method is proven only if the host reports a kill and an independent check confirms it."""

import threading
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from stressor.access.ssh.base import CommandOutcome, Completed, Remote
from stressor.access.ssh.connect import connect
from stressor.base.common.clock import BootClock
from stressor.base.model.hosts import Host, Role, Route, Transport
from stressor.base.model.outcomes import HostProof, HostState
from stressor.safety.abort.kill import SshKiller
from stressor.safety.abort.shell_script import get_abort_script_path
from stressor.safety.cluster.lifeline_update import publish_lifeline
from stressor.safety.drill.kill_methods import AbortDrill, parse_script_line, stream_script_output
from stressor.safety.drill.model import Canary, CanaryIsolation, KillMethod, KillReport, KillResult, evaluate_kill
from tests.safety.guard.trees import eventually, is_alive, new_run_id
from tests.support.fake_ssh import CommandHandler, FakeFault, FakeHost, FakeRemote
from tests.support.sshd import running_sshd

STOPPED = HostProof("n1", HostState.STOPPED, 2)
CANARY = Canary(Host("n1", ()), "d0c", 4242, "777", CanaryIsolation.SCOPE)


@pytest.mark.parametrize(
    ("proof", "gone", "reason"),
    [
        (HostProof("n1", HostState.CLEAN), True, "nothing was killed"),
        (STOPPED, False, "although the host reported it dead"),
        (STOPPED, None, "could not confirm"),
        (HostProof("n1", HostState.UNVERIFIED, detail="silent"), True, "silent"),
        (HostProof("n1", HostState.SURVIVORS, 1), True, "not proven"),
        (HostProof("n1", HostState.UNREACHABLE, detail="refused"), None, "refused"),
    ],
)
def test_incomplete_evidence_is_not_proven(proof: HostProof, gone: bool | None, reason: str) -> None:
    result = evaluate_kill(KillMethod.NEW_CONNECTION, KillReport(proof, 1.0), gone, CANARY)
    assert not result.proven
    assert reason in result.detail


def test_complete_evidence_is_proven() -> None:
    result = evaluate_kill(KillMethod.NEW_CONNECTION, KillReport(STOPPED, 0.6), True, CANARY)
    assert (result.proven, result.stopped, result.took_s, result.detail) == (True, 2, 0.6, "")


@pytest.mark.parametrize("gone", [False, None])
def test_canary_that_may_be_alive_is_named_by_pid(gone: bool | None) -> None:
    for proof in (STOPPED, HostProof("n1", HostState.SURVIVORS, 1)):
        result = evaluate_kill(KillMethod.NEW_CONNECTION, KillReport(proof, 1.0), gone, CANARY)
        assert result.pid == 4242
        assert "pid 4242 expires within 60 s" in result.detail
    assert evaluate_kill(KillMethod.NEW_CONNECTION, KillReport(STOPPED, 1.0), True, CANARY).pid is None


def test_guard_that_never_saw_the_canary_is_not_proven() -> None:
    result = evaluate_kill(KillMethod.GUARD, KillReport(STOPPED, 1.0, seen=False), True, CANARY)
    assert (result.proven, result.detail) == (False, "the guard did not see the canary before the kill")


def test_only_well_formed_script_lines_count() -> None:
    line = "  n1             STOPPED      2 processes killed"
    proof = parse_script_line("n1", line)
    assert (proof.state, proof.stopped) == (HostState.STOPPED, 2)
    assert parse_script_line("n", line) is None
    for other in ("ABORT  cluster c, 2 hosts", "", "  n1  FINE  2 processes killed", line.replace("STOPPED", "FINE")):
        assert parse_script_line("n1", other) is None


@pytest.mark.parametrize("fault", [FakeFault.UNREACHABLE, FakeFault.LYING])
def test_unreachable_or_lying_host_fails_every_method(tmp_path: Path, fault: FakeFault) -> None:
    machine = FakeHost(Host("n1", ()), fault=fault)

    def connect_fake(host: Host, route: int = 0) -> Remote:
        del host, route
        return FakeRemote(machine)

    script = tmp_path / "abort.sh"
    script.write_text("echo '  n1  STOPPED  2 processes killed'\n")
    drill = AbortDrill("d0", connect_fake, SshKiller(connect_fake), BootClock.start(), "me", script)
    results = list(drill.run((machine.host,)))
    assert [result.method for result in results] == [KillMethod.GUARD, KillMethod.NEW_CONNECTION, KillMethod.SCRIPT]
    assert not any(result.proven for result in results)
    assert all(result.detail for result in results)


@dataclass(slots=True)
class FakeHosts:
    """Hosts that behave correctly. `sees` is the process count that a guard reports. `before_ssh_kill` is called with
    the host's name when a kill arrives over a new connection."""

    folder: Path
    names: tuple[str, ...] = ("n1",)
    sees: str = "2"
    before_ssh_kill: Callable[[str], object] = str
    guard_commands: list[str] = field(default_factory=list)
    cleaned_runs: list[str] = field(default_factory=list)

    @property
    def hosts(self) -> tuple[Host, ...]:
        return tuple(Host(name, (Route("10.0.0.1"),)) for name in self.names)

    def connect(self, host: Host, route: int = 0) -> Remote:
        del route
        identity = Completed(0, b"0\n", b"", 0.0)
        command: dict[tuple[str, ...], CommandOutcome | CommandHandler] = {
            ("id", "-u"): identity,
            ("sh",): self._build_command_handler(host),
        }
        return FakeRemote(FakeHost(host, command, {("sh",): self._answer_guard}))

    def run_drill(self, script: str | None = None) -> Iterator[KillResult]:
        path = self.folder / "abort.sh"
        lines = (f"  {name:<14} STOPPED      2 processes killed" for name in self.names)
        path.write_text(script or "".join(f"echo '{line}'\n" for line in lines))
        killer, clock = SshKiller(self.connect), BootClock.start()
        drill = AbortDrill("d0", self.connect, killer, clock, "me@here:1", path, detect_timeout_s=0.2)
        return drill.run(self.hosts)

    def _answer_guard(self, line: str) -> Sequence[str]:
        number, guard_command = line.split()[:2]
        self.guard_commands.append(guard_command)
        return (f"{number} ok {guard_command}", *self._build_report(number, guard_command))

    def _build_report(self, number: str, guard_command: str) -> Sequence[str]:
        if guard_command == "watch":
            return (f"! watch {number} processes={self.sees} cgroups=1 comms=sleep",)
        return (PROOF.format(number),) if guard_command == "kill" else ()

    def _build_command_handler(self, host: Host) -> CommandHandler:
        def answer(argv: tuple[str, ...], stdin: bytes) -> Completed:
            del stdin
            if argv[3] == "stressor-tidy":
                self.cleaned_runs.append(argv[4])
            if argv[3] == "stressor-kill":
                self.before_ssh_kill(host.name)
                return Completed(0, PROOF.format(0).encode(), b"", 0.0)
            facts = "place=scope\npid=42\nstart=7\nsleep=gone"
            return Completed(0, f"stressor-facts drill\n{facts}\nend drill\n".encode(), b"", 0.0)

        return answer


PROOF = "! proof {} state=STOPPED stopped=2 scans=2 took_ms=300 detail=grep"


def test_all_methods_are_proven_on_healthy_hosts(tmp_path: Path) -> None:
    fake_hosts = FakeHosts(tmp_path, ("n1", "n2"))
    results = list(fake_hosts.run_drill())
    assert sorted((result.method, result.host) for result in results) == [
        (method, host) for method in sorted(KillMethod) for host in ("n1", "n2")
    ]
    for result in results:
        assert (result.proven, result.stopped, result.detail) == (True, 2, "")
        assert (result.isolation, result.pid) == (CanaryIsolation.SCOPE, None)
        assert result.took_s is not None
    assert (
        fake_hosts.guard_commands.index("watch")
        < fake_hosts.guard_commands.index("kill")
        < fake_hosts.guard_commands.index("quit")
    )
    assert sorted(fake_hosts.cleaned_runs) == ["d0c", "d0c", "d0g", "d0g", "d0s", "d0s"]


@pytest.mark.parametrize("sees", ["0", "-"])
def test_i4_guard_method_fails_if_the_guard_sees_no_canary(tmp_path: Path, sees: str) -> None:
    fake_hosts = FakeHosts(tmp_path, sees=sees)
    by_method = {result.method: result for result in fake_hosts.run_drill()}
    assert "did not see the canary" in by_method[KillMethod.GUARD].detail
    assert by_method[KillMethod.NEW_CONNECTION].proven
    assert by_method[KillMethod.SCRIPT].proven
    assert "kill" in fake_hosts.guard_commands
    assert sorted(fake_hosts.cleaned_runs) == ["d0c", "d0s"]


def test_hung_host_does_not_delay_other_results(tmp_path: Path) -> None:
    """The kill on n2 returns only after the result of n1 was yielded."""
    handed_out = threading.Event()
    waited: list[bool] = []

    def before(name: str) -> None:
        if name == "n2":
            waited.append(handed_out.wait(20.0))

    finished_hosts: list[str] = []
    for result in FakeHosts(tmp_path, ("n2", "n1"), before_ssh_kill=before).run_drill():
        if result.method is KillMethod.NEW_CONNECTION:
            finished_hosts.append(result.host)
            handed_out.set()
    assert waited == [True]
    assert finished_hosts == ["n1", "n2"]


def test_host_missing_from_script_output_is_not_proven(tmp_path: Path) -> None:
    line = "  n1             STOPPED      2 processes killed"
    fake_hosts = FakeHosts(tmp_path, ("n1", "n2"))
    script = {t.host: t for t in fake_hosts.run_drill(f"echo '{line}'") if t.method is KillMethod.SCRIPT}
    assert script["n1"].proven
    assert (script["n2"].proven, script["n2"].detail) == (False, "no proof arrived")


def test_host_name_that_resembles_a_proof_proves_no_other_host() -> None:
    output = "  n1 STOPPED 9 processes killed UNREACHABLE  refused\n"
    assert parse_script_line("n1", output) is None


def test_hung_script_is_killed_with_its_descendants() -> None:
    """Its children hold the output pipe, so killing only the shell would wait for them."""
    body = "echo first; sleep 50 & echo $!; wait"
    lines: list[str] = []
    for line in stream_script_output(("sh", "-c", body), lambda: 20.0 if len(lines) < 2 else 0.0):
        lines.append(line)
    assert lines[0] == "first"
    assert eventually(lambda: not is_alive(int(lines[1])))


@pytest.mark.ssh
@pytest.mark.slow
def test_all_methods_are_proven_on_a_real_host(tmp_path: Path) -> None:
    with running_sshd(tmp_path / "sshd") as sshd:
        host = Host("loop", (sshd.route(),), frozenset({Role.WORKER}), transport=Transport.PARAMIKO)
        publish_lifeline(tmp_path, "c", (host,), time.time())
        killer = SshKiller(lambda host, route: connect(host, route=route))
        script = get_abort_script_path(tmp_path, "c")
        name = new_run_id()
        drill = AbortDrill(name, connect, killer, BootClock.start(), "me@here:1", script)
        results = list(drill.run((host,)))
    assert [(result.method, result.proven, result.detail) for result in results] == [
        (method, True, "") for method in (KillMethod.GUARD, KillMethod.NEW_CONNECTION, KillMethod.SCRIPT)
    ]
    assert all(result.stopped >= 1 for result in results)
    assert not list(Path("/run/stressor").glob(f"{name}*"))
