from collections.abc import Callable
from dataclasses import dataclass, field

from stressor.cli.abort_race import Cold, Told
from stressor.cli.abort_screen import Screen
from stressor.engine.control import Accepted, Acknowledged, Gone, Proven
from stressor.engine.sweep import Line
from stressor.model import HostProof, HostState, Survivor

_SHOWN = 4
INDENT = " " * 20


@dataclass(slots=True)
class Teller:
    """Prints abort progress. A host's state is printed when it changes or becomes final."""

    screen: Screen
    last: dict[str, tuple[HostState, str]] = field(default_factory=dict, init=False)

    def show(self, happened: Told) -> None:
        say, at = self.screen.say, f"{self.screen.now_s():5.1f}s"
        match happened:
            case Line():
                self._line(happened)
            case Accepted():
                say(f"{at} run process: abort request received")
            case Gone():
                self.screen.say_all(f"{at} run process: ", happened.why)
            case Cold():
                if happened.acknowledged:
                    say(f"{at} {happened.acknowledged} guards acknowledged the kill")
                say(f"{at} opening new SSH connections to {happened.acknowledged + happened.others} hosts")
            case Proven():
                proof = happened.proof
                word = f"{proof.state:<11} guard: {proof.stopped} killed"
                self.screen.say_all(f"{at} {self._name(proof)} ", word)
            case Acknowledged():
                pass

    def _line(self, line: Line) -> None:
        proof = line.proof
        word = (proof.state, proof.detail)
        if self.last.get(proof.host) == word and not line.last:
            return
        self.last[proof.host] = word
        head = f"{line.at_s:5.1f}s {self._name(proof)} {proof.state:<11} "
        self.screen.say_all(head, _what(proof))
        for survivor in proof.survivors[:_SHOWN]:
            self.screen.say(INDENT + survived(survivor))
        if not line.last:
            self.screen.say(f"{INDENT}retrying until the budget expires")

    def _name(self, proof: HostProof) -> str:
        return f"{proof.host:<{self.screen.column}.{self.screen.column}}"


def _what(proof: HostProof) -> str:
    match proof.state:
        case HostState.CLEAN:
            return "no load found"
        case HostState.STOPPED:
            return f"{proof.stopped} processes killed, none left"
        case HostState.SURVIVORS:
            return f"{len(proof.survivors)} survived the kill"
        case _:
            return proof.detail


def survived(survivor: Survivor) -> str:
    """Format a surviving process with its state and wait channel."""
    where = f" in {survivor.wchan}" if survivor.wchan not in ("", "-", "0") else ""
    return f"{survivor.pid} {survivor.comm} state {survivor.state}{where}"


@dataclass(slots=True)
class Once:
    """Calls `action` once, when every host has a direct result, or at the first event `limit_s` after those kills
    began."""

    act: Callable[[], None]
    hosts: frozenset[str]
    now_s: Callable[[], float]
    limit_s: float
    done: bool = field(default=False, init=False)
    _cold_s: float | None = field(default=None, init=False)
    _heard: set[str] = field(default_factory=set, init=False)

    def look(self, happened: Told) -> None:
        """Observe one abort event."""
        if isinstance(happened, Cold):
            self._cold_s = self.now_s()
        if isinstance(happened, Line):
            self._heard.add(happened.proof.host)
        if self._cold_s is None:
            return
        if self._heard >= self.hosts or self.now_s() - self._cold_s > self.limit_s:
            self.finish()

    def finish(self) -> None:
        """Call `action` unless it has been called."""
        if not self.done:
            self.done = True
            self.act()
