import time
from collections.abc import Collection
from pathlib import Path

from stressor.checks.stored_routes import check_stored_routes
from stressor.cli.wiring_ssh import create_ssh_killer
from stressor.common.checks import CheckFinding, CheckLevel, render_finding
from stressor.core.stored_hosts import SshLogin
from stressor.engine.lifeline_update import LifelineUpdate, verify_and_publish
from stressor.errors import Refused
from stressor.model import Inventory


def update_lifeline(state: Path, inventory: Inventory, failed: Collection[SshLogin] = ()) -> LifelineUpdate:
    """Store the inventory's routes as far as they work. `failed`: logins that have just failed."""
    verify = create_ssh_killer().verify_abort_route
    return verify_and_publish(state, inventory.cluster, inventory.hosts, time.time(), verify, failed=failed)


def list_findings(update: LifelineUpdate) -> tuple[CheckFinding, ...]:
    """Report the hosts whose stored routes were not updated, as preflight findings."""
    return check_stored_routes(update.keep_reasons, update.script_blockers)


def refuse_outdated_routes(findings: Collection[CheckFinding]) -> None:
    """Raise Refused if an abort would use other routes than the inventory's (I1)."""
    lines = [line for f in findings if f.level is CheckLevel.FAIL for line in render_finding(f)]
    if lines:
        head = "REFUSED: the lifeline file lacks the inventory's routes. Nothing was started."
        raise Refused("\n".join((head, *lines)))
