"""Start a run's etcd and API server monitors, and record request and memory statistics from their scrapes."""

from collections.abc import Callable, Iterable, Mapping
from contextlib import closing
from functools import partial

from stressor.engine.accounts import Accounts
from stressor.engine.sampler import ApiMetricsReader, ApiReader, EtcdReader, Sampler, Turns
from stressor.errors import RemoteError
from stressor.kube.metrics import stream_metrics
from stressor.kube.readyz import ApiServerCredentials, fetch_readyz
from stressor.metrics_url import find_url_problem
from stressor.model import Host
from stressor.probes import api_requests, apiserver_metrics
from stressor.remote import scrape
from stressor.remote.connect import connect_with_fallback


def start_readers(
    hosts: Iterable[Host],
    login: ApiServerCredentials,
    slow_fsync_s: float,
    sampler: Sampler,
    kept: Accounts,
    see: Callable[[str, Mapping[str, int]], None],
) -> None:
    """`on_queue_lengths` receives each API server's queued requests by priority level."""
    for host in hosts:
        if host.etcd_metrics_url is not None:
            page = kept.of_etcd(host.name, scrape_of(host))
            reader = EtcdReader(host.name, page, slow_fsync_s)
            sampler.start(f"etcd-{host.name}", reader.read)
        if host.apiserver_url is not None:
            turns = Turns()
            api = ApiReader(host.name, _ask(host.apiserver_url, login), turns)
            sampler.start(f"api-{host.name}", api.read)
            scrape_api = _scrape_api(host.apiserver_url, login, partial(see, host.name))
            own = ApiMetricsReader(host.name, kept.of_api(host.name, scrape_api), turns)
            sampler.start(f"api-metrics-{host.name}", own.read)


def scrape_of(host: Host) -> Callable[[float], bytes]:
    """Return a function that fetches this host's etcd metrics within a deadline, or raises RemoteError."""
    assert host.etcd_metrics_url is not None
    problem = find_url_problem(host.etcd_metrics_url)
    scraper = None if problem else scrape.Scraper(connect_with_fallback(host), host.etcd_metrics_url)

    def fetch(deadline_s: float) -> bytes:
        if scraper is None:
            raise RemoteError(f"{host.etcd_metrics_url} cannot be read: {problem}")
        fetched = scraper.fetch(deadline_s=deadline_s)
        if isinstance(fetched, scrape.Page) and fetched.status == 200:
            return fetched.body
        if isinstance(fetched, scrape.Page):
            raise RemoteError(f"{host.etcd_metrics_url} returned HTTP {fetched.status}")
        raise RemoteError(f"{host.name}: {fetched}")

    return fetch


def _ask(url: str, login: ApiServerCredentials) -> Callable[[float], tuple[int, bytes, float]]:
    def ask(deadline_s: float) -> tuple[int, bytes, float]:
        answer = fetch_readyz(url, login, deadline_s)
        return answer.status, answer.body, answer.took_s

    return ask


def _scrape_api(
    url: str, login: ApiServerCredentials, see: Callable[[Mapping[str, int]], None]
) -> Callable[[float], apiserver_metrics.ApiScrape | str]:
    def scrape_api(deadline_s: float) -> apiserver_metrics.ApiScrape | str:
        queues = list[bytes]()
        with closing(stream_metrics(url, login, deadline_s)) as lines:
            found = apiserver_metrics.parse(api_requests.tee_queue_lines(lines, queues))
        see(api_requests.parse_queue_lengths(queues))
        return found

    return scrape_api
