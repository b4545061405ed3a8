"""Require a written reason for load that can harm an etcd that is not watched."""

from stressor.base.common.checks import Check, CheckFinding
from stressor.base.common.workers_only import ETCD_NOT_WATCHED
from stressor.base.model.hosts import Inventory
from stressor.base.model.plans import Suite
from stressor.load.plan.workers_only import ACCEPT_OPTION, UNWATCHED_ETCD_CHECK, list_phases_needing_reason

NAME = UNWATCHED_ETCD_CHECK
_CHECK = Check(NAME)


def check_unwatched_etcd(inventory: Inventory, suite: Suite | None) -> tuple[CheckFinding, ...]:
    """Fail for storage load and etcd writes in workers-only mode, also on a disposable cluster."""
    if not inventory.workers_only:
        return ()
    phases = () if suite is None else list_phases_needing_reason(suite.phases)
    if not phases:
        return (_CHECK.skip(ETCD_NOT_WATCHED),)
    text = f"the load of {', '.join(phases)} writes to storage or to etcd, and {ETCD_NOT_WATCHED}"
    remedy = f"state why this is safe with `run {ACCEPT_OPTION}`, or select other --phases"
    return (_CHECK.fail(text, remedy, code="unwatched-etcd-needs-reason"),)
