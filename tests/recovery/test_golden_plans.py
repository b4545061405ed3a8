"""Complete recovery plans, compared with the reviewed files in plans/*.yaml.

After an intended change, run this file with `STRESSOR_WRITE_PLANS=1` and review the diff line by line: operators run
these commands during an outage.
"""

import os
import re
from collections.abc import Sequence
from pathlib import Path

import pytest
import yaml

from stressor.core.ladder import Decision, Plan
from stressor.core.member import Alarm, Distro, MemberState
from tests.recovery import clusters as c

PLANS = Path(__file__).parent / "plans"

CASES: dict[str, tuple[Decision, ...]] = {
    "kubeadm-two-of-three-stopped": c.decided(c.stopped("n1"), c.stopped("n2"), c.leaderless("n3")),
    "kubeadm-one-stopped": c.decided(c.stopped("n1"), c.healthy("n2"), c.healthy("n3")),
    "kubeadm-all-down": c.decided(*(c.down(host) for host in c.HOSTS)),
    "kubeadm-quota-full": c.decided(*(c.healthy(host, alarms=(("22", Alarm.NOSPACE),)) for host in c.HOSTS), yes=True),
    "kubeadm-damaged-log": c.decided(c.known("n1"), c.damaged("n2"), c.known("n3"), **c.ASKED),
    "systemd-damaged-log": c.decided(
        *(
            c.known("n1", Distro.SYSTEMD),
            c.damaged("n2", Distro.SYSTEMD),
            c.known("n3", Distro.SYSTEMD),
        ),
        **c.ASKED,
    ),
    "rke2-incident-003": c.decided(
        *(c.piped(host, unit_state="inactive") for host in ("n1", "n2")),
        c.leaderless("n3", Distro.RKE2, unit_state="inactive"),
    ),
    "k3s-two-of-three-stopped": c.decided(
        *(c.stopped(host, Distro.K3S) for host in ("n1", "n2")), c.leaderless("n3", Distro.K3S)
    ),
    "systemd-without-a-lost-host": c.decided(
        c.stopped("n1", Distro.SYSTEMD),
        c.leaderless("n2", Distro.SYSTEMD),
        c.away("n3"),
        without=frozenset({"n3"}),
    ),
    "openshift": c.decided(*(c.stopped(host, Distro.OPENSHIFT) for host in c.HOSTS)),
    "talos": c.decided(*(c.stopped(host, Distro.TALOS) for host in c.HOSTS)),
}


@pytest.mark.parametrize("name", CASES)
def test_the_plan_is_the_reviewed_one(name: str) -> None:
    path, now = PLANS / f"{name}.yaml", text(CASES[name])
    if os.environ.get("STRESSOR_WRITE_PLANS"):
        path.write_text(now)
    assert now == path.read_text()


def text(decisions: Sequence[Decision]) -> str:
    """Render each decision as a YAML document, in order."""
    return yaml.safe_dump_all([_told(one) for one in decisions], sort_keys=False, width=10_000, explicit_start=True)


def _told(one: Decision) -> dict[str, object]:
    if not isinstance(one, Plan):
        kept = {name: getattr(one, name) for name in one.__slots__}
        hands = [f"{hand.where}: {hand.command}" for hand in kept.pop("manual_steps", ())]
        reasons = [_without_evidence(reason) for reason in kept.pop("reasons", ())]
        return {type(one).__name__: {"reasons": reasons, **kept, "by_hand": hands}}
    stages = [
        {
            "stage": stage.name,
            "commands": [
                f"{step.host or 'here'} ({step.limit_s:.0f} s): {' '.join(step.argv)}  -> {step.expects}"
                for step in stage.steps
            ],
            "until": f"{stage.until}{f', {stage.wait_s:.0f} s at most' if stage.wait_s else ''}",
            "always": stage.always,
        }
        for stage in one.stages
    ]
    why = [_without_evidence(line) for line in one.why]
    return {str(one.rung): {"why": why, "stages": stages, "notes": list(one.notes)}}


def _without_evidence(line: str) -> str:
    """Strip the evidence text, which the diagnosis tests cover."""
    found = re.match(rf"(\w+: (?:{'|'.join(map(re.escape, MemberState))})): ", line)
    return found[1] if found else line
