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

from stressor.cli.psi import psi
from stressor.cli.psi_experiment import Witness, conduct
from stressor.cli.psi_options import Source
from stressor.core.over_time import Span
from tests.guard.trees import UNIFIED, temporary_cgroup
from tests.maintenance.scraping import scraping, serving

pytestmark = [pytest.mark.evidence, pytest.mark.timeout(900)]

PODS = 500
SETTLE_S, OBSERVE_S = 240.0, 120.0
"""A new Prometheus grows for several minutes."""
# Run for longer than a tick: the kernel weights stalls by the ticks in which a cgroup was not idle.
_RIVALS = 'echo $$ >"$1/cgroup.procs"; for _ in 1 2; do timeout 0.02 yes >/dev/null & done; wait'


@dataclass(slots=True)
class Cadvisor:
    """A fake cAdvisor page for `cgroups`, which maps each to its labels."""

    cgroups: dict[Path, str]
    on: bool = False

    def enable(self) -> None:
        self.on = True

    def page(self) -> str:
        return "".join(line for one in self.cgroups.items() for line in self._lines(*one))

    def _lines(self, folder: Path, labels: str) -> Iterator[str]:
        yield f"container_memory_rss{{{labels}}} 0\n"
        for resource in ("cpu", "memory", "io") if self.on else ():
            lines = (folder / f"{resource}.pressure").read_text().splitlines()
            for kind, line in zip(("waiting", "stalled"), lines, strict=True):
                total_s = int(line.rpartition("=")[2]) / 1e6
                yield f"container_pressure_{resource}_{kind}_seconds_total{{{labels}}} {total_s}\n"


def cgroups_of(root: Path, pod: str) -> Iterator[tuple[Path, str]]:
    """Yield cgroups in CRI-O's layout, with labels as long as those of a production cluster."""
    uid = uuid.uuid4()
    own = root / f"kubepods-burstable-pod{uid}.slice"
    for container in ("", "POD", "app"):
        folder = own / f"crio-{os.urandom(32).hex()}.scope" if container else own
        name = f"k8s_{container}_{pod}_density_{uid}_0" if container else ""
        place = f"/kubepods.slice/kubepods-burstable.slice/{folder.relative_to(root)}"
        labels = {"container": container, "id": place, "name": name, "namespace": "d", "pod": pod}
        yield folder, ",".join(f'{label}="{text}"' for label, text in labels.items())


@pytest.fixture
def cadvisor() -> Iterator[Cadvisor]:
    """Every container's cgroup has some CPU stall time."""
    with ExitStack() as stack:
        root = stack.enter_context(temporary_cgroup(UNIFIED))
        found = dict(one for pod in range(PODS) for one in cgroups_of(root, f"app-{pod}"))
        for folder, labels in found.items():
            folder.mkdir()
            stack.callback(folder.rmdir)
            if 'container="app"' in labels:
                argv = ("taskset", "-c", "0", "sh", "-c", _RIVALS, "sh", str(folder))
                subprocess.run(argv, check=True, timeout=30)
        yield Cadvisor(found)


def observe(name: str) -> Span:
    time.sleep(SETTLE_S + OBSERVE_S)
    return Span(name, time.time() - OBSERVE_S, time.time())


def test_evidence_psi_pods(cadvisor: Cadvisor, tmp_path: Path, record: Callable[[object], None]) -> None:
    with serving(cadvisor.page) as page, scraping(tmp_path, {"cadvisor": [page]}) as url:
        whole = Witness.of(Source(url, None, None, None, (), "5s"))
        queries = [q for q in whole.profile.queries if not q.name.startswith(("kubelet", "node"))]
        witness = replace(whole, profile=replace(whole.profile, queries=(*queries,)))
        ending = conduct(witness, observe, cadvisor.enable)
        estimate = CliRunner().invoke(psi, ["estimate", "--prometheus", url])
    print(ending.text(), estimate.output)
    found = json.loads(ending.as_json())
    rows = {name: (one["before"], one["after"]) for name, one in found["rows"].items()}
    assert rows["containers_count"] == pytest.approx((PODS, PODS))
    assert rows["pressure_series_count"] == pytest.approx((0, 18 * PODS))
    assert rows["measuring_series_count"][1] >= PODS
    assert found["churned"] >= 18 * PODS
    assert all(found["truncations"])
    assert found["rows"]["prometheus_rss_bytes"]["value"] > 0
    assert "9,000 = 1,500 cgroups" in estimate.output
    record({"exit_code": ending.exit_code, "table": ending.text().splitlines()})
