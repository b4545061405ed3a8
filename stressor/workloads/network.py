"""Load on the network between two nodes: iperf3, and what its output means.

The step's first node serves, the second one sends to it. iperf3 ends with 0 where it was refused
(3.12), and where it was terminated (from 3.19 on); it says so in its JSON alone. Before 3.16 one
thread sends all streams: then the tool may be the limit, and the result says so (docs/signals.md).
"""

import re
from collections.abc import Iterator, Mapping

from stressor.model import Gate, LoadResult, ParamValue, Verdict
from stressor.workloads.job import MARK_MOUNT
from stressor.workloads.needs import PEER, Needs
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
"""The beginning that does not count: TCP finds its rate in it. Datagrams have none to find."""
IDLE_S = 30
"""So long a server waits for its client, which a late kubelet took to start. No guard sees a client
that is refused at once, so the step has to end by itself before core.run.APPEARING_LIMIT_S."""
CONNECT_S = 10
"""Packets that a firewall drops would keep the client for two minutes."""
THREADED = (3, 16)
"""From this version on each stream has a thread of its own."""
_ONLY_UDP = ("datagram", "rate_pps")
_TIMING_SLACK_S = 1.0
_WRAPPED_COUNT = 2**31
"""iperf3 subtracts 32-bit kernel counters: a negative difference may be printed unsigned."""
_SEGMENT = ("start", "tcp_mss_default")
_EXIT_WORDS = {1: "iperf3 reported an error"}
# iperf3 keeps the buffer of each stream in a file, and the container's root is read-only. Figures
# of each second would make an hour's log longer than what is read of it.
_TOOL = ("env", f"TMPDIR={MARK_MOUNT}", "iperf3", "--json", "--interval", "0")


_CHECKS: Mapping[str, Check] = {
    "path": one_of("pod", "host"),
    "protocol": one_of("tcp", "udp"),
    "streams": between(whole, "1", "16"),
    "datagram": between(size_bytes, "16B", "1400B"),
    "rate_pps": between(whole, "1", "10000000"),
    "port": between(whole, "1024", "65535"),
}


def mistakes(params: Mapping[str, ParamValue]) -> tuple[str, ...]:
    """What is wrong with a step's merged parameters; each names its parameter in backticks."""
    found = dict(complaints(params, _CHECKS))
    if {**DEFAULTS, **params}["protocol"] == "tcp":
        for name in _ONLY_UDP:
            if params.get(name, DEFAULTS.get(name)) != DEFAULTS.get(name):
                found.setdefault(name, f"`{name}` goes with protocol: udp")
    return tuple(found.values())


def default_gates() -> tuple[Gate, ...]:
    """None of its own: what a full network endangers is etcd's quorum, and the safety gates watch
    that."""
    return ()


def needs(params: Mapping[str, ParamValue]) -> Needs:
    """A core for each stream and one for the rest, so that the limit never throttles them. `path:
    host` costs the run's namespace the privileged security level."""
    merged = {**DEFAULTS, **params}
    port = ("--port", str(whole(merged["port"])))
    return Needs(
        cpu_limit_cores=1.0 + whole(merged["streams"]),
        host_network=merged["path"] == "host",
        server=(*_TOOL, "--server", *port, "--one-off", "--idle-timeout", str(IDLE_S)),
    )


def argv(params: Mapping[str, ParamValue], hold_s: float) -> tuple[str, ...]:
    """The sender's command line for `hold_s` seconds. Datagrams go out as fast as a core can send
    them, unless there is a rate."""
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
    """The result of either side in the container's log, and its exit code.

    PASS needs exit 0, no error told, and figures of the time asked for. An error of iperf3 says
    that nothing was measured, not who is at fault: UNKNOWN, as with whatever is missing or cut.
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
    """Each side's own part, without the beginning that does not count: a server knows nothing of
    what was sent, and some clients count no lost datagram (iperf#1984)."""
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
    """What arrived, and of datagrams the part that did not."""
    found = {"received_bps": figure(own, "bits_per_second")}
    packets, lost = figure(own, "packets"), figure(own, "lost_packets")
    counted_s = figure(own, "seconds")
    if packets and counted_s and lost is not None:
        found |= {"packets_per_s": (packets - lost) / counted_s, "lost_ratio": lost / packets}
    return found


def _sent(said: Mapping[str, object], own: object) -> dict[str, float | None]:
    """What was sent, of TCP with the packets that it comes to in segments of full size."""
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
    """As in "iperf 3.12"; one that cannot be read is old."""
    found = re.search(r"(\d+)\.(\d+)", str(at(said, "start", "version")))
    return (int(found[1]), int(found[2])) if found else (0, 0)


def _lacking(metrics: Mapping[str, float], requested_s: float) -> Iterator[str]:
    ran_s = metrics.get("ran_s")
    if ran_s is None or not (metrics.get("received_bps") or metrics.get("sent_bps")):
        yield "the output is missing or cut, or nothing was carried: no figures of iperf3"
    elif ran_s < requested_s - _TIMING_SLACK_S:
        yield f"ended early: ran {ran_s:.1f} s of {requested_s:.1f} s"


def _notes(metrics: Mapping[str, float]) -> Iterator[str]:
    streams, threads = metrics.get("streams_count"), metrics.get("threads_count")
    if streams is not None and threads is not None and threads < streams:
        yield (
            f"one thread sent all {streams:.0f} streams, so iperf3 itself may be the limit:"
            f" from {'.'.join(map(str, THREADED))} on each has its own"
        )
