"""Measure what the PSI series of 500 pods cost a real Prometheus (`make experiment NAME=psi`).

There is no kubelet. A page in cAdvisor's format is built from the pressure files of 1,500 real cgroups, and enabling
PSI adds them to the page.
"""

import json
import os
import subprocess
import time
import uuid
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass, replace
from pathlib import Path

import pytest
from click.testing import CliRunner

from stressor.access.prometheus.query import TimeSpan
from stressor.track.psi.cli import psi
from stressor.track.psi.experiment.service import ExperimentMonitor, observe_and_compare
from stressor.track.psi.options import MetricsSourceOptions
from tests.safety.guard.trees import UNIFIED, temporary_cgroup
from tests.support.scraping_prometheus import run_prometheus, serve_page

pytestmark = [pytest.mark.evidence, pytest.mark.timeout(900)]

PODS = 500
SETTLE_S, OBSERVE_S = 240.0, 120.0
"""A new Prometheus grows for several minutes."""
# Run for longer than a tick: the kernel weights stalls by the ticks in which a cgroup was not idle.
_CPU_CONTENTION_SCRIPT = 'echo $$ >"$1/cgroup.procs"; for _ in 1 2; do timeout 0.02 yes >/dev/null & done; wait'


@dataclass(slots=True)
class FakeCadvisor:
    """A fake cAdvisor page for `cgroups`, which maps each to its labels."""

    cgroups: dict[Path, str]
    on: bool = False

    def enable(self) -> None:
        self.on = True

    def render_page(self) -> str:
        return "".join(line for item in self.cgroups.items() for line in self._render_lines(*item))

    def _render_lines(self, folder: Path, labels: str) -> Iterator[str]:
        yield f"container_memory_rss{{{labels}}} 0\n"
        for resource in ("cpu", "memory", "io") if self.on else ():
            lines = (folder / f"{resource}.pressure").read_text().splitlines()
            for kind, line in zip(("waiting", "stalled"), lines, strict=True):
                total_s = int(line.rpartition("=")[2]) / 1e6
                yield f"container_pressure_{resource}_{kind}_seconds_total{{{labels}}} {total_s}\n"


def build_pod_cgroups(root: Path, pod: str) -> Iterator[tuple[Path, str]]:
    """Yield cgroups in CRI-O's layout, with labels as long as those of a production cluster."""
    uid = uuid.uuid4()
    pod_dir = root / f"kubepods-burstable-pod{uid}.slice"
    for container in ("", "POD", "app"):
        folder = pod_dir / f"crio-{os.urandom(32).hex()}.scope" if container else pod_dir
        name = f"k8s_{container}_{pod}_density_{uid}_0" if container else ""
        cgroup_id = f"/kubepods.slice/kubepods-burstable.slice/{folder.relative_to(root)}"
        labels = {"container": container, "id": cgroup_id, "name": name, "namespace": "d", "pod": pod}
        yield folder, ",".join(f'{label}="{text}"' for label, text in labels.items())


@pytest.fixture
def cadvisor() -> Iterator[FakeCadvisor]:
    """Every container's cgroup has some CPU stall time."""
    with ExitStack() as stack:
        root = stack.enter_context(temporary_cgroup(UNIFIED))
        cgroups = dict(item for pod in range(PODS) for item in build_pod_cgroups(root, f"app-{pod}"))
        for folder, labels in cgroups.items():
            folder.mkdir()
            stack.callback(folder.rmdir)
            if 'container="app"' in labels:
                argv = ("taskset", "-c", "0", "sh", "-c", _CPU_CONTENTION_SCRIPT, "sh", str(folder))
                subprocess.run(argv, check=True, timeout=30)
        yield FakeCadvisor(cgroups)


def observe_period(name: str) -> TimeSpan:
    time.sleep(SETTLE_S + OBSERVE_S)
    return TimeSpan(name, time.time() - OBSERVE_S, time.time())


def test_evidence_psi_pods(cadvisor: FakeCadvisor, tmp_path: Path, record: Callable[[object], None]) -> None:
    with serve_page(cadvisor.render_page) as page, run_prometheus(tmp_path, {"cadvisor": [page]}) as url:
        default = ExperimentMonitor.from_options(MetricsSourceOptions(url, None, None, None, (), "5s"))
        queries = [q for q in default.profile.queries if not q.name.startswith(("kubelet", "node"))]
        monitor = replace(default, profile=replace(default.profile, queries=(*queries,)))
        result = observe_and_compare(monitor, observe_period, cadvisor.enable)
        estimate = CliRunner().invoke(psi, ["estimate", "--prometheus", url])
    print(result.render_text(), estimate.output)
    document = json.loads(result.render_json())
    rows = {name: (row["before"], row["after"]) for name, row in document["rows"].items()}
    assert rows["containers_count"] == pytest.approx((PODS, PODS))
    assert rows["pressure_series_count"] == pytest.approx((0, 18 * PODS))
    assert rows["measuring_series_count"][1] >= PODS
    assert document["churned"] >= 18 * PODS
    assert all(document["truncations"])
    assert document["rows"]["prometheus_rss_bytes"]["value"] > 0
    assert "9,000 = 1,500 cgroups" in estimate.output
    record({"exit_code": result.exit_code, "table": result.render_text().splitlines()})
