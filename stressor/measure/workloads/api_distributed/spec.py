"""The `api_distributed` workload: vegeta pods read, and may write, small objects in the run's namespace."""

import math
from collections.abc import Mapping
from urllib.parse import urlsplit

from stressor.access.kube.job import MIB, LoadRequirements
from stressor.base.model.plans import ParamValue
from stressor.engine.controller.capacity.backlog import MAX_BACKLOG_S, MAX_IN_FLIGHT
from stressor.measure.workloads.api_distributed.histogram import format_bucket_bounds
from stressor.measure.workloads.api_distributed.script import GENERATOR_SCRIPT, RISE_SCRIPT
from stressor.measure.workloads.base.api_rate import START_PER_S
from stressor.measure.workloads.base.scaling import LoadScale
from stressor.measure.workloads.base.soak_part import GENERATOR_POD_PER_S, MAX_API_PER_S
from stressor.measure.workloads.base.spec import (
    ParamError,
    Params,
    ParamValidator,
    find_param_errors,
    parse_int_param,
    parse_ratio_param,
    require_range,
)

KIND = "api_distributed"
DEFAULTS: Params = {"pods": 2, "requests_per_s": 100, "connections": 20, "lists": "50%", "writes": "0%", "servers": ""}
LOAD_BALANCER_REASON = "load_balancer_reason"
"""The parameter that allows `servers` other than the control-plane hosts. It has no default."""
REQUEST_TIMEOUT_S = 5
MAX_HOLD_S = 2700.0
"""A generator reads its token once, and a kubelet's token is valid for an hour."""
GENERATOR_CORES = 2
STARTUP_ALLOWANCE_S = 30.0
DEFAULT_CEILING_PER_S = 2000
MIN_RATE_PER_S, MAX_RATE_PER_S = 10, GENERATOR_POD_PER_S
"""Of one pod."""
MAX_PODS = MAX_API_PER_S // MAX_RATE_PER_S
MIN_WRITE_PERCENT, MAX_WRITE_PERCENT = 10, 90
"""At the lowest rate, reads and writes then each have one request a second."""
OPEN_LOOP, SERVER_NAMES = "open_loop", "server_names"
"""Parameters that planning adds to the steps of a search. A phase file cannot set them."""
RENEWS_TOKEN = "renews_token"
"""Set for the part of a soak, which may outlast MAX_HOLD_S. Its reads then cost the pod a little more CPU."""
RISES = "rises"
"""Set for the part of a need. Its rate starts as a search's does, and doubles every RISE_S until it is reached."""
RISE_S = 10.0
POD_SERVERS = "pod_servers"
"""The URLs at which pods reach `servers`, if those differ. Only planning sets it: no gate would cover another URL."""
SERVICE_NAME = "kubernetes.default.svc"
SERVICE_NAME_SERVERS = "service_name_servers"
"""Those of the pods' URLs whose certificate lacks the URL's address, but has SERVICE_NAME. Only planning sets it."""
ADDRESS_PARAMS = (POD_SERVERS, SERVICE_NAME_SERVERS)
HTTPS_PORT = 443
HTTP2_STREAMS = 100
"""The requests in flight that an API server allows on one connection by default."""


def list_servers(params: Params) -> tuple[str, ...]:
    return tuple(url.rstrip("/") for url in str(params.get("servers", "")).replace(",", " ").split())


def list_pod_servers(params: Params) -> tuple[str, ...]:
    return list_servers({"servers": params.get(POD_SERVERS, "")}) or list_servers(params)


def _validate_servers(value: ParamValue) -> str | None:
    invalid = [url for url in list_servers({"servers": value}) if not _is_server_url(url)]
    return f"must list URLs like https://10.0.0.1:6443: {invalid[0]!r}" if invalid else None


def _is_server_url(url: str) -> bool:
    try:
        parts = urlsplit(url)
        return url == f"https://{parts.netloc}" and bool(parts.hostname) and parts.port != 0 and "@" not in url
    except ValueError:
        return False


def _validate_reason(value: ParamValue) -> str | None:
    if isinstance(value, str) and value.strip():
        return None
    return f"must be text that says why `servers` leads only to this cluster's API servers: {value!r}"


def _validate_writes(value: ParamValue) -> str | None:
    try:
        percent = 100 * parse_ratio_param(value)
    except ValueError as error:
        return str(error)
    if percent == 0 or MIN_WRITE_PERCENT <= round(percent) <= MAX_WRITE_PERCENT:
        return None
    return f"must be 0%, or {MIN_WRITE_PERCENT}% to {MAX_WRITE_PERCENT}%: {value!r}"


_CHECKS: Mapping[str, ParamValidator] = {
    "pods": require_range(parse_int_param, "1", str(MAX_PODS)),
    "requests_per_s": require_range(parse_int_param, str(MIN_RATE_PER_S), str(MAX_RATE_PER_S)),
    "connections": require_range(parse_int_param, "1", "200"),
    "lists": require_range(parse_ratio_param, "0%", "100%"),
    "writes": _validate_writes,
    "servers": _validate_servers,
    LOAD_BALANCER_REASON: _validate_reason,
}


def validate_params(params: Params) -> tuple[ParamError, ...]:
    return tuple(find_param_errors(params, _CHECKS).values())


def get_count(params: Params, name: str) -> int:
    return parse_int_param({**DEFAULTS, **params}[name])


def get_list_percent(params: Params) -> int:
    return round(100 * parse_ratio_param({**DEFAULTS, **params}["lists"]))


def get_write_percent(params: Params) -> int:
    return round(100 * parse_ratio_param({**DEFAULTS, **params}["writes"]))


def count_sharing_pods(params: Params) -> int:
    """Return the pods that share `requests_per_s` and `connections`. A search's level is that of all its pods."""
    return get_count(params, "pods") if params.get(OPEN_LOOP) else 1


def compute_write_rate(params: Params) -> float:
    """Return one pod's writes per second."""
    return get_count(params, "requests_per_s") * get_write_percent(params) / 100 / count_sharing_pods(params)


def count_objects(params: Params) -> int:
    """Return the ConfigMaps that one pod writes in turn. A write has ended or timed out before its next turn."""
    return math.ceil(compute_write_rate(params) * REQUEST_TIMEOUT_S)


def count_connections(params: Params) -> int:
    """Return the limit on requests in flight: of one pod or, in a search, of all together."""
    if params.get(OPEN_LOOP) and "connections" not in params:
        planned = MAX_BACKLOG_S * get_count(params, "requests_per_s")
        return parse_int_param(params.get(MAX_IN_FLIGHT, planned))
    return get_count(params, "connections")


def get_requirements(params: Params) -> LoadRequirements:
    return LoadRequirements(
        cpu_limit_cores=GENERATOR_CORES,
        memory_limit_bytes=512 * MIB,
        pods=get_count(params, "pods"),
        reads_api=True,
        writes_api=get_write_percent(params) > 0,
    )


def build_command(params: Params, hold_s: float) -> tuple[str, ...]:
    """A search uses HTTP/2, as Kubernetes' clients do. With HTTP/1.1, each request in flight needs its own connection,
    so a short stall would cause thousands of TLS handshakes."""
    write_percent = get_write_percent(params)
    rises = list_rises(get_count(params, "requests_per_s")) if params.get(RISES) else []
    urls, connect_options = _route_requests(params)
    script_arguments = (
        " ".join(urls),
        str(get_list_percent(params)),
        format_bucket_bounds(),
        str(GENERATOR_CORES),
        *_format_both_rates(params),
        str(count_objects(params)),
        str(write_percent),
    )
    shared_options = (
        f"-duration={round((hold_s - RISE_S * len(rises)) * 1000)}ms",
        f"-timeout={REQUEST_TIMEOUT_S}s",
        "-http2=true" if params.get(OPEN_LOOP) else "-http2=false",
        *("-workers=1", "-max-body=0", "-redirects=0"),
    )
    arguments = (*script_arguments, *shared_options, *connect_options)
    if not rises:
        return ("sh", "-c", GENERATOR_SCRIPT, KIND, *arguments)
    options = ";".join(",".join(_format_both_rates(_lower_rate(params, rate_per_s))) for rate_per_s in rises)
    return ("sh", "-c", RISE_SCRIPT, KIND, GENERATOR_SCRIPT, f"{RISE_S:g}", options, *arguments)


def list_rises(rate_per_s: float) -> list[int]:
    """Return the lower rates that precede this one."""
    return [START_PER_S << doublings for doublings in range(math.ceil(math.log2(max(1, rate_per_s / START_PER_S))))]


def _lower_rate(params: Params, rate_per_s: int) -> Params:
    """The bound on the requests in flight falls with the rate."""
    share = rate_per_s / get_count(params, "requests_per_s")
    return {**params, "requests_per_s": rate_per_s, MAX_IN_FLIGHT: math.ceil(share * count_connections(params))}


def _format_both_rates(params: Params) -> tuple[str, str]:
    write_percent = get_write_percent(params)
    read_options = _format_rate_options(params, 100 - write_percent)
    return (
        f"-lazy {read_options}" if params.get(RENEWS_TOKEN) else read_options,
        _format_rate_options(params, write_percent) if write_percent else "",
    )


def _route_requests(params: Params) -> tuple[list[str], list[str]]:
    """Return the URLs of the requests, and vegeta's options that lead those with SERVICE_NAME to their servers."""
    by_name = list_servers({"servers": params.get(SERVICE_NAME_SERVERS, "")})
    urls, options = [], []
    for number, url in enumerate(list_pod_servers(params), 1):
        if url in by_name:
            # The port only tells the servers apart. The Service has no such port, so no request can reach an
            # unwatched server through it.
            alias, server = f"{SERVICE_NAME}:{number}", urlsplit(url)
            urls.append(f"https://{alias}")
            options.append(f"-connect-to={alias}:{server.hostname}:{server.port or HTTPS_PORT}")
        else:
            urls.append(url)
    return urls, options


def _format_rate_options(params: Params, percent: int) -> str:
    """Format vegeta's options for `percent` of the pod's requests. vegeta takes only a whole number of requests."""
    pods = count_sharing_pods(params)
    # vegeta takes a rate of 0 as unlimited.
    requests_per_100_s = max(1, get_count(params, "requests_per_s") * percent // pods)
    exact_in_flight = count_connections(params) * percent / 100 / pods
    # A search's bound is small, and rounding it down would lower the answer. A written one is never exceeded.
    is_search_bound = MAX_IN_FLIGHT in params and "connections" not in params
    in_flight = math.ceil(exact_in_flight) if is_search_bound else max(1, math.floor(exact_in_flight))
    connections = in_flight
    # A load balancer may speak only HTTP/1.1, where few connections would limit the rate.
    if params.get(OPEN_LOOP) and LOAD_BALANCER_REASON not in params:
        # Go opens a connection for every request that finds none free. After a stall of one second on the lab, those
        # 200 TLS handshakes kept the server slow for six, which is long enough to fire the readiness gate.
        connections = math.ceil(in_flight / HTTP2_STREAMS) + 1
    limits = f"-max-workers={in_flight} -max-connections={connections} -connections={connections}"
    return f"-rate={requests_per_100_s}/100s {limits}"


SCALE = LoadScale(
    param="requests_per_s",
    unit="requests/s",
    parse_amount=parse_int_param,
    build_params=lambda rate_per_s: {"requests_per_s": round(rate_per_s), OPEN_LOOP: True},
    measure_params=lambda params: parse_int_param(params["requests_per_s"]),
    format_amount=lambda rate_per_s: f"{rate_per_s:g} requests/s",
    minimum=MIN_RATE_PER_S,
    maximum=MAX_PODS * MAX_RATE_PER_S,
    compute_search_floor=lambda phase: MIN_RATE_PER_S * get_count(phase.params, "pods"),
)
