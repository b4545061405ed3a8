"""Each deadline of a load Job must end it alone: no run, guard or host timer, and the other deadlines disabled."""

import json
import time
from collections.abc import Iterator
from typing import Any

import pytest

from stressor.access.kube.job import MARK_MOUNT, LoadRequirements, build_job_manifest, build_namespace_manifests
from stressor.base.model.plans import Step
from tests.e2e.harness import LabHarness, wait_for

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400)]

RUN = "rclocks"
NAMESPACE = "stressor-rclocks"
NODE = "node2"
SOON_S = 12
"""When the deadline under test expires."""
FAR_S = 600
FAR_ARGV = ("stress-ng", "--temp-path", MARK_MOUNT, "--keep-name", "--cpu", "1", "--cpu-load", "5")
"""Light, so that one Job does not delay the start of another."""
STEP = Step(0, "clocks", "cpu", (NODE,), {}, 0.0, 10.0, 0.0, 60.0, ())


@pytest.fixture
def namespace(bed: LabHarness) -> Iterator[str]:
    delete = ("delete", "namespace", NAMESPACE, "--ignore-not-found", "--timeout=60s")
    bed.kubectl(*delete)
    for manifest in build_namespace_manifests(run=RUN, namespace=NAMESPACE, jobs=3, host_path=False):
        bed.kubectl("apply", "-f", "-", stdin=json.dumps(manifest))
    yield NAMESPACE
    bed.kubectl(*delete)


def build_job(bed: LabHarness, run: str, *, end_s: int) -> Any:
    """Build a Job whose entry point ends it after `end_s`, with no pod or Job deadline."""
    assert bed.inventory.load_image is not None
    now = int(time.time())
    job: Any = build_job_manifest(
        run=run,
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


def measure_lifetimes_s(bed: LabHarness, jobs: dict[str, Any]) -> dict[str, float]:
    """Create each run's Job, see its load running, and return the seconds until its last process is gone."""
    began_s = time.monotonic()
    manifest = {"apiVersion": "v1", "kind": "List", "items": list(jobs.values())}
    bed.kubectl("create", "-n", NAMESPACE, "-f", "-", stdin=json.dumps(manifest))
    started: set[str] = set()
    lifetimes_s: dict[str, float] = {}

    def check_all_ended() -> bool | None:
        for run in jobs.keys() - lifetimes_s.keys():
            if bed.list_marked_processes(NODE, run):
                started.add(run)
            elif run in started:
                lifetimes_s[run] = time.monotonic() - began_s
        return len(lifetimes_s) == len(jobs) or None

    wait_for(check_all_ended, SOON_S + 20.0, lambda: f"started: {started}; ended: {lifetimes_s}")
    return lifetimes_s


@pytest.mark.usefixtures("namespace")
@pytest.mark.ci
def test_i2_each_deadline_alone_ends_the_load(bed: LabHarness) -> None:
    """Three Jobs run side by side, each with its own run ID and a single deadline."""
    jobs = {
        "rentry": build_job(bed, "rentry", end_s=SOON_S),
        "rpod": build_job(bed, "rpod", end_s=FAR_S),
        "rjob": build_job(bed, "rjob", end_s=FAR_S),
    }
    jobs["rpod"]["spec"]["template"]["spec"]["activeDeadlineSeconds"] = SOON_S
    jobs["rjob"]["spec"]["activeDeadlineSeconds"] = SOON_S
    lifetimes_s = measure_lifetimes_s(bed, jobs)
    assert SOON_S - 3 < lifetimes_s["rentry"] < SOON_S + 5
    assert SOON_S - 3 < lifetimes_s["rpod"] < SOON_S + 12
    assert SOON_S - 3 < lifetimes_s["rjob"] < SOON_S + 12


@pytest.mark.usefixtures("namespace")
def test_i2_load_keeps_running_without_any_deadline(bed: LabHarness) -> None:
    """Control: the load tool does not exit by itself within the measured time."""
    bed.kubectl("create", "-n", NAMESPACE, "-f", "-", stdin=json.dumps(build_job(bed, RUN, end_s=FAR_S)))
    wait_for(lambda: bed.list_marked_processes(NODE, RUN) or None, SOON_S, str)
    end_s = time.monotonic() + SOON_S + 8
    while time.monotonic() < end_s:
        assert bed.list_marked_processes(NODE, RUN)
        time.sleep(1.0)
