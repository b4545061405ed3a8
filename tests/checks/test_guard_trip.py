"""The guard check: whether a guard responds, and which limits it can enforce."""

from stressor.checks.base import Level
from stressor.checks.guard_trip import SLOW_S, judge


def said(*limits: str, took_s: float = 0.1) -> list[tuple[Level, str]]:
    return [(one.level, one.text) for one in judge("n1", True, took_s, "", limits)]


def test_the_trips_in_force_are_named() -> None:
    assert said("limit_psi_io_full=95:30", "limit_etcd_fsync=0.512:10:bash")[1:] == [
        (Level.PASS, "enforces these limits locally: psi_io_full, etcd_fsync")
    ]
    assert len(said()) == 1


def test_i4_a_limit_that_cannot_be_held_is_said_with_a_remedy() -> None:
    found = judge("n1", True, 0.1, "", ("limit_psi_io_full=refused:no-psi", "limit_flush=500:5"))
    assert [(one.level, one.text) for one in found][1:] == [
        (Level.PASS, "enforces these limits locally: flush"),
        (Level.WARN, "cannot enforce psi_io_full: no PSI"),
    ]
    assert found[2].remedy == "boot with psi=1 (kernel: CONFIG_PSI=y)"


def test_disks_that_need_no_flush_are_no_warning() -> None:
    assert said("limit_flush=refused:no-flush-yet")[1:] == [
        (Level.SKIP, "cannot enforce flush: no disk has flushed yet")
    ]


def test_a_reason_of_a_later_guard_is_passed_on() -> None:
    assert said("limit_new=refused:odd")[1:] == [(Level.WARN, "cannot enforce new: odd")]


def test_i4_a_guard_that_did_not_answer_promises_nothing() -> None:
    found = judge("n1", False, 0.1, "output: none", ("limit_flush=500:5",))
    assert [one.level for one in found] == [Level.FAIL]


def test_a_slow_guard_still_says_what_it_holds() -> None:
    assert [level for level, _ in said("limit_flush=500:5", took_s=SLOW_S + 1)] == [
        Level.WARN,
        Level.PASS,
    ]
