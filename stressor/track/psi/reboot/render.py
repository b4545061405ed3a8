"""The plan or result of a command that reboots hosts, as text, JSON and exit code."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from stressor.base.common.text import RULE, format_command, format_row, render_json_document
from stressor.base.common.verdict import exit_code_to_verdict
from stressor.base.errors import ExitCode

_RESULT_LABELS = {ExitCode.PASS: "PASS", ExitCode.INCONCLUSIVE: "UNKNOWN", ExitCode.REFUSED: "REFUSED"}


@dataclass(frozen=True, slots=True)
class MaintenanceResult:
    """The result of a maintenance. `lines` go into the text output and `facts` into the JSON.

    `leftovers` lists, by host, what is not in its original or intended state. `rebooted` are the hosts that came back,
    in order.
    """

    exit_code: ExitCode
    result: str
    next_command: str = ""
    lines: tuple[str, ...] = ()
    facts: Mapping[str, object] = field(default_factory=dict)
    leftovers: Mapping[str, Sequence[str]] = field(default_factory=dict)
    rebooted: tuple[str, ...] = ()

    def render_text(self) -> str:
        """The verdict and the next command come last."""
        lines = [*self.lines, RULE]
        lines += format_row("REBOOTED", ", ".join(dict.fromkeys(self.rebooted))) if self.rebooted else ()
        for host, notes in self.leftovers.items():
            lines += (line for message in notes for line in format_row("TO DO", f"{host}: {message}"))
        for message in self.result.splitlines():
            lines += format_row(_RESULT_LABELS.get(self.exit_code, "STOPPED"), message)
        lines += ("NEXT", format_command(self.next_command)) if self.next_command else ()
        return "\n".join(lines) + "\n"

    def render_json(self) -> str:
        facts = {"result": self.result, "left": self.leftovers, "rebooted": self.rebooted, **self.facts}
        return render_json_document(exit_code_to_verdict(self.exit_code), self.exit_code, self.next_command, facts)


def format_switch_plan(psi_by_host: Mapping[str, bool | None], *, on: bool) -> Iterator[str]:
    """Yield the planned action for each host, given its current PSI state."""
    for host, psi in psi_by_host.items():
        action = "already in effect, no reboot needed" if psi is on else "drain, reboot, verify, uncordon"
        yield from format_row("HOST", f"{host}: set psi={on:d}; {action}")
