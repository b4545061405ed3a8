"""Each deadline of a load Job must end it alone: no run, guard or host timer, and the other deadlines disabled."""

import json
import time
from collections.abc import Iterator
from typing import Any

import pytest

from stressor.kube.job import MARK_MOUNT, LoadRequirements, build_job_manifest, build_namespace_manifests
from stressor.model import Step
from tests.e2e.harness import LabHarness, wait_for

pytestmark = [pytest.mark.lab, pytest.mark.timeout(180)]

RUN = "rclocks"
NAMESPACE = "stressor-rclocks"
NODE = "node2"
SOON_S = 12
"""When the deadline under test expires."""
FAR_S = 600
FAR_ARGV = ("stress-ng", "--temp-path", MARK_MOUNT, "--keep-name", "--cpu", "1")
STEP = Step(0, "clocks", "cpu", (NODE,), {}, 0.0, 10.0, 0.0, 60.0, ())


@pytest.fixture
def namespace(bed: LabHarness) -> Iterator[str]:
    delete = ("delete", "namespace", NAMESPACE, "--ignore-not-found", "--timeout=60s")
    bed.kubectl(*delete)
    for manifest in build_namespace_manifests(run=RUN, namespace=NAMESPACE, jobs=2, host_path=False):
        bed.kubectl("apply", "-f", "-", stdin=json.dumps(manifest))
    yield NAMESPACE
    bed.kubectl(*delete)


def build_job(bed: LabHarness, *, end_s: int) -> Any:
    """Build a Job whose entry point ends it after `end_s`, with no pod or Job deadline."""
    assert bed.inventory.load_image is not None
    now = int(time.time())
    job: Any = build_job_manifest(
        run=RUN,
        namespace=NAMESPACE,
        image=bed.inventory.load_image,
        step=STEP,
        node=NODE,
        argv=FAR_ARGV,
        start_by_unix_s=now + SOON_S - 2,
        end_by_unix_s=now + end_s,
        deadline_s=FAR_S,
        needs=LoadRequirements(),
    )
    del job["spec"]["activeDeadlineSeconds"]
    del job["spec"]["template"]["spec"]["activeDeadlineSeconds"]
    return job


def measure_lifetime_s(bed: LabHarness, job: Any) -> float:
    """Create `job`, see its load running, and return the seconds until its last process is gone."""
    began_s = time.monotonic()
    bed.kubectl("create", "-n", NAMESPACE, "-f", "-", stdin=json.dumps(job))
    wait_for(lambda: bed.list_marked_processes(NODE, RUN) or None, SOON_S, str)
    wait_for(lambda: None if bed.list_marked_processes(NODE, RUN) else True, SOON_S + 20.0, str)
    return time.monotonic() - began_s


@pytest.mark.usefixtures("namespace")
@pytest.mark.ci
def test_i2_entry_point_deadline_alone_ends_the_load(bed: LabHarness) -> None:
    assert SOON_S - 3 < measure_lifetime_s(bed, build_job(bed, end_s=SOON_S)) < SOON_S + 5


@pytest.mark.usefixtures("namespace")
@pytest.mark.ci
def test_i2_pod_deadline_alone_ends_the_load(bed: LabHarness) -> None:
    job = build_job(bed, end_s=FAR_S)
    job["spec"]["template"]["spec"]["activeDeadlineSeconds"] = SOON_S
    assert SOON_S - 3 < measure_lifetime_s(bed, job) < SOON_S + 12


@pytest.mark.usefixtures("namespace")
@pytest.mark.ci
def test_i2_job_deadline_alone_ends_the_load(bed: LabHarness) -> None:
    job = build_job(bed, end_s=FAR_S)
    job["spec"]["activeDeadlineSeconds"] = SOON_S
    assert SOON_S - 3 < measure_lifetime_s(bed, job) < SOON_S + 12


@pytest.mark.usefixtures("namespace")
def test_i2_load_keeps_running_without_any_deadline(bed: LabHarness) -> None:
    """Control: the load tool does not exit by itself within the measured time."""
    bed.kubectl("create", "-n", NAMESPACE, "-f", "-", stdin=json.dumps(build_job(bed, end_s=FAR_S)))
    wait_for(lambda: bed.list_marked_processes(NODE, RUN) or None, SOON_S, str)
    end_s = time.monotonic() + SOON_S + 8
    while time.monotonic() < end_s:
        assert bed.list_marked_processes(NODE, RUN)
        time.sleep(1.0)
