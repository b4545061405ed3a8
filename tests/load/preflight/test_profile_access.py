"""Preflight tries each profile of a plan, on an imitated API server behind TLS on loopback."""

from dataclasses import replace
from pathlib import Path

import pytest

from stressor.access.inventory.loader import open_inventory
from stressor.base.common.checks import CheckLevel
from stressor.load.preflight.profile_access import check_profiles
from tests.measure.profiling.test_collect_cli import KUBELET, cluster, load_response  # noqa: F401
from tests.support.paced_cluster import plan_paced_phase

pytestmark = pytest.mark.slow


def check_fill(fake, response, **params):
    fake.pages = {KUBELET: response}
    plan = plan_paced_phase("pod_rate", nodes=("n1",), params={"fill_pods": 20, **params})
    plan = replace(plan, steps=(replace(plan.steps[0], nodes=("w-1",)),))
    return check_profiles(plan, open_inventory(Path(fake.inventory)), None)


def test_a_kubelet_that_answers_passes(cluster):  # noqa: F811
    (finding,) = check_fill(cluster, load_response("before"), cpu_profile=True)
    assert finding.level is CheckLevel.PASS


@pytest.mark.parametrize(
    ("status", "reason", "remedy"),
    [(403, "may not get nodes/proxy", "--profile run --profiling"), (405, "profiling is disabled", "docs profiling")],
)
def test_a_missing_permission_or_endpoint_is_a_warning(cluster, status, reason, remedy):  # noqa: F811
    (finding,) = check_fill(cluster, (status, b""), cpu_profile=True)
    assert (finding.level, finding.code) == (CheckLevel.WARN, "profile-unavailable")
    assert reason in finding.text
    assert remedy in finding.remedy


def test_a_plan_without_profiles_requests_none(cluster):  # noqa: F811
    assert (check_fill(cluster, (403, b"")), cluster.requested_paths) == ((), [])
