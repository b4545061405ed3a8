"""Read the counts of work from the /metrics of one kubelet, API server or etcd member."""

import threading
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass, field, replace
from functools import partial

from stressor.access.kube.apiserver import ACCESS_DENIED_STATUSES
from stressor.access.kube.model import Kube, KubeRefused
from stressor.access.ssh.base import Remote
from stressor.base.common.metrics_url import find_metrics_problem
from stressor.base.errors import StressorError
from stressor.engine.signals.sampler import build_etcd_scraper
from stressor.measure.workloads.base.process_costs import ReadingPoint
from stressor.measure.workloads.base.process_counters import Program
from stressor.measure.workloads.base.work_counts import COUNTERS, Window, WorkReading, parse_totals
from stressor.safety.cluster.api_servers import ApiServers
from stressor.safety.kubelet.metrics import ROLE_REMEDY, TIMEOUT_S, KubeletMetrics, MetricsUnavailable

_INVENTORY_REMEDY = "see `stressor docs inventory`"


@dataclass(slots=True)
class WorkReader:
    """`fetch_page` raises StressorError. Readings take turns, and none starts once `halted` is set."""

    program: Program
    host: str
    fetch_page: Callable[[], bytes]
    now_s: Callable[[], float]
    halted: threading.Event
    _turn: threading.Lock = field(default_factory=threading.Lock, init=False)
    _unavailable: MetricsUnavailable | None = field(default=None, init=False)

    def read_work(self, window: Window, point: ReadingPoint) -> WorkReading:
        with self._turn:
            reading = WorkReading(self.program, self.host, window, point, self.now_s())
            try:
                totals = self._fetch_totals()
            except MetricsUnavailable as error:
                self._unavailable = error
                return replace(reading, problem=str(error), remedy=error.remedy, is_unavailable=True)
            except StressorError as error:
                return replace(reading, problem=str(error))
            return replace(reading, at_s=self.now_s(), totals=totals)

    def _fetch_totals(self) -> dict[str, float]:
        if self._unavailable is not None:
            raise self._unavailable
        if self.halted.is_set():
            raise StressorError("the run was stopped")
        totals = parse_totals(self.program, self.fetch_page())
        if missing := [name for name in COUNTERS[self.program] if name not in totals]:
            raise MetricsUnavailable(f"its metrics have no {missing[0]}", "check that this metric is not disabled")
        return totals


def build_work_reader(
    servers: ApiServers,
    kube: Kube,
    now_s: Callable[[], float],
    halted: threading.Event,
    program: Program,
    remote: Remote,
) -> WorkReader:
    """Build the reader of a program on the host of `remote`, without connecting."""
    fetch_page: Callable[[], bytes]
    if program is Program.KUBELET:
        fetch_page = KubeletMetrics(remote, servers, kube, halted).fetch_page
    elif program is Program.API_SERVER:
        fetch_page = partial(_fetch_api_server_page, servers, remote.host.name)
    else:
        fetch_page = partial(_fetch_etcd_page, remote)
    return WorkReader(program, remote.host.name, fetch_page, now_s, halted)


def _fetch_api_server_page(servers: ApiServers, host: str) -> bytes:
    """Keep only the lines that may be counters, because the page can have many megabytes."""
    if host not in servers.sources:
        raise MetricsUnavailable("the inventory has no apiserver_url for this host", _INVENTORY_REMEDY)
    try:
        with closing(servers.select_access(host).probe.stream_metrics(TIMEOUT_S)) as lines:
            return b"".join(line + b"\n" for line in lines if b"_bucket{" not in line)
    except KubeRefused as error:
        if error.status in ACCESS_DENIED_STATUSES:
            raise MetricsUnavailable("not allowed to get /metrics", ROLE_REMEDY) from error
        raise


def _fetch_etcd_page(remote: Remote) -> bytes:
    if remote.host.etcd_metrics_url is None:
        raise MetricsUnavailable("the inventory has no etcd_metrics_url for this host", _INVENTORY_REMEDY)
    if problem := find_metrics_problem(remote.host):
        raise MetricsUnavailable(problem, _INVENTORY_REMEDY)
    return build_etcd_scraper(remote.host, lambda _: remote)(TIMEOUT_S)
