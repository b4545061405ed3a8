"""Start a run's etcd and API server monitors, and record request and memory statistics from their scrapes."""

from collections.abc import Callable, Iterable, Mapping
from contextlib import closing
from functools import partial

from stressor.engine.accounts import ServerStatsRecorder
from stressor.kube.apiserver import ApiServerCredentials, fetch_readyz, stream_metrics
from stressor.model import Host
from stressor.signals import apiserver_metrics
from stressor.signals.sampler import (
    ApiMetricsReader,
    EtcdReader,
    ReadyzReader,
    RequestSlots,
    Sampler,
    build_etcd_scraper,
)
from stressor.workloads.api import parse as api_parse


def start_monitors(
    hosts: Iterable[Host],
    login: ApiServerCredentials,
    slow_fsync_s: float,
    sampler: Sampler,
    recorder: ServerStatsRecorder,
    on_queue_lengths: Callable[[str, Mapping[str, int]], None],
) -> None:
    """`on_queue_lengths` receives each API server's queued requests by priority level."""
    for host in hosts:
        if host.etcd_metrics_url is not None:
            fetch_etcd = recorder.wrap_etcd_scraper(host.name, build_etcd_scraper(host))
            reader = EtcdReader(host.name, fetch_etcd, slow_fsync_s)
            sampler.start(f"etcd-{host.name}", reader.read)
        if host.apiserver_url is not None:
            schedule = RequestSlots()
            api = ReadyzReader(host.name, _build_readyz_probe(host.apiserver_url, login), schedule)
            sampler.start(f"api-{host.name}", api.read)
            scrape_api = _build_apiserver_scraper(host.apiserver_url, login, partial(on_queue_lengths, host.name))
            metrics_reader = ApiMetricsReader(
                host.name, recorder.wrap_apiserver_scraper(host.name, scrape_api), schedule
            )
            sampler.start(f"api-metrics-{host.name}", metrics_reader.read)


def _build_readyz_probe(url: str, login: ApiServerCredentials) -> Callable[[float], tuple[int, bytes, float]]:
    def probe_readyz(deadline_s: float) -> tuple[int, bytes, float]:
        response = fetch_readyz(url, login, deadline_s)
        return response.status, response.body, response.took_s

    return probe_readyz


def _build_apiserver_scraper(
    url: str, login: ApiServerCredentials, on_queue_lengths: Callable[[Mapping[str, int]], None]
) -> Callable[[float], apiserver_metrics.ApiScrape | str]:
    def scrape_api(deadline_s: float) -> apiserver_metrics.ApiScrape | str:
        queues = list[bytes]()
        with closing(stream_metrics(url, login, deadline_s)) as lines:
            parsed = apiserver_metrics.parse_apiserver_metrics(api_parse.tee_queue_lines(lines, queues))
        on_queue_lengths(api_parse.parse_queue_lengths(queues))
        return parsed

    return scrape_api
