"""`stressor preflight --prepare`: run the drill and load the image where they are missing, then check again."""

import os
from collections.abc import Callable, Sequence
from dataclasses import replace

from stressor.common.checks import Check, CheckFinding
from stressor.common.text import format_name_list, format_row
from stressor.drill.model import DrillVerdict, get_backstop_key
from stressor.drill.service import drill_hosts
from stressor.errors import ExitCode
from stressor.model import Inventory
from stressor.preflight.checks.guard import DRILL_CHECK
from stressor.preflight.next_step import list_preparation_blockers, needs_drill
from stressor.preflight.render import PreflightResult
from stressor.preflight.service import PreflightRequest, reload_lifeline
from stressor.state.lifeline import get_state_dir

_DRILL = Check(DRILL_CHECK)

Echo = Callable[[str], None]


class PreparationInterrupted(Exception):
    """A signal ended the drill, which has killed its canaries."""

    def __init__(self, exit_code: ExitCode) -> None:
        super().__init__(exit_code.name)
        self.exit_code = exit_code


def prepare_cluster(
    request: PreflightRequest, run_checks: Callable[[PreflightRequest], PreflightResult], echo: Echo
) -> PreflightResult:
    """Return the result of the checks after preparation. The caller must have refused a protected cluster.

    Raises LockHeld or Refused if a run holds a host, and PreparationInterrupted.
    """
    before = run_checks(request)
    if blockers := list_preparation_blockers(before.findings):
        checks = format_name_list(dict.fromkeys(finding.check for finding in blockers))
        _announce(echo, f"nothing was done, because these checks must pass first: {checks}")
        return before
    undrilled = tuple(dict.fromkeys(finding.host for finding in before.findings if needs_drill(finding)))
    if not undrilled:
        _announce(echo, "nothing is missing")
        return before
    failures = _run_drill(request.inventory, undrilled, echo)
    after = run_checks(reload_lifeline(request))
    return replace(after, findings=(*after.findings, *failures))


def _announce(echo: Echo, text: str) -> None:
    echo("\n".join(format_row("PREPARE", text)))


def _run_drill(inventory: Inventory, names: Sequence[str], echo: Echo) -> tuple[CheckFinding, ...]:
    """Drill the hosts called `names`, and return a finding for each test that failed."""
    _announce(echo, f"no current abort drill on {format_name_list(names)}: killing a harmless test process on each")
    hosts = tuple(map(inventory.get_host, names))
    outcome = drill_hosts(inventory, hosts, get_state_dir(os.environ), lambda _line: None)
    if outcome.is_interrupted:
        raise PreparationInterrupted(outcome.exit_code)
    errors = [(kill.host, str(kill.method), kill.detail) for kill in outcome.kills if not kill.proven]
    errors += [(r.host, get_backstop_key(r), r.detail) for r in outcome.backstops if r.verdict is DrillVerdict.FAILED]
    passed = len(names) - len({host for host, _, _ in errors})
    _announce(echo, f"the abort drill passed on {passed} of {len(names)} hosts")
    return tuple(
        _DRILL.fail(
            f"the {test} test failed: {detail}",
            f"to see every test: stressor drill --host {host}",
            host,
            code="drill-failed",
        )
        for host, test, detail in errors
    )
