"""The `network` workload: iperf3 from the step's second node to its first.

iperf3 exits with 0 when its connection is refused (3.12) or it is terminated (3.19 and later), and reports that only in
its JSON. Before 3.16 one thread sends all streams, so iperf3 itself may be the limit.
"""

import re
from collections.abc import Iterator, Mapping

from stressor.model import Gate, LoadResult, ParamValue, Verdict
from stressor.workloads.job import MARK_MOUNT
from stressor.workloads.needs import PEER, LoadRequirements
from stressor.workloads.output import at, describe_overrun, documents, exit_problems, figure
from stressor.workloads.params import Check, between, complaints, one_of, size_bytes, whole

KIND = "network"
DEFAULTS: Mapping[str, ParamValue] = {
    "path": "pod",
    "protocol": "tcp",
    "streams": 1,
    "datagram": "64B",
    "port": 5201,
}
touches_storage = False

OMIT_S = 1
"""TCP slow start is excluded from the measurement. UDP has none."""
IDLE_S = 30
"""How long the server waits for a late client. No guard sees a client that is refused at once, so the step must end by
itself before the controller gives up waiting for load to appear."""
CONNECT_S = 10
"""By default, a firewall that drops packets stalls the client for two minutes."""
THREADED = (3, 16)
"""The first version with one thread per stream."""
_ONLY_UDP = ("datagram", "rate_pps")
_TIMING_SLACK_S = 1.0
_WRAPPED_COUNT = 2**31
"""iperf3 subtracts 32-bit kernel counters: a negative difference may be printed unsigned."""
_SEGMENT = ("start", "tcp_mss_default")
_EXIT_WORDS = {1: "iperf3 reported an error"}
# iperf3 keeps each stream's buffer in a file, and the container's root is read-only. Per-second reports would make an
# hour's log exceed the read limit.
_TOOL = ("env", f"TMPDIR={MARK_MOUNT}", "iperf3", "--json", "--interval", "0")


_CHECKS: Mapping[str, Check] = {
    "path": one_of("pod", "host"),
    "protocol": one_of("tcp", "udp"),
    "streams": between(whole, "1", "16"),
    "datagram": between(size_bytes, "16B", "1400B"),
    "rate_pps": between(whole, "1", "10000000"),
    "port": between(whole, "1024", "65535"),
}


def validate_params(params: Mapping[str, ParamValue]) -> tuple[str, ...]:
    """Return the errors in a step's merged parameters."""
    found = dict(complaints(params, _CHECKS))
    if {**DEFAULTS, **params}["protocol"] == "tcp":
        for name in _ONLY_UDP:
            if params.get(name, DEFAULTS.get(name)) != DEFAULTS.get(name):
                found.setdefault(name, f"`{name}` requires protocol: udp")
    return tuple(found.values())


def default_gates() -> tuple[Gate, ...]:
    """Return no gates: the safety gates already watch etcd's quorum."""
    return ()


def needs(params: Mapping[str, ParamValue]) -> LoadRequirements:
    """Allow one core per stream plus one, so that the limit never throttles. `path: host` requires the privileged Pod
    Security level."""
    merged = {**DEFAULTS, **params}
    port = ("--port", str(whole(merged["port"])))
    return LoadRequirements(
        cpu_limit_cores=1.0 + whole(merged["streams"]),
        host_network=merged["path"] == "host",
        server=(*_TOOL, "--server", *port, "--one-off", "--idle-timeout", str(IDLE_S)),
    )


def argv(params: Mapping[str, ParamValue], hold_s: float) -> tuple[str, ...]:
    """Return the sender's command line for `hold_s` seconds. UDP is unlimited unless `rate_pps` is set."""
    merged = {**DEFAULTS, **params}
    span_s = max(1, round(hold_s))
    how: tuple[str, ...] = ("--omit", str(OMIT_S))
    if merged["protocol"] == "udp":
        size = size_bytes(merged["datagram"])
        rate_bps = whole(merged.get("rate_pps", 0)) * size * 8
        how = ("--udp", "--length", str(size), "--bitrate", str(rate_bps))
    else:
        span_s = max(1, span_s - OMIT_S)
    return (
        *_TOOL,
        *("--client", PEER),
        *("--port", str(whole(merged["port"]))),
        *("--connect-timeout", str(CONNECT_S * 1000)),
        *("--time", str(span_s)),
        *("--parallel", str(whole(merged["streams"]))),
        *how,
    )


def parse(stdout: str, exit_code: int | None, requested_s: float, node: str) -> LoadResult:
    """Parse either side's log and exit code.

    PASS needs exit code 0, no reported error and metrics for the requested time. An iperf3 error does not say what is
    at fault, so it is UNKNOWN, as is missing output.
    """
    said = [{}, *documents(stdout)][-1]
    metrics = _metrics(said)
    impossible = {name: value for name, value in metrics.items() if _is_impossible(name, value)}
    if "lost_ratio" in impossible:
        # The packet rate is computed from the same count of lost datagrams.
        metrics.pop("packets_per_s")
    metrics = {name: value for name, value in metrics.items() if name not in impossible}
    error = at(said, "error")
    problems = (
        *exit_problems("iperf3", exit_code, _EXIT_WORDS),
        *(() if error is None else (f"iperf3: {error}",)),
        *_lacking(metrics, requested_s),
    )
    verdict = Verdict.UNKNOWN if problems else Verdict.PASS
    notes = (
        *_notes(metrics),
        *(f"{name} is unknown: iperf3 reported an impossible value" for name in impossible),
        *describe_overrun(metrics.get("ran_s"), requested_s),
    )
    return LoadResult(node, verdict, metrics, (*problems, *notes))


def _is_impossible(name: str, value: float) -> bool:
    if name == "retransmits_count":
        return not 0 <= value < _WRAPPED_COUNT
    if name == "lost_ratio":
        return not 0 <= value <= 1
    return value < 0


def _metrics(said: Mapping[str, object]) -> dict[str, float]:
    """Return only this side's metrics: a server does not know what was sent, and some clients count no lost datagrams
    (iperf#1984)."""
    serves = at(said, "start", "accepted_connection") is not None
    own = at(said, "end", "sum_received" if serves else "sum_sent")
    omitted_s, counted_s = figure(said, "start", "test_start", "omit"), figure(own, "seconds")
    found = {
        "ran_s": None if omitted_s is None or counted_s is None else omitted_s + counted_s,
        "cpu_ratio": figure(said, "end", "cpu_utilization_percent", "host_total", scale=0.01),
        "streams_count": figure(said, "start", "test_start", "num_streams"),
        **(_received(own) if serves else _sent(said, own)),
    }
    return {name: value for name, value in found.items() if value is not None}


def _received(own: object) -> dict[str, float | None]:
    """Return the received rate and, for UDP, the loss."""
    found = {"received_bps": figure(own, "bits_per_second")}
    packets, lost = figure(own, "packets"), figure(own, "lost_packets")
    counted_s = figure(own, "seconds")
    if packets and counted_s and lost is not None:
        found |= {"packets_per_s": (packets - lost) / counted_s, "lost_ratio": lost / packets}
    return found


def _sent(said: Mapping[str, object], own: object) -> dict[str, float | None]:
    """Return the sent rate. TCP packets are estimated from full-size segments."""
    rate_bps, segment_bytes = figure(own, "bits_per_second"), figure(said, *_SEGMENT)
    streams = figure(said, "start", "test_start", "num_streams")
    threaded = _version(said) >= THREADED
    return {
        "sent_bps": rate_bps,
        "retransmits_count": figure(own, "retransmits"),
        "packets_per_s": rate_bps / 8.0 / segment_bytes if rate_bps and segment_bytes else None,
        "threads_count": streams if threaded or streams is None else 1.0,
    }


def _version(said: Mapping[str, object]) -> tuple[int, ...]:
    """Parse "iperf 3.12". An unreadable version counts as old."""
    found = re.search(r"(\d+)\.(\d+)", str(at(said, "start", "version")))
    return (int(found[1]), int(found[2])) if found else (0, 0)


def _lacking(metrics: Mapping[str, float], requested_s: float) -> Iterator[str]:
    ran_s = metrics.get("ran_s")
    if ran_s is None or not (metrics.get("received_bps") or metrics.get("sent_bps")):
        yield "the output is missing or truncated, or no data was transferred: no iperf3 metrics"
    elif ran_s < requested_s - _TIMING_SLACK_S:
        yield f"ended early: ran {ran_s:.1f} s of {requested_s:.1f} s"


def _notes(metrics: Mapping[str, float]) -> Iterator[str]:
    streams, threads = metrics.get("streams_count"), metrics.get("threads_count")
    if streams is not None and threads is not None and threads < streams:
        yield (
            f"one thread sent all {streams:.0f} streams, so iperf3 itself may be the limit:"
            f" use iperf3 {'.'.join(map(str, THREADED))} or later"
        )
