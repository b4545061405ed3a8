"""The guard check: whether a guard responds, and which limits it can enforce."""

from stressor.base.common.checks import CheckLevel
from stressor.load.preflight.checks.guard import SLOW_START_S, check_guard_start


def check_limits(*limits: str, took_s: float = 0.1) -> list[tuple[CheckLevel, str]]:
    return [(finding.level, finding.text) for finding in check_guard_start("n1", True, took_s, "", limits)]


def test_enforced_limits_are_listed() -> None:
    assert check_limits("limit_psi_io_full=95:30", "limit_etcd_fsync=0.512:10:bash")[1:] == [
        (CheckLevel.PASS, "enforces these limits locally: psi_io_full, etcd_fsync")
    ]
    assert len(check_limits()) == 1


def test_i4_unenforceable_limit_warns_with_a_remedy() -> None:
    findings = check_guard_start("n1", True, 0.1, "", ("limit_psi_io_full=refused:no-psi", "limit_flush=500:5"))
    assert [(finding.level, finding.text) for finding in findings][1:] == [
        (CheckLevel.PASS, "enforces these limits locally: flush"),
        (CheckLevel.WARN, "cannot enforce psi_io_full: no PSI"),
    ]
    assert findings[2].remedy == "boot with psi=1 (kernel: CONFIG_PSI=y)"


def test_disks_without_flushes_are_skipped() -> None:
    assert check_limits("limit_flush=refused:no-flush-yet")[1:] == [
        (CheckLevel.SKIP, "cannot enforce flush: no disk has flushed yet")
    ]


def test_unrecognized_refusal_reason_is_passed_through() -> None:
    assert check_limits("limit_new=refused:odd")[1:] == [(CheckLevel.WARN, "cannot enforce new: odd")]


def test_i4_unresponsive_guard_fails_without_listing_limits() -> None:
    findings = check_guard_start("n1", False, 0.1, "output: none", ("limit_flush=500:5",))
    assert [finding.level for finding in findings] == [CheckLevel.FAIL]


def test_slow_guard_warns_and_still_lists_limits() -> None:
    assert [level for level, _ in check_limits("limit_flush=500:5", took_s=SLOW_START_S + 1)] == [
        CheckLevel.WARN,
        CheckLevel.PASS,
    ]
