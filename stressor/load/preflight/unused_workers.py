"""Turn the failures of workers that a plan neither loads nor guards into warnings."""

from collections.abc import Collection, Iterable
from dataclasses import replace

from stressor.base.common.checks import CheckFinding, CheckLevel
from stressor.load.preflight.summary import Area, get_area
from stressor.safety.guard import leftovers


def downgrade_failures(findings: Iterable[CheckFinding], unused_workers: Collection[str]) -> tuple[CheckFinding, ...]:
    """Return the findings, with a warning in place of each failure that concerns only an unused worker."""
    results = []
    for finding in findings:
        if finding.level is CheckLevel.FAIL and finding.host in unused_workers and not _affects_other_hosts(finding):
            text = f"{finding.text} (this host gets no load)"
            results.append(replace(finding, level=CheckLevel.WARN, text=text, is_on_unused_worker=True))
        else:
            results.append(finding)
    return tuple(results)


def _affects_other_hosts(finding: CheckFinding) -> bool:
    if finding.code == "abort-script-outdated":
        # The script is rewritten for all hosts or for none.
        return True
    # An etcd or another run's guard that was seen on the host matters wherever the load runs.
    return not finding.unknown and (get_area(finding) is Area.ETCD or finding.check == leftovers.NAME)
