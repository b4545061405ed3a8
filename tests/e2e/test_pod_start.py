"""Pods that a real Kubernetes cannot start: the step ends within 15 s and names the cause."""

import json

import pytest

from tests.e2e.harness import wait_for

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400)]

TAINT = "stressor.test/blocked"
BASELINE = "8s"
"""Time for a test to change the cluster between preflight and the first Job."""
NO_PROBE = "probe: off\n"
"""With the latency probe, the run creates its namespace before the baseline, and a test could not be first."""


def wait_for_stop(run, *expected):
    """The stop must come within 15 s of the Jobs' creation, which precedes any failure."""
    run.wait_kind("effect.StopLoad", 60.0)
    records = {record["kind"]: record for record in run.read_records()}
    stop = records["effect.StopLoad"]
    assert stop["data"]["reason"] == "start_failed", run.read_output()
    assert stop["t"] - records["event.LoadCreated"]["t"] < 15.0, run.read_output()
    for text in expected:
        assert text in stop["data"]["detail"]
    return stop["data"]["detail"]


def check_output(bed, run, detail):
    assert run.wait_for_exit(120.0) == 99, run.read_output()
    assert detail in run.read_output()
    report = json.loads(bed.stressor("report", run.name, "-o", "json").stdout)
    assert (report["verdict"], report["exit_code"]) == ("fail", 99)
    assert detail in report["summary"]
    assert [bed.list_marked_processes(node, run.name) for node in run.nodes] == [(), ()]


def test_taint_added_after_preflight(bed, launch):
    run = launch("cpu", baseline=BASELINE)
    bed.kubectl("taint", "node", "node2", f"{TAINT}=yes:NoSchedule")
    try:
        detail = wait_for_stop(run, "on node2: Unschedulable", "taint", "`tolerations`")
    finally:
        bed.kubectl("taint", "node", "node2", f"{TAINT}-")
    check_output(bed, run, detail)


def test_missing_image(bed, launch):
    """Preflight only warns, because the name has a registry. Nothing listens there on the nodes."""
    image = "127.0.0.1:9/stressor/load:missing"
    run = launch("cpu", "--image", image)
    detail = wait_for_stop(run, "pod cannot start on node", "ImagePull", image, "stressor pull")
    check_output(bed, run, detail)


def create_namespace_with_quota(bed, run, pods):
    """Create the run's namespace before the run does, with a second quota."""
    namespace = f"stressor-{run.name}"
    metadata = {"name": namespace, "labels": {"stressor.dev/run": run.name}}
    manifest = {"apiVersion": "v1", "kind": "Namespace", "metadata": metadata}
    bed.kubectl("create", "-f", "-", stdin=json.dumps(manifest))
    bed.kubectl("create", "quota", "few-pods", "-n", namespace, f"--hard=pods={pods}")
    return namespace


def test_pod_rejected_in_the_dry_run_creates_no_job(bed, launch):
    run = launch("cpu", baseline=BASELINE, more=NO_PROBE)
    create_namespace_with_quota(bed, run, 0)
    assert run.wait_for_exit(120.0) != 0, run.read_output()
    assert "admission rejects the load pods" in run.read_output()
    assert "event.LoadCreated" not in run.list_kinds()


def test_failed_create(bed, launch):
    """The quota admits the dry run and the first Job's pod, but not the second Job's."""
    run = launch("cpu", baseline=BASELINE, more=NO_PROBE)
    namespace = create_namespace_with_quota(bed, run, 1)

    def get_start_time():
        path = "jsonpath={.items[*].status.startTime}"
        return bed.kubectl("get", "jobs", "-n", namespace, "-o", path).strip() or None

    # Where events are forbidden, a start time without pods is the only sign of the refusal.
    wait_for(get_start_time, 30.0, run.read_output)
    assert "effect.StopLoad" not in run.list_kinds()
    detail = wait_for_stop(run, "FailedCreate", "exceeded quota: few-pods", "raise the ResourceQuota")
    check_output(bed, run, detail)
