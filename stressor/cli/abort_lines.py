from collections.abc import Callable
from dataclasses import dataclass, field

from stressor.cli.abort_race import AbortEvent, SshKillStarted
from stressor.cli.abort_screen import AbortConsole
from stressor.engine.control import ControlClosed, KillAcknowledged, RelayedProof, RequestAccepted
from stressor.engine.sweep import KillProgress
from stressor.model import HostProof, HostState, Survivor

_MAX_SURVIVORS_LISTED = 4
INDENT = " " * 20


@dataclass(slots=True)
class ProgressPrinter:
    """Prints abort progress. A host's state is printed when it changes or becomes final."""

    console: AbortConsole
    last_states: dict[str, tuple[HostState, str]] = field(default_factory=dict, init=False)

    def print_event(self, event: AbortEvent) -> None:
        print_line, timestamp = self.console.print_line, f"{self.console.now_s():5.1f}s"
        match event:
            case KillProgress():
                self._print_progress(event)
            case RequestAccepted():
                print_line(f"{timestamp} run process: abort request received")
            case ControlClosed():
                self.console.print_wrapped(f"{timestamp} run process: ", event.reason)
            case SshKillStarted():
                if event.acknowledged:
                    print_line(f"{timestamp} {event.acknowledged} guards acknowledged the kill")
                print_line(f"{timestamp} opening new SSH connections to {event.acknowledged + event.others} hosts")
            case RelayedProof():
                proof = event.proof
                text = f"{proof.state:<11} guard: {proof.stopped} killed"
                self.console.print_wrapped(f"{timestamp} {self._format_host(proof)} ", text)
            case KillAcknowledged():
                pass

    def _print_progress(self, progress: KillProgress) -> None:
        proof = progress.proof
        state = (proof.state, proof.detail)
        if self.last_states.get(proof.host) == state and not progress.last:
            return
        self.last_states[proof.host] = state
        head = f"{progress.at_s:5.1f}s {self._format_host(proof)} {proof.state:<11} "
        self.console.print_wrapped(head, _describe_proof(proof))
        for survivor in proof.survivors[:_MAX_SURVIVORS_LISTED]:
            self.console.print_line(INDENT + format_survivor(survivor))
        if not progress.last:
            self.console.print_line(f"{INDENT}retrying until the budget expires")

    def _format_host(self, proof: HostProof) -> str:
        return f"{proof.host:<{self.console.column}.{self.console.column}}"


def _describe_proof(proof: HostProof) -> str:
    match proof.state:
        case HostState.CLEAN:
            return "no load found"
        case HostState.STOPPED:
            return f"{proof.stopped} processes killed, none left"
        case HostState.SURVIVORS:
            return f"{len(proof.survivors)} survived the kill"
        case _:
            return proof.detail


def format_survivor(survivor: Survivor) -> str:
    """Format a surviving process with its state and wait channel."""
    wait_channel = f" in {survivor.wchan}" if survivor.wchan not in ("", "-", "0") else ""
    return f"{survivor.pid} {survivor.comm} state {survivor.state}{wait_channel}"


@dataclass(slots=True)
class AfterKillTrigger:
    """Calls `action` once, when every host has a direct result, or at the first event `limit_s` after those kills
    began."""

    action: Callable[[], None]
    hosts: frozenset[str]
    now_s: Callable[[], float]
    limit_s: float
    done: bool = field(default=False, init=False)
    _kill_started_s: float | None = field(default=None, init=False)
    _reported_hosts: set[str] = field(default_factory=set, init=False)

    def observe_event(self, event: AbortEvent) -> None:
        """Observe one abort event."""
        if isinstance(event, SshKillStarted):
            self._kill_started_s = self.now_s()
        if isinstance(event, KillProgress):
            self._reported_hosts.add(event.proof.host)
        if self._kill_started_s is None:
            return
        if self._reported_hosts >= self.hosts or self.now_s() - self._kill_started_s > self.limit_s:
            self.fire_once()

    def fire_once(self) -> None:
        """Call `action` unless it has been called."""
        if not self.done:
            self.done = True
            self.action()
