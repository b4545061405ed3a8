"""Parsers of short or combined output, and the code that uses their results.

An absurd number that a parser accepts would fail later, in a difference or in the journal.
"""

import io
import json
import random
from collections.abc import Callable, Mapping
from contextlib import suppress

import pytest

from stressor.access.net import http
from stressor.base.common.checks import HostReading, ScriptOutput, evaluate_check
from stressor.base.common.framing import ScriptFacts, parse_facts
from stressor.engine.journal.writer import encode_value
from stressor.engine.signals import apiserver, apiserver_metrics, etcd
from stressor.load.preflight.checks import ssh
from stressor.load.preflight.checks.capacity import MemoryCheck
from stressor.load.preflight.checks.registry import HOST_CHECKS
from stressor.measure.notify import silence_rules
from stressor.measure.profiling import model as profiling_model
from stressor.measure.workloads.base import api_metrics, host_memory
from stressor.measure.workloads.control_plane import parse as control_plane_parse
from stressor.safety.cluster import config_snapshot
from stressor.safety.etcd.diagnose.diagnosis import diagnose_cluster
from stressor.safety.etcd.probes import ansible
from stressor.safety.etcd.probes import api as probes_api
from stressor.safety.kubelet import parse as kubelet_parse
from stressor.safety.storage import parse as storage_parse
from stressor.track.psi.crossover import analysis as crossover_analysis
from stressor.track.psi.reboot import policy
from tests.hostile.damage import corrupt_text
from tests.hostile.test_parsers import PROBES, SEEDS, ignore_value_errors, read_fixtures, run_each_seed, split_lines
from tests.safety.etcd.probes.test_ansible import PLACE, SCAN, SITE, build_curl_output
from tests.support.host_readings import frame_facts

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(60 + len(SEEDS)),
    # The encoder checks values here. Classes that are never stored need no wire names.
    pytest.mark.filterwarnings("ignore::stressor.base.wire.MissingNameWarning"),
]
BOOT = frame_facts(
    "boot", "boot_id=0f8fad5b-d9cb-469f-a165-70867728950e", *("uid=0", "program=grubby", "has=systemd", "has=etcd")
)
MEMORY = frame_facts(
    "memory",
    *("meminfo=MemTotal: 8131584 kB", "meminfo=MemAvailable: 4131584 kB", "vmstat=oom_kill 2"),
    "kill=[1.4] oom-kill:constraint=CONSTRAINT_MEMCG,oom_memcg=/a.scope,task=x,pid=7,uid=0",
)
HOST = frame_facts(
    "host",
    *("setting=/proc/cmdline:psi=1 -- x", "setting=/proc/sys/vm/swappiness:60"),
    *("has=model name : EPYC", "has=MemTotal: 8131584 kB"),
)
SSHD = frame_facts(
    ssh.NAME,
    *("port=22", "maxstartups=10:30:100", "persourcemaxstartups=8", "maxsessions=10"),
    "persourcepenalties=crash:90 authfail:5 noauth:1 min:15",
)
LISTENER = "0: 0100007F:094B 00000000:0000 0A 00000000:00000000 00:00000000 00000000 998 0 4711 1\n"
"""Port 2379 in /proc/net/tcp, which is read instead of what `ss` prints."""
STAT = "cpu  4705 356 584 3699 23 23 0 0 0 0\n"
KV = '{"header": {"revision": "7"}, "count": "1", "kvs": [{}], "dbSize": "4096", "code": 3}'
PIECE = '{"result": {"blob": "AAAA", "remaining_bytes": "512"}}'
POOLS = '[{"poolName": "a", "dataPool": "b"}]'
CONFIGZ = json.dumps(
    {
        "kubeletconfig": {
            "maxPods": 110,
            "evictionHard": {"memory.available": "100Mi", "nodefs.available": "10%"},
            "evictionSoft": {"memory.available": "5%"},
            "systemReserved": {"memory": "1Gi", "cpu": "500m"},
            "kubeReserved": {"memory": "1e9"},
            "enforceNodeAllocatable": ["pods"],
            "featureGates": {"KubeletPSI": True},
        }
    }
)
ETCD = 'etcd_server_quota_backend_bytes 2.147483648e+09\netcd_server_version{server_version="3"} 1\n'
HTTP = (
    "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok",
    "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n",
)
UNRECORDED = {
    "own-name": frame_facts("own-name", "name=cp-1", "hosts=read", "resolver=10.0.0.53"),
    "snapshot": frame_facts("snapshot", "now=1790000000", "at=1789990000", "looked=yes"),
}


def read_fixture(name: str) -> str:
    return read_fixtures(f"{PROBES}/{name}")[0]


def parse_frame(name: str, output: str) -> ScriptFacts:
    return parse_facts(name, output) or ScriptFacts({})


def wrap_object_parser(parser: Callable[[dict[str, object]], object]) -> Callable[[str], object]:
    """The API client returns a mapping or raises."""

    def parse(output: str) -> object:
        try:
            document = json.loads(output)
        except ValueError, RecursionError:
            return None
        return parser(document) if isinstance(document, dict) else None

    return parse


def parse_csi_volume(output: str) -> object:
    attributes = {"clusterID": "c", "imageName": "i", "topologyConstrainedPools": output}
    parsed = storage_parse.parse_storage_class(storage_parse.RBD_DRIVER, attributes)
    choices = () if parsed is None else parsed.choices
    assert all(isinstance(choice.pool + choice.data_pool, str) for choice in choices)
    return parsed


def parse_http(output: str) -> None:
    with suppress(http.HttpError):
        http.read_response(io.BytesIO(output.encode()), limit_bytes=99)


def parse_alertmanager(output: str) -> object:
    ignore_value_errors(lambda s: silence_rules.parse_silence_id(200, s.encode()))(output)
    return ignore_value_errors(lambda s: silence_rules.require_negative_matchers(200, s.encode()))(output)


def parse_gateway(output: str) -> object:
    body = output.encode()
    readers = (
        control_plane_parse.is_write_acknowledged,
        control_plane_parse.is_etcd_error,
        control_plane_parse.parse_gateway_key_count,
        probes_api.parse_error_message,
    )
    return [*(read(body) for read in readers), control_plane_parse.parse_gateway_db_size("m", body)]


def parse_snapshot_chunk(output: str) -> None:
    probes_api.parse_snapshot_chunk(output.encode())


def parse_rbd(output: str) -> object:
    readers = (storage_parse.parse_fsid, storage_parse.parse_cluster_defaults, storage_parse.parse_pool_defaults)
    return [*(read(output) for read in readers), storage_parse.parse_image_info(output, "p")]


def evaluate_sshd(output: str) -> object:
    reading = HostReading("n", parse_frame(ssh.NAME, output), 9.0, 9.1)
    return ssh.evaluate_reading(reading, ssh.SshdDemand(handshakes=20, sessions=3, is_jump=True))


def evaluate_memory(output: str) -> object:
    return evaluate_check(MemoryCheck({"n": 2**30}), ScriptOutput("n", output, 9.0, 9.1))


PARSER_CASES: Mapping[str, tuple[tuple[str, ...], Callable[[str], object]]] = {
    "boot": (tuple(BOOT + s for s in read_fixtures(f"{PROBES}/psi_support/*.txt")), policy.parse_boot_state),
    "memory": ((MEMORY,), lambda s: host_memory.parse_host_memory(parse_frame("memory", s))),
    "listeners": ((LISTENER,), lambda s: profiling_model.find_port_owner(s, 2379)),
    "cpu-busy": (
        (STAT,),
        lambda s: crossover_analysis.compute_cpu_busy_ratio([1] * 7, crossover_analysis.CPU_QUERY.parse(s)),
    ),
    "benchmark": (("# x\n0.123\n",), crossover_analysis.build_sched_pipe_benchmark(10).parse_output),
    "gateway": ((KV,), parse_gateway),
    "snapshot": ((PIECE, '{"error": {"message": "no"}}'), parse_snapshot_chunk),
    "csi": ((POOLS,), parse_csi_volume),
    "rbd": (tuple(read_fixture(f"ceph/*{name}.json") for name in ("fsid", "config", "clone")), parse_rbd),
    "configz": ((CONFIGZ,), wrap_object_parser(kubelet_parse.parse_configz)),
    "setup-kubelet": ((CONFIGZ,), wrap_object_parser(config_snapshot.parse_kubelet_settings)),
    "setup-host": ((HOST,), lambda s: config_snapshot.parse_host_settings(parse_frame("host", s))),
    "setup-etcd": ((ETCD,), lambda s: config_snapshot.parse_etcd_settings(s.encode())),
    "setup-api": (('{"gitVersion": "v1.34.4"}',), lambda s: config_snapshot.parse_apiserver_version(s.encode())),
    "resident": (("process_resident_memory_bytes 3.2e+07\n",), lambda s: etcd.parse_resident_bytes(s.encode())),
    "waiting": (('x{priority_level="a"} 3\n',), lambda s: api_metrics.parse_queue_lengths(split_lines(s))),
    "readyz": (
        (read_fixture("apiserver/etcd_failed.txt"),),
        lambda s: apiserver.parse_readyz(500, s, 0.1, source="n", at_s=1.0),
    ),
    "alertmanager": (('{"silenceID": "a-1", "versionInfo": {"version": "0.25.0"}}',), parse_alertmanager),
    "sshd": ((SSHD,), evaluate_sshd),
    "memory-room": ((frame_facts("memory-room", "MemTotal=9000 kB", "MemAvailable=800 kB"),), evaluate_memory),
    "http": (HTTP, parse_http),
}


@pytest.mark.parametrize("name", PARSER_CASES)
def test_corrupted_output_raises_nothing_and_can_be_journaled(name: str) -> None:
    valid, parser = PARSER_CASES[name]
    run_each_seed(lambda rng: json.dumps(encode_value(parser(corrupt_text(rng.choice(valid), rng)))))


def diff_etcd_pages(before: str, after: str) -> object:
    scrapes = etcd.parse_etcd_metrics(before), etcd.parse_etcd_metrics(after)
    return etcd.compute_etcd_samples(*scrapes, source="n", at_s=1.0, slow_above_s=0.5)


def diff_apiserver_pages(before: str, after: str) -> object:
    first, last = (apiserver_metrics.parse_apiserver_metrics(split_lines(page)) for page in (before, after))
    if isinstance(first, str) or isinstance(last, str):
        return None
    return apiserver_metrics.compute_apiserver_samples(first, last, source="n", at_s=1.0)


def diff_request_pages(before: str, after: str) -> object:
    return api_metrics.diff_api_metrics(*(api_metrics.parse_api_metrics(split_lines(page)) for page in (before, after)))


@pytest.mark.parametrize(
    ("before", "after", "difference"),
    [
        ("etcd/before.txt", "etcd/after.txt", diff_etcd_pages),
        ("apiserver/metrics-before.txt", "apiserver/metrics-after.txt", diff_apiserver_pages),
        ("apiserver/metrics-before.txt", "apiserver/metrics-after.txt", diff_request_pages),
    ],
    ids=["etcd", "api", "requests"],
)
def test_difference_of_corrupted_pages_can_be_journaled(
    before: str, after: str, difference: Callable[[str, str], object]
) -> None:
    valid = read_fixture(before), read_fixture(after)

    def run_trial(rng: random.Random) -> None:
        pages, index = list(valid), rng.randrange(2)
        pages[index] = corrupt_text(pages[index], rng)
        json.dumps(encode_value(difference(*pages)))

    run_each_seed(run_trial)


@pytest.mark.parametrize("name", [check.NAME for check in HOST_CHECKS])
def test_preflight_check_survives_corrupted_output(name: str) -> None:
    (check,) = (candidate for candidate in HOST_CHECKS if name == candidate.NAME)
    fixtures = [text for text in read_fixtures("tests/fixtures/checks/*.txt") if f"end {name}\n" in text]
    valid = fixtures or [UNRECORDED[name]]
    run_each_seed(lambda rng: evaluate_check(check, ScriptOutput("n", corrupt_text(rng.choice(valid), rng), 9.0, 9.1)))


def test_diagnosis_survives_corrupted_playbook_results() -> None:
    valid = {
        "look": SCAN + SITE,
        "member": PLACE + build_curl_output(health="200 0.001 0.004 0", linearizable="000 0.001 17.0 28"),
        "look_again": SCAN,
    }

    def run_trial(rng: random.Random) -> None:
        name = rng.choice(tuple(valid))
        with suppress(ValueError):
            member = ansible.parse_playbook_member("n1", {**valid, name: corrupt_text(valid[name], rng)}, ())
            diagnose_cluster([member], now_unix_s=0.0)

    run_each_seed(run_trial)
