"""The `network` workload: iperf3 from the step's second node to its first.

iperf3 exits with 0 when its connection is refused (3.12) or it is terminated (3.19 and later), and reports that only in
its JSON. Before 3.16 one thread sends all streams, so iperf3 itself may be the limit.
"""

import re
from collections.abc import Iterator, Mapping

from stressor.access.kube.job import MARK_MOUNT, PEER, LoadRequirements
from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.measure.workloads.base.need_params import MAX_RATE_MBPS
from stressor.measure.workloads.base.spec import (
    ParamError,
    Params,
    ParamValidator,
    find_param_errors,
    parse_int_param,
    parse_size_param,
    require_choice,
    require_range,
)
from stressor.measure.workloads.base.tool_output import (
    describe_early_end,
    describe_exit_code,
    describe_overrun,
    get_json_number,
    get_json_value,
    iter_json_objects,
)

KIND = "network"
DEFAULTS: Params = {"path": "pod", "protocol": "tcp", "streams": 1, "datagram": "64B", "port": 5201}

OMIT_S = 1
"""TCP slow start is excluded from the measurement. UDP has none."""
SERVER_IDLE_TIMEOUT_S = 30
"""How long the server waits for a late client. No guard sees a client that is refused at once, so the step must end by
itself before the controller gives up waiting for load to appear."""
CONNECT_TIMEOUT_S = 10
"""By default, a firewall that drops packets stalls the client for two minutes."""
IDLE_EXITS = "idle_exits_count"
"""1 for a server that waited for its client until its idle timeout."""
CONNECTIONS = "connections_count"
"""A metric that is 0 if iperf3 failed before it had a connection, and is absent otherwise."""
FIRST_THREADED_VERSION = (3, 16)
"""The first version with one thread per stream."""
_UDP_ONLY_PARAMS = ("datagram", "rate_pps")
_WRAPPED_COUNT = 2**31
"""iperf3 subtracts 32-bit kernel counters: a negative difference may be printed unsigned."""
_MAX_OVERRUN_AFTER_ERROR_S = 60.0
_MSS_PATH = ("start", "tcp_mss_default")
_EXIT_MESSAGES = {1: "iperf3 reported an error"}
# iperf3 keeps each stream's buffer in a file, and the container's root is read-only. Per-second reports would make an
# hour's log exceed the read limit.
_IPERF3_COMMAND = ("env", f"TMPDIR={MARK_MOUNT}", "iperf3", "--json", "--interval", "0")


_CHECKS: Mapping[str, ParamValidator] = {
    "path": require_choice("pod", "host"),
    "protocol": require_choice("tcp", "udp"),
    "streams": require_range(parse_int_param, "1", "16"),
    "datagram": require_range(parse_size_param, "16B", "1400B"),
    "rate_pps": require_range(parse_int_param, "1", "10000000"),
    "rate_mbps": require_range(parse_int_param, "1", str(MAX_RATE_MBPS)),
    "port": require_range(parse_int_param, "1024", "65535"),
}


def validate_params(params: Params) -> tuple[ParamError, ...]:
    errors = find_param_errors(params, _CHECKS)
    if {**DEFAULTS, **params}["protocol"] == "tcp":
        for name in _UDP_ONLY_PARAMS:
            if params.get(name, DEFAULTS.get(name)) != DEFAULTS.get(name):
                errors.setdefault(name, ParamError(f"`{name}` requires protocol: udp", (name,)))
    elif "rate_mbps" in params:
        errors.setdefault(
            "rate_mbps", ParamError("`rate_mbps` requires protocol: tcp; use `rate_pps`", ("rate_mbps", "rate_pps"))
        )
    return tuple(errors.values())


def get_requirements(params: Params) -> LoadRequirements:
    """Allow one core per stream plus one, so that the limit never throttles. `path: host` requires the privileged Pod
    Security level."""
    merged = {**DEFAULTS, **params}
    port = ("--port", str(parse_int_param(merged["port"])))
    return LoadRequirements(
        cpu_limit_cores=1.0 + parse_int_param(merged["streams"]),
        host_network=merged["path"] == "host",
        server=(*_IPERF3_COMMAND, "--server", *port, "--one-off", "--idle-timeout", str(SERVER_IDLE_TIMEOUT_S)),
    )


def build_command(params: Params, hold_s: float) -> tuple[str, ...]:
    """Return the sender's command line for `hold_s` seconds. `rate_mbps` limits TCP, and `rate_pps` UDP."""
    merged = {**DEFAULTS, **params}
    duration_s = max(1, round(hold_s))
    protocol_options: tuple[str, ...] = ("--omit", str(OMIT_S))
    if merged["protocol"] == "udp":
        size = parse_size_param(merged["datagram"])
        rate_bps = parse_int_param(merged.get("rate_pps", 0)) * size * 8
        protocol_options = ("--udp", "--length", str(size), "--bitrate", str(rate_bps))
    else:
        duration_s = max(1, duration_s - OMIT_S)
        if "rate_mbps" in merged:
            # iperf3's limit is per stream.
            stream_bps = parse_int_param(merged["rate_mbps"]) * 10**6 // parse_int_param(merged["streams"])
            protocol_options += ("--bitrate", str(stream_bps))
    return (
        *_IPERF3_COMMAND,
        *("--client", PEER),
        *("--port", str(parse_int_param(merged["port"]))),
        *("--connect-timeout", str(CONNECT_TIMEOUT_S * 1000)),
        *("--time", str(duration_s)),
        *("--parallel", str(parse_int_param(merged["streams"]))),
        *protocol_options,
    )


def parse_result(stdout: str, exit_code: int | None, requested_s: float, node: str) -> LoadResult:
    """Parse either side's log and exit code.

    PASS needs exit code 0, no reported error and metrics for the requested time. An iperf3 error does not say what is
    at fault, so it is UNKNOWN, as is missing output.
    """
    report = [{}, *iter_json_objects(stdout)][-1]
    metrics = _extract_metrics(report)
    impossible = {name: value for name, value in metrics.items() if _is_impossible(name, value)}
    if "lost_ratio" in impossible:
        # The packet rate is computed from the same count of lost datagrams.
        metrics.pop("packets_per_s")
    metrics = {name: value for name, value in metrics.items() if name not in impossible}
    error = get_json_value(report, "error")
    if error is not None and _has_no_connection(report):
        metrics[CONNECTIONS] = 0.0
    if exit_code == 0 and ("{" not in stdout or _has_no_connection(report)):
        metrics[IDLE_EXITS] = 1.0
    problems = (
        *describe_exit_code("iperf3", exit_code, _EXIT_MESSAGES),
        *(() if error is None else (f"iperf3: {error}",)),
        *_check_metrics(metrics, requested_s),
    )
    verdict = Verdict.UNKNOWN if problems else Verdict.PASS
    notes = (
        *_describe_thread_limit(metrics),
        *(f"{name} is unknown: iperf3 reported an impossible value" for name in impossible),
        *describe_overrun(metrics.get("ran_s"), requested_s),
    )
    return LoadResult(node, verdict, metrics, (*problems, *notes))


def _has_no_connection(report: Mapping[str, object]) -> bool:
    """iperf3 names its peer once the control connection works, and lists the streams under `connected`."""
    has_peer = any(get_json_value(report, "start", key) for key in ("connecting_to", "accepted_connection"))
    return not has_peer and get_json_value(report, "start", "connected") == []


def _is_impossible(name: str, value: float) -> bool:
    if name == "retransmits_count":
        return not 0 <= value < _WRAPPED_COUNT
    if name == "lost_ratio":
        return not 0 <= value <= 1
    return value < 0


def _extract_metrics(report: Mapping[str, object]) -> dict[str, float]:
    """Return only this side's metrics: a server does not know what was sent, and some clients count no lost datagrams
    (iperf#1984)."""
    is_server = get_json_value(report, "start", "accepted_connection") is not None
    summary = get_json_value(report, "end", "sum_received" if is_server else "sum_sent")
    omitted_s, counted_s = get_json_number(report, "start", "test_start", "omit"), get_json_number(summary, "seconds")
    if _has_invalid_duration(report, counted_s):
        summary, counted_s = None, None
    values = {
        "ran_s": None if omitted_s is None or counted_s is None else omitted_s + counted_s,
        "cpu_ratio": get_json_number(report, "end", "cpu_utilization_percent", "host_total", scale=0.01),
        "streams_count": get_json_number(report, "start", "test_start", "num_streams"),
        **(_extract_receiver_metrics(summary) if is_server else _extract_sender_metrics(report, summary)),
    }
    return {name: value for name, value in values.items() if value is not None}


def _has_invalid_duration(report: Mapping[str, object], counted_s: float | None) -> bool:
    """When its client is terminated, a 3.18 server can report the host's uptime as the duration, and divide by it."""
    duration_s = get_json_number(report, "start", "test_start", "duration")
    return "error" in report and (counted_s or 0.0) > (duration_s or 0.0) + _MAX_OVERRUN_AFTER_ERROR_S


def _extract_receiver_metrics(summary: object) -> dict[str, float | None]:
    """Return the received rate and, for UDP, the loss."""
    values = {"received_bps": get_json_number(summary, "bits_per_second")}
    packets, lost = get_json_number(summary, "packets"), get_json_number(summary, "lost_packets")
    counted_s = get_json_number(summary, "seconds")
    if packets and counted_s and lost is not None:
        values |= {"packets_per_s": (packets - lost) / counted_s, "lost_ratio": lost / packets}
    return values


def _extract_sender_metrics(report: Mapping[str, object], summary: object) -> dict[str, float | None]:
    """Return the sent rate. TCP packets are estimated from full-size segments."""
    rate_bps, segment_bytes = get_json_number(summary, "bits_per_second"), get_json_number(report, *_MSS_PATH)
    streams = get_json_number(report, "start", "test_start", "num_streams")
    threaded = _parse_version(report) >= FIRST_THREADED_VERSION
    return {
        "sent_bps": rate_bps,
        "retransmits_count": get_json_number(summary, "retransmits"),
        "packets_per_s": rate_bps / 8.0 / segment_bytes if rate_bps and segment_bytes else None,
        "threads_count": streams if threaded or streams is None else 1.0,
    }


def _parse_version(report: Mapping[str, object]) -> tuple[int, ...]:
    """Parse "iperf 3.12". An unreadable version counts as old."""
    match = re.search(r"(\d+)\.(\d+)", str(get_json_value(report, "start", "version")))
    return (int(match[1]), int(match[2])) if match else (0, 0)


def _check_metrics(metrics: Mapping[str, float], requested_s: float) -> Iterator[str]:
    ran_s = metrics.get("ran_s")
    if ran_s is None or not (metrics.get("received_bps") or metrics.get("sent_bps")):
        yield "the output is missing or truncated, or no data was transferred: no iperf3 metrics"
    else:
        yield from describe_early_end(ran_s, requested_s)


def _describe_thread_limit(metrics: Mapping[str, float]) -> Iterator[str]:
    streams, threads = metrics.get("streams_count"), metrics.get("threads_count")
    if streams is not None and threads is not None and threads < streams:
        yield (
            f"one thread sent all {streams:.0f} streams, so iperf3 itself may be the limit:"
            f" use iperf3 {'.'.join(map(str, FIRST_THREADED_VERSION))} or later"
        )
