"""Kill a canary on every host with each abort method.

The three methods run in sequence, on all hosts at once: an armed guard, a new SSH connection, and the abort script.
Each uses its own run ID, because a tombstone would make the next guard refuse. A method is proven when the host reports
that it killed something and nothing is left, and an independent check finds the canary gone. A guard must have seen the
canary before the kill.
"""

import queue
import re
import selectors
from collections.abc import Callable, Iterator, Sequence
from concurrent import futures
from dataclasses import dataclass, field
from pathlib import Path

from stressor.access.ssh import process
from stressor.access.ssh.base import Remote
from stressor.base.common.clock import Clock
from stressor.base.errors import ChannelClosed, RemoteError
from stressor.base.model.hosts import Host
from stressor.base.model.outcomes import PROVEN, HostProof, HostState
from stressor.engine.controller import events as ev
from stressor.engine.controller.events import EventQueue
from stressor.safety.abort.kill import SshKiller
from stressor.safety.abort.manual_commands import replace_unprintable
from stressor.safety.drill.canary import is_canary_gone, start_canary
from stressor.safety.drill.guard import DETECT_TIMEOUT_S, HEARTBEAT_TIMEOUT_S, RESCAN_INTERVAL_S
from stressor.safety.drill.model import (
    CANARY_LIFETIME_S,
    Canary,
    KillCallback,
    KillMethod,
    KillReport,
    KillResult,
    build_unverified_proof,
    evaluate_kill,
)
from stressor.safety.drill.routes import find_refused_login
from stressor.safety.drill.workers import INTERRUPTED_DETAIL, DrillWorkers
from stressor.safety.guard.cleanup import clean_up_host
from stressor.safety.guard.pool import GuardPool
from stressor.safety.guard.script import KILL_LIMIT_S, build_guard_command

SCRIPT_POLL_S = 0.25
"""How often the remaining time is checked. It drops to zero on an interrupt."""
ARM_WAIT_S = 25.0
PROOF_WAIT_S = KILL_LIMIT_S
QUIT_WAIT_S = 12.0
SCRIPT_WAIT_S = float(CANARY_LIFETIME_S)
"""All canaries have expired by then."""
METHOD_TIMEOUT_S = 180.0
"""Longer than any method takes. Hosts that have not answered by then are reported as unverified."""
INTERRUPTED_QUIT_WAIT_S = 1.0
"""Time for guards to acknowledge a quit after an interrupt. A live guard needs milliseconds."""
_SCRIPT_HOST_WIDTH = 14
_SCRIPT_KILL_COUNT = re.compile(r"(\d+) processes killed")


def parse_script_line(host: str, line: str) -> HostProof | None:
    """Parse the abort script's result for a host. Return None if the line is not about `host`.

    The line is a format, not a message: two spaces, the padded host name,
    a HostState and a detail. The detail of STOPPED is `N processes killed`. `print_result` in abort/abort_head.sh
    writes it, and tests/safety/abort/test_script_line.py checks both ends.
    """
    start = f"  {replace_unprintable(host):<{_SCRIPT_HOST_WIDTH}} "
    state, _, rest = line.removeprefix(start).partition(" ")
    if not line.startswith(start) or state not in tuple(HostState):
        return None
    detail = rest.strip()
    count = _SCRIPT_KILL_COUNT.match(detail)
    return HostProof(host, HostState(state), int(count[1]) if count else 0, detail=detail)


def stream_script_output(argv: Sequence[str], get_remaining_s: Callable[[], float]) -> Iterator[str]:
    """Yield a child's output lines. On timeout, kill it and its descendants, which could hold the pipe open.

    Raises RemoteError if it cannot be started.
    """
    try:
        channel = process.PipeChannel(process.start_child(argv), kill=True)
    except OSError as error:
        raise RemoteError(f"{argv[0]} cannot be started: {error.strerror}") from error
    try:
        with selectors.DefaultSelector() as selector:
            selector.register(channel.fileno(), selectors.EVENT_READ)
            while (wait_s := get_remaining_s()) > 0:
                if selector.select(min(wait_s, SCRIPT_POLL_S)):
                    yield from channel.receive()
    except ChannelClosed:
        return
    finally:
        channel.close()


@dataclass(frozen=True, slots=True)
class AbortDrill:
    """Tests the kill methods under run IDs that begin with `name`. `script` is the abort script."""

    name: str
    connect: Callable[[Host], Remote]
    killer: SshKiller
    clock: Clock
    holder: str
    script: Path
    detect_timeout_s: float = DETECT_TIMEOUT_S
    workers: DrillWorkers = field(default_factory=DrillWorkers)

    def run(self, hosts: Sequence[Host]) -> Iterator[KillResult]:
        """Yield results as they arrive, method by method. Finally remove the drill's files from proven hosts."""
        proven: list[KillResult] = []
        for results in (
            self._test_guard_method(hosts),
            self._test_method(hosts, KillMethod.NEW_CONNECTION, self._kill_over_ssh),
            self._test_method(hosts, KillMethod.SCRIPT, self._kill_by_script),
        ):
            for result in results:
                proven += [result] if result.proven else []
                yield result
        self._clean_up_hosts(hosts, proven)

    def _get_run_id(self, method: KillMethod) -> str:
        return f"{self.name}{method[0]}"

    def _test_method(
        self, hosts: Sequence[Host], method: KillMethod, kill: Callable[[Sequence[Canary], KillCallback], None]
    ) -> Iterator[KillResult]:
        """Start a canary on each host, kill it and verify the kill."""
        started = self.workers.map_items(lambda host: self._start_canary(host, self._get_run_id(method)), hosts)
        for host, canary in zip(hosts, started, strict=True):
            if isinstance(canary, str):
                yield KillResult(host.name, method, False, None, detail=canary)
        canaries = tuple(canary for canary in started if isinstance(canary, Canary))
        if canaries:
            yield from self._kill_and_verify(method, canaries, kill)

    def _kill_and_verify(
        self, method: KillMethod, canaries: Sequence[Canary], kill: Callable[[Sequence[Canary], KillCallback], None]
    ) -> Iterator[KillResult]:
        """Yield one result per canary. A hung host does not delay the others."""
        waiting = {canary.host.name: canary for canary in canaries}
        results = queue.SimpleQueue[KillResult]()

        def verify_kill(report: KillReport, canary: Canary) -> None:
            results.put(evaluate_kill(method, report, self._is_gone(canary), canary))

        def on_report(report: KillReport) -> None:
            canary = waiting.pop(report.proof.host, None)
            if canary is not None:
                self.workers.submit_task(lambda: verify_kill(report, canary))

        def kill_all() -> None:
            try:
                kill(canaries, on_report)
            finally:
                for host in tuple(waiting):
                    on_report(KillReport(build_unverified_proof(host, "no proof arrived"), None))

        working = self.workers.spawn_task(kill_all)
        yield from self._collect_results(results, method, canaries)
        if futures.wait((working,), INTERRUPTED_QUIT_WAIT_S).done:
            working.result()

    def _collect_results(
        self, results: queue.SimpleQueue[KillResult], method: KillMethod, canaries: Sequence[Canary]
    ) -> Iterator[KillResult]:
        missing = {canary.host.name: canary for canary in canaries}
        until_s = self.clock.now_s() + METHOD_TIMEOUT_S
        while missing:
            try:
                result = results.get(timeout=max(0.01, until_s - self.clock.now_s()))
            except queue.Empty:
                break
            del missing[result.host]
            yield result
        for host, canary in missing.items():
            yield evaluate_kill(
                method, KillReport(build_unverified_proof(host, "the host did not answer"), None), None, canary
            )

    def _test_guard_method(self, hosts: Sequence[Host]) -> Iterator[KillResult]:
        """Arm all guards in one pool, as a run does, then have them kill their canaries."""
        events = queue.SimpleQueue[ev.Event]()
        guards = GuardPool(
            self._get_run_id(KillMethod.GUARD),
            self.clock,
            events,
            self.connect,
            lambda host: find_refused_login(self.connect, host) or self.killer.verify_abort_route(host),
            build_guard_command(),
            self.holder,
            self.killer.dialer,
        )
        guards.start()
        wait_s = INTERRUPTED_QUIT_WAIT_S
        try:
            guards.arm(hosts, left_s=CANARY_LIFETIME_S * 2.0, heartbeat_timeout_s=HEARTBEAT_TIMEOUT_S)
            refused = self._wait_for_arming(events, hosts)
            yield from refused.values()
            armed = [host for host in hosts if host.name not in refused]
            yield from self._test_method(
                armed,
                KillMethod.GUARD,
                lambda canaries, on_report: self._kill_by_guards(guards, events, canaries, on_report),
            )
            wait_s = QUIT_WAIT_S
        except BaseException:
            guards.send_command("kill interrupted")
            raise
        finally:
            guards.quit()
            guards.wait_for_quit(wait_s)
            guards.close()

    def _wait_for_arming(self, events: EventQueue, hosts: Sequence[Host]) -> dict[str, KillResult]:
        """Wait until every host is armed or has refused. Return a failed result for each unarmed host."""
        waiting = {host.name for host in hosts}
        refused: dict[str, KillResult] = {}
        until_s = self.clock.now_s() + ARM_WAIT_S
        while waiting and (event := self._read_event(events, until_s)) is not None:
            if isinstance(event, ev.GuardArmed):
                waiting.discard(event.host)
            elif isinstance(event, ev.GuardRefused | ev.GuardLost) and event.host in waiting:
                waiting.discard(event.host)
                refused[event.host] = _build_unarmed_result(event.host, event.reason)
        return refused | {name: _build_unarmed_result(name, "the guard did not arm in time") for name in waiting}

    def _kill_by_guards(
        self, guards: GuardPool, events: EventQueue, canaries: Sequence[Canary], on_report: KillCallback
    ) -> None:
        """Send the kill once every guard has seen its canary. Report each proof on arrival, and the last status of
        unproven hosts at the end."""
        hosts = tuple(canary.host.name for canary in canaries)
        seen = self._wait_for_detection(guards, events, hosts)
        began_s, last = self.clock.now_s(), dict[str, KillReport]()
        guards.send_command("kill drill", hosts)
        pending = set(hosts)
        while pending and (event := self._read_event(events, began_s + PROOF_WAIT_S)) is not None:
            if not isinstance(event, ev.HostProven):
                continue
            host = event.proof.host
            last[host] = KillReport(event.proof, self.clock.now_s() - began_s, host in seen)
            if event.proof.state in PROVEN and host in pending:
                pending.discard(host)
                on_report(last[host])
        for host in pending & last.keys():
            on_report(last[host])

    def _wait_for_detection(self, guards: GuardPool, events: EventQueue, hosts: Sequence[str]) -> frozenset[str]:
        """Return the hosts whose guard sees the canary. A kill proves nothing on the others."""
        unseen = set(hosts)
        until_s = self.clock.now_s() + self.detect_timeout_s
        while unseen and self.clock.now_s() < until_s:
            guards.send_command("watch", tuple(unseen))
            rescan_s = min(until_s, self.clock.now_s() + RESCAN_INTERVAL_S)
            while unseen and (event := self._read_event(events, rescan_s)) is not None:
                if isinstance(event, ev.LoadSeen) and event.processes > 0:
                    unseen.discard(event.host)
        return frozenset(hosts) - unseen

    def _read_event(self, events: EventQueue, until_s: float) -> ev.Event | None:
        """Return the next event, even after `until_s` if it is already queued, or None on timeout."""
        try:
            return events.get(timeout=max(0.01, until_s - self.clock.now_s()))
        except queue.Empty:
            return None

    def _kill_over_ssh(self, canaries: Sequence[Canary], on_report: KillCallback) -> None:
        def kill_host(canary: Canary) -> None:
            began_s = self.clock.now_s()
            proof = self.killer.kill(canary.host, canary.run, "drill", 0.0)
            on_report(KillReport(proof, self.clock.now_s() - began_s))

        self.workers.map_items(kill_host, canaries)

    def _kill_by_script(self, canaries: Sequence[Canary], on_report: KillCallback) -> None:
        """Call the script once. It kills on every host in the lifeline file, whether drilled or not."""
        began_s = self.clock.now_s()
        until_s = began_s + SCRIPT_WAIT_S
        waiting = [canary.host.name for canary in canaries]
        argv = ("sh", str(self.script), self._get_run_id(KillMethod.SCRIPT), "0")

        def get_remaining_s() -> float:
            return 0.0 if self.workers.is_stopping else until_s - self.clock.now_s()

        for line in stream_script_output(argv, get_remaining_s):
            took_s = self.clock.now_s() - began_s
            for proof in filter(None, [parse_script_line(name, line) for name in waiting]):
                waiting.remove(proof.host)
                on_report(KillReport(proof, took_s))

    def _start_canary(self, host: Host, run: str) -> Canary | str:
        if not self.workers.register_run(host, run):
            return INTERRUPTED_DETAIL
        with self.workers.track_remote(self.connect(host)) as remote:
            canary = start_canary(remote, run)
        if isinstance(canary, Canary):
            self.workers.register_canary(canary)
        return canary

    def _is_gone(self, canary: Canary) -> bool | None:
        with self.workers.track_remote(self.connect(canary.host)) as remote:
            gone = is_canary_gone(remote, canary)
        if gone:
            self.workers.unregister_run(canary.host, canary.run)
        return gone

    def _clean_up_hosts(self, hosts: Sequence[Host], proven: Sequence[KillResult]) -> None:
        """Remove the drill's run directories. Any that remain are harmless tombstones, which preflight lists."""
        by_name = {host.name: host for host in hosts}

        def clean_up_one_host(result: KillResult) -> None:
            with self.workers.track_remote(self.connect(by_name[result.host])) as remote:
                clean_up_host(remote, by_name[result.host], self._get_run_id(result.method))

        self.workers.map_items(clean_up_one_host, proven)


def _build_unarmed_result(host: str, reason: str) -> KillResult:
    return KillResult(host, KillMethod.GUARD, False, None, detail=reason)
