"""Output, refusals and verdicts of `stressor etcd`."""

import json
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from stressor.cli.etcd_chores import ending_of
from stressor.core.ladder import Decision, NotNeeded, Plan
from stressor.core.member import Storage
from stressor.core.upkeep import Chore, outlook, plan
from stressor.engine.recover import Performed
from stressor.engine.upkeep import Kept
from stressor.errors import ExitCode
from stressor.model import Host
from stressor.report.etcd import plans_text, status_json, status_text
from stressor.report.recovery import WIDTH
from tests.cli.child import run
from tests.core.members import counters
from tests.recovery import clusters as c

HEAVY = "kubernetes ansible ansible_runner rich pydantic sqlalchemy jinja2"
WELL = tuple(c.healthy(host, storage=Storage(free_bytes=2**30)) for host in c.HOSTS)
HOSTS = tuple(Host(name, ()) for name in c.HOSTS)
PLANS = outlook(Chore.DEFRAG, WELL, c.diagnosed(*WELL), c.OPTIONS)


def etcd(state: Path, *words: str) -> tuple[int, str, str]:
    done = run(sys.executable, "-m", "stressor", "etcd", *words, state=state)
    return done.returncode, done.stdout, done.stderr


def test_without_a_member_nothing_is_taken_or_done(state: Path) -> None:
    code, out, said = etcd(state, "snapshot")
    assert (code, out) == (3, "")
    assert "REFUSED: no member to take a snapshot from" in said
    code, out, _ = etcd(state, "defrag", "--confirm", "c", "-o", "json")
    answer = json.loads(out)
    assert (code, answer["exit_code"], answer["verdict"]) == (3, 3, "refused, nothing was done")
    assert answer["decision"]["Refusal"]["code"] == "cluster-unhealthy"
    assert (etcd(state, "status")[0], list((state / "snapshots").glob("*/*"))) == (6, [])


def test_only_the_clusters_own_name_confirms(state: Path) -> None:
    code, _, said = etcd(state, "compact", "--confirm", "d")
    assert (code, said) == (2, "stressor: --confirm d does not match the cluster name, c\n")


def test_the_ready_command_is_one(tmp_path: Path) -> None:
    _, _, said = etcd(tmp_path, "status", "--host", "192.0.2.9", "--key", "/k")
    assert "  stressor etcd status --host 192.0.2.9" in said


def test_i6_it_imports_nothing_heavy(state: Path) -> None:
    code = f"""
import sys
import stressor.main, stressor.cli.etcd, stressor.cli.etcd_flow, stressor.cli.etcd_chores
print(sorted(set(sys.modules) & set({HEAVY!r}.split())))
"""
    assert run(sys.executable, "-c", code, state=state).stdout == "[]\n"


def test_status_in_text_and_json() -> None:
    full = replace(WELL[1], counters=(counters(0.0, db_size_bytes=2**31, db_in_use_bytes=2**30),))
    silent = c.away("n3")
    facts = (WELL[0], full, silent)
    found = c.diagnosed(*facts)
    shown = status_text(found, facts, "prod")
    assert max(map(len, shown.splitlines())) <= WIDTH
    assert "n1  healthy  leader\n    db 16.0 MiB, use unknown; 1% of its quota" in shown
    assert "    ! writes stop at the quota" in shown
    assert "db size unknown" in shown
    members = json.loads(status_json(found, facts, "prod"))["members"]
    assert [one["db_size_bytes"] for one in members] == [2**24, 2**31, None]
    assert members[2]["revision"] is None


def test_a_plan_for_each_member_fits_a_terminal() -> None:
    lines = list(plans_text(PLANS))
    assert max(map(len, lines)) <= WIDTH
    assert [line[5:] for line in lines if line.startswith("  1. ")] == [
        "defragment n2",
        "defragment n3",
        "defragment n1",
    ]


def kept(decision: Decision, *whole: bool) -> Kept:
    plans = [one for one in PLANS if isinstance(one, Plan)]
    done = tuple(Performed(one, (), ok) for one, ok in zip(plans, whole, strict=False))
    return Kept(decision, done, WELL, WELL, c.diagnosed(*WELL))


REFUSAL = plan(Chore.DEFRAG, ILL := (*WELL[:2], c.stopped("n3")), c.diagnosed(*ILL), c.OPTIONS)


@pytest.mark.parametrize(
    ("ended", "code", "verdict"),
    [
        (kept(NotNeeded("all"), True, True, True), ExitCode.PASS, "all: n2, n3, n1"),
        (kept(REFUSAL), ExitCode.REFUSED, "refused, nothing was done"),
        (
            kept(REFUSAL, True),
            ExitCode.UNVERIFIED_HOSTS,
            "stopped before completion; done: n2; not done: n1, n3",
        ),
        (
            kept(PLANS[0], False),
            ExitCode.UNVERIFIED_HOSTS,
            "stopped before completion; done: none; not done: n1, n2, n3",
        ),
    ],
)
def test_no_verdict_is_better_than_what_hosts_have_said(ended: Kept, code: ExitCode, verdict: str) -> None:
    assert ending_of(ended, HOSTS, Chore.DEFRAG) == (code, verdict)
