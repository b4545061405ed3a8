"""Preflight in workers-only mode."""

from dataclasses import replace

import pytest

from stressor.access.state.lifeline import Lifeline
from stressor.base.common.checks import CheckLevel
from stressor.base.common.workers_only import ETCD_NOT_WATCHED
from stressor.base.errors import KubeError, Refused
from stressor.base.model.plans import Phase, Suite
from stressor.engine.controller.etcd_coverage import EtcdProcess
from stressor.load.preflight.checks import etcd, etcd_metrics, etcd_snapshot, workers_only
from stressor.load.preflight.cluster_collector import ClusterChecker
from stressor.load.preflight.render import PreflightResult, render_preflight_text
from stressor.load.preflight.service import (
    ACCEPTABLE_CHECKS,
    CHECKED_BY_RUN,
    PreflightRequest,
    parse_accept_options,
    require_preflight,
    run_preflight,
)
from stressor.safety.cluster.checks import NODES_CHECK, ClusterNode, check_nodes
from tests.support.workers_only import MANAGED

NODES = (ClusterNode("w1", (), False, True), ClusterNode("w2", (), False, True))


class NodesForbidden:
    def copy_with_throttling_allowance(self):
        return self

    def get_cluster_uid(self, *, deadline_s):
        return "uid"

    def list_nodes(self, *, deadline_s):
        raise KubeError("nodes is forbidden")


def build_request(kind, *checks):
    """The inventory has no hosts, so nothing is contacted."""
    suite = Suite("s", 0.0, (Phase("p", kind, ("w1",), 5.0, 60.0),))
    inventory = replace(MANAGED, hosts=(), disposable=True)
    return PreflightRequest(inventory, Lifeline("managed", 0.0, ()), 0.5, frozenset(checks), suite)


def test_cluster_of_workers_passes():
    assert [finding.level for finding in check_nodes(MANAGED, NODES)] == [CheckLevel.PASS]


@pytest.mark.parametrize("name", ["cp", "w2"], ids=["unlisted", "listed-as-worker"])
def test_control_plane_node_is_refused(name):
    (finding,) = check_nodes(MANAGED, (NODES[0], ClusterNode(name, (), True, True)))
    assert (finding.level, finding.code) == (CheckLevel.FAIL, "workers-only-has-control-plane")
    assert finding.check not in {*ACCEPTABLE_CHECKS, *CHECKED_BY_RUN}


def test_i11_nodes_that_cannot_be_listed_are_refused():
    (finding,) = ClusterChecker(MANAGED, None, NODES_CHECK.__eq__).check_cluster(NodesForbidden())
    assert (finding.check, finding.level, finding.unknown) == (NODES_CHECK, CheckLevel.FAIL, True)


@pytest.mark.parametrize(
    ("processes", "level"),
    [
        ((), CheckLevel.PASS),
        ((EtcdProcess(7, in_host_network=False),), CheckLevel.PASS),
        ((EtcdProcess(7),), CheckLevel.FAIL),
        (None, CheckLevel.FAIL),
    ],
    ids=["no-etcd", "etcd-in-a-pod", "etcd-of-the-host", "unknown"],
)
def test_worker_with_an_unwatched_etcd_of_its_own_is_refused(processes, level):
    assert etcd_metrics.check_etcd_metrics_url(MANAGED.hosts[0], MANAGED, processes).level is level


def test_summary_never_shows_etcd_as_ok():
    findings = (etcd_metrics.check_etcd_metrics_url(MANAGED.hosts[0], MANAGED, ()),)
    text = render_preflight_text(PreflightResult("managed", ("w1",), findings, 1.0, workers_only=True))
    assert text.split()[:4] == ["-", "etcd", "not", "watched:"]


def test_etcd_checks_skip_with_the_reason():
    names = (etcd.BASELINE_CHECK, etcd.DB_SIZE_CHECK, etcd_snapshot.NAME, workers_only.NAME)
    findings = [finding for _, findings in run_preflight(build_request("cpu", *names)) for finding in findings]
    assert {(f.check, f.level, f.text) for f in findings} == {(n, CheckLevel.SKIP, ETCD_NOT_WATCHED) for n in names}


@pytest.mark.parametrize("kind", ["disk", "soak_disk", "isolation", "api"])
def test_storage_load_and_etcd_writes_need_a_reason_even_if_disposable(kind):
    request = build_request(kind, workers_only.NAME)
    with pytest.raises(Refused, match="unwatched-etcd=REASON"):
        require_preflight(request, {}, print)
    (failure,) = require_preflight(request, parse_accept_options(["unwatched-etcd=agreed with the provider"]), print)
    assert (failure.check, failure.reason) == ("unwatched-etcd", "agreed with the provider")
    assert failure.note.endswith("accepted: agreed with the provider")
