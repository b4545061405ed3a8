"""The readers, on real output of Kubernetes 1.37, etcd 3.7 and containerd 2.4."""

import json
import subprocess
from dataclasses import astuple

from stressor.access.kube.job import LoadRequirements, build_job_manifest
from stressor.access.kube.parse import parse_job, parse_pod
from stressor.access.kube.restart_rules import list_unknown_fields, list_unsafe_job_fields, list_unsafe_pod_fields
from stressor.base.common.host_scripts import load_scripts
from stressor.base.model.plans import Step
from stressor.engine.signals.etcd import parse_etcd_metrics
from stressor.safety.etcd.probes.api import parse_alarms, parse_status
from stressor.safety.kubelet.parse import parse_configz
from tests.support.paths import ROOT

FIXTURES = ROOT / "tests/fixtures/newest"
IMITATED_RUNTIME = """
help=$1 runtime=containerd image=load read_tools=1
find_client() { :; }
print_last_abort() { :; }
run_client() {
    case "$1 $2" in
    "run --help") cat "$help" ;;
    "images ls") echo "load type sha256:1 1 MiB linux/amd64" ;;
    *) echo "ran=$*" ;;
    esac
}
"""


def load_json(name):
    return json.loads((FIXTURES / name).read_text())


def test_i3_defaults_of_a_job_and_its_pod_are_no_restart_rules():
    submitted = build_job_manifest(
        run="r323add",
        namespace="stressor-r323add",
        image="localhost/load:1",
        step=Step(5, "cpu", "cpu", ("cp-a",), {}, 5.0, 120.0, 5.0, 180.0, ()),
        node="cp-a",
        argv=("stress-ng",),
        start_by_unix_s=1000,
        end_by_unix_s=1180,
        deadline_s=180,
        needs=LoadRequirements(),
    )["spec"]
    assert list(list_unsafe_job_fields(submitted, load_json("job.json")["spec"])) == []
    assert list_unknown_fields(submitted, load_json("job.json")["spec"]) == []
    unscheduled = load_json("pod.json")["spec"] | {"nodeName": None}
    assert list(list_unsafe_pod_fields(submitted["template"]["spec"], unscheduled)) == []
    assert list_unknown_fields(submitted["template"]["spec"], unscheduled) == []


def test_finished_job_and_pod_are_read():
    job, pod = parse_job(load_json("job.json")), parse_pod(load_json("pod.json"))
    assert (job.condition, job.succeeded, job.node) == ("Complete", 1, "cp-a")
    assert (pod.job, pod.exit_code, pod.marked, pod.can_evade_guard) == (job.name, 0, True, False)


def test_kubelet_configuration_is_read():
    config = parse_configz(load_json("configz.json"))
    assert config.eviction_hard["memory.available"] == "100Mi"
    assert config.image_verification == "NeverVerifyPreloadedImages"


def test_etcd_status_and_metrics_are_read():
    status = parse_status((FIXTURES / "etcd-status.json").read_bytes())
    assert (status.version, status.storage_version, status.revision, parse_alarms(status)) == (
        "3.7.4",
        "3.7.0",
        3065,
        (),
    )
    scrape = parse_etcd_metrics((FIXTURES / "etcd-metrics.txt").read_bytes())
    assert None not in astuple(scrape)
    assert scrape.fsync_buckets[-1] == (float("inf"), scrape.fsync_count)


def test_tools_of_an_image_do_not_run_as_root():
    script = IMITATED_RUNTIME + load_scripts("stressor.load.image", "query")
    argv = ("sh", "-c", script, "sh", FIXTURES / "ctr-run-help.txt")
    assert "ran=run --rm --read-only --user 65534:65534 load " in subprocess.check_output(argv, text=True)
