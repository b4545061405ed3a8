"""Complete recovery plans, compared with the reviewed files in plans/*.yaml.

After an intended change, run this file with `STRESSOR_WRITE_PLANS=1` and review the diff line by line: operators run
these commands during an outage.
"""

import os
import re
from collections.abc import Sequence

import pytest
import yaml

from stressor.safety.etcd.model.diagnosis import MemberState
from stressor.safety.etcd.model.readings import Alarm, Distro
from stressor.safety.etcd.recover.model import RecoveryDecision, RecoveryPlan
from tests.support import etcd_clusters
from tests.support.paths import FIXTURE_DIR

PLANS = FIXTURE_DIR / "recovery_plans"

CASES: dict[str, tuple[RecoveryDecision, ...]] = {
    "kubeadm-two-of-three-stopped": etcd_clusters.decide(
        etcd_clusters.stopped("n1"), etcd_clusters.stopped("n2"), etcd_clusters.leaderless("n3")
    ),
    "kubeadm-one-stopped": etcd_clusters.decide(
        etcd_clusters.stopped("n1"), etcd_clusters.healthy("n2"), etcd_clusters.healthy("n3")
    ),
    "kubeadm-all-down": etcd_clusters.decide(*(etcd_clusters.down(host) for host in etcd_clusters.HOSTS)),
    "kubeadm-quota-full": etcd_clusters.decide(
        *(etcd_clusters.healthy(host, alarms=(("22", Alarm.NOSPACE),)) for host in etcd_clusters.HOSTS), yes=True
    ),
    "kubeadm-damaged-log": etcd_clusters.decide(
        etcd_clusters.with_certificate("n1"),
        etcd_clusters.damaged("n2"),
        etcd_clusters.with_certificate("n3"),
        **etcd_clusters.REPLACE_OPTIONS,
    ),
    "systemd-damaged-log": etcd_clusters.decide(
        *(
            etcd_clusters.with_certificate("n1", Distro.SYSTEMD),
            etcd_clusters.damaged("n2", Distro.SYSTEMD),
            etcd_clusters.with_certificate("n3", Distro.SYSTEMD),
        ),
        **etcd_clusters.REPLACE_OPTIONS,
    ),
    "rke2-incident-003": etcd_clusters.decide(
        *(etcd_clusters.blocked_on_log(host, unit_state="inactive") for host in ("n1", "n2")),
        etcd_clusters.leaderless("n3", Distro.RKE2, unit_state="inactive"),
    ),
    "k3s-two-of-three-stopped": etcd_clusters.decide(
        *(etcd_clusters.stopped(host, Distro.K3S) for host in ("n1", "n2")), etcd_clusters.leaderless("n3", Distro.K3S)
    ),
    "systemd-without-a-lost-host": etcd_clusters.decide(
        etcd_clusters.stopped("n1", Distro.SYSTEMD),
        etcd_clusters.leaderless("n2", Distro.SYSTEMD),
        etcd_clusters.unreachable("n3"),
        without=frozenset({"n3"}),
    ),
    "openshift": etcd_clusters.decide(*(etcd_clusters.stopped(host, Distro.OPENSHIFT) for host in etcd_clusters.HOSTS)),
    "talos": etcd_clusters.decide(*(etcd_clusters.stopped(host, Distro.TALOS) for host in etcd_clusters.HOSTS)),
}


@pytest.mark.parametrize("name", CASES)
def test_plan_matches_the_reviewed_file(name: str) -> None:
    path, now = PLANS / f"{name}.yaml", render_yaml(CASES[name])
    if os.environ.get("STRESSOR_WRITE_PLANS"):
        path.write_text(now)
    assert now == path.read_text()


def render_yaml(decisions: Sequence[RecoveryDecision]) -> str:
    """Render each decision as a YAML document, in order."""
    return yaml.safe_dump_all(
        [_serialize_decision(decision) for decision in decisions], sort_keys=False, width=10_000, explicit_start=True
    )


def _serialize_decision(decision: RecoveryDecision) -> dict[str, object]:
    if not isinstance(decision, RecoveryPlan):
        fields = {name: getattr(decision, name) for name in decision.__slots__}
        manual_steps = [f"{manual.where}: {manual.command}" for manual in fields.pop("manual_steps", ())]
        reasons = [_strip_evidence(reason) for reason in fields.pop("reasons", ())]
        return {type(decision).__name__: {"reasons": reasons, **fields, "by_hand": manual_steps}}
    stages = [
        {
            "stage": stage.name,
            "commands": [
                f"{step.host or 'here'} ({step.limit_s:.0f} s): {' '.join(step.argv)}  -> {step.expects}"
                for step in stage.steps
            ],
            "until": f"{stage.barrier}{f', {stage.wait_s:.0f} s at most' if stage.wait_s else ''}",
            "always": stage.always,
        }
        for stage in decision.stages
    ]
    reason_lines = [_strip_evidence(line) for line in decision.reasons]
    return {str(decision.level): {"why": reason_lines, "stages": stages, "notes": list(decision.notes)}}


def _strip_evidence(line: str) -> str:
    """Strip the evidence text, which the diagnosis tests cover."""
    match = re.match(rf"(\w+: (?:{'|'.join(map(re.escape, MemberState))})): ", line)
    return match[1] if match else line
