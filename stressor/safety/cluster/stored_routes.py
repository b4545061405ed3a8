"""Report the hosts whose routes in the lifeline file or abort script differ from the inventory's."""

from collections.abc import Mapping, Sequence

from stressor.base.common.checks import Check, CheckFinding
from stressor.safety.cluster.host_merge import KeepReason

LIFELINE_CHECK = "lifeline"
_CHECK = Check(LIFELINE_CHECK)
LIFELINE_UP_TO_DATE = _CHECK.ok("the lifeline file has the routes of the inventory")


def check_stored_routes(retained: Mapping[str, KeepReason], script_blockers: Sequence[str]) -> tuple[CheckFinding, ...]:
    """Return a finding for each host whose inventory routes are not in the lifeline file or abort script."""
    script_text = "the abort script was not rewritten: this host's keys in known_hosts have changed"
    script_remedy = "correct known_hosts so that the login works, then run `stressor preflight`"
    return (
        *(_describe_retained_host(host, reason) for host, reason in retained.items()),
        *(_CHECK.fail(script_text, script_remedy, host, code="abort-script-outdated") for host in script_blockers),
    )


def _describe_retained_host(host: str, reason: KeepReason) -> CheckFinding:
    if reason is KeepReason.OPEN_RUN:
        text = "the inventory has new routes, but an open run still uses the stored ones"
        remedy = (
            "wait for the run to end, or close it with `stressor abort`; "
            "if the cluster was rebuilt, move its lifeline file aside"
        )
        return _CHECK.fail(text, remedy, host, code="routes-used-by-open-run")
    if reason is KeepReason.LOGIN_FAILED:
        text = "a changed route could not be verified, so abort keeps using the previous routes"
        remedy = "correct the inventory, then run `stressor preflight`"
        return _CHECK.fail(text, remedy, host, code="changed-route-unverified")
    text = "no longer in the inventory, but kept until every inventory host can be reached"
    remedy = "fix the failed logins, then run `stressor preflight`"
    return _CHECK.warn(text, remedy, host, code="removed-host-retained")
