"""Parsers of short or combined output, and the code that uses their results.

An absurd number that a parser accepts would fail later, in a difference or in the journal.
"""

import io
import json
import random
from collections.abc import Callable, Mapping
from contextlib import suppress

import pytest

from stressor.checks import HOST_CHECKS, sshd
from stressor.checks.base import HostReading, ScriptOutput, evaluate_check
from stressor.checks.memory_room import MemoryCheck
from stressor.core.diagnosis import diagnose_cluster
from stressor.framing import Facts, parse_facts
from stressor.journal import encode_value
from stressor.probes import (
    alertmanager_api,
    api_requests,
    apiserver,
    apiserver_metrics,
    boot,
    ceph,
    csi,
    etcd,
    etcd_api,
    etcd_kv,
    etcd_snapshot,
    memory,
    node_config,
    outcomes,
    played,
    port_owner,
    psi,
    setups,
)
from stressor.remote import http
from tests.checks.readings import frame_facts
from tests.hostile.damage import damaged
from tests.hostile.test_parsers import PROBES, SEEDS, each_seed, lines, recorded, refusing
from tests.probes.test_played import PLACE, SCAN, SITE, build_curl_output

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(60 + len(SEEDS)),
    # The encoder checks values here. Classes that are never stored need no wire names.
    pytest.mark.filterwarnings("ignore::stressor.wire.MissingNameWarning"),
]
BOOT = frame_facts(
    "boot",
    "boot_id=0f8fad5b-d9cb-469f-a165-70867728950e",
    *("uid=0", "program=grubby", "has=systemd", "has=etcd"),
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
    sshd.NAME,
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


def one(name: str) -> str:
    return recorded(f"{PROBES}/{name}")[0]


def facts(name: str, said: str) -> Facts:
    return parse_facts(name, said) or Facts({})


def of_object(parser: Callable[[dict[str, object]], object]) -> Callable[[str], object]:
    """The API client returns a mapping or raises."""

    def parse(said: str) -> object:
        try:
            document = json.loads(said)
        except (ValueError, RecursionError):
            return None
        return parser(document) if isinstance(document, dict) else None

    return parse


def volume(said: str) -> object:
    told = {"clusterID": "c", "imageName": "i", "topologyConstrainedPools": said}
    found = csi.parse_storage_class(csi.RBD_DRIVER, told)
    choices = () if found is None else found.choices
    assert all(isinstance(choice.pool + choice.data_pool, str) for choice in choices)
    return found


def answered(said: str) -> None:
    with suppress(http.HttpError):
        http.parse(io.BytesIO(said.encode()), limit_bytes=99)


def alertmanager(said: str) -> object:
    refusing(lambda s: alertmanager_api.parse_silence_id(200, s.encode(), quote=True))(said)
    return refusing(lambda s: alertmanager_api.require_negative_matchers(200, s.encode()))(said)


def gateway(said: str) -> object:
    body = said.encode()
    readers = (
        etcd_kv.is_write_acknowledged,
        etcd_kv.is_etcd_error,
        etcd_kv.parse_gateway_key_count,
        etcd_api.parse_error_message,
    )
    return [*(read(body) for read in readers), etcd_kv.parse_gateway_db_size("m", body)]


def piece(said: str) -> None:
    etcd_snapshot.parse_snapshot_chunk(said.encode())


def rbd(said: str) -> object:
    readers = (ceph.parse_fsid, ceph.parse_cluster_defaults, ceph.parse_pool_defaults)
    return [*(read(said) for read in readers), ceph.parse_image_info(said, "p")]


def of_sshd(said: str) -> object:
    reading = HostReading("n", facts(sshd.NAME, said), 9.0, 9.1)
    return sshd.evaluate_reading(reading, sshd.SshdDemand(handshakes=20, sessions=3, is_jump=True))


def of_room(said: str) -> object:
    return evaluate_check(MemoryCheck({"n": 2**30}), ScriptOutput("n", said, 9.0, 9.1))


ANSWERS: Mapping[str, tuple[tuple[str, ...], Callable[[str], object]]] = {
    "boot": (tuple(BOOT + s for s in recorded(f"{PROBES}/psi_support/*.txt")), boot.parse),
    "memory": ((MEMORY,), lambda s: memory.parse_host_memory(facts("memory", s))),
    "listeners": ((LISTENER,), lambda s: port_owner.owner(s, 2379)),
    "cpu-busy": ((STAT,), lambda s: outcomes.cpu_busy_ratio("cpu 1 1 1 1 1 1 1", s)),
    "benchmark": (("# x\n0.123\n",), outcomes.sched_pipe(10).parse),
    "gateway": ((KV,), gateway),
    "snapshot": ((PIECE, '{"error": {"message": "no"}}'), piece),
    "csi": ((POOLS,), volume),
    "rbd": (tuple(one(f"ceph/*{name}.json") for name in ("fsid", "config", "clone")), rbd),
    "configz": ((CONFIGZ,), of_object(node_config.parse_configz)),
    "setup-kubelet": ((CONFIGZ,), of_object(setups.parse_kubelet_settings)),
    "setup-host": ((HOST,), lambda s: setups.parse_host_settings(facts("host", s))),
    "setup-etcd": ((ETCD,), lambda s: setups.parse_etcd_settings(s.encode())),
    "setup-api": (('{"gitVersion": "v1.34.4"}',), lambda s: setups.parse_apiserver_version(s.encode())),
    "resident": (
        ("process_resident_memory_bytes 3.2e+07\n",),
        lambda s: etcd.parse_resident_bytes(s.encode()),
    ),
    "waiting": (('x{priority_level="a"} 3\n',), lambda s: api_requests.parse_queue_lengths(lines(s))),
    "readyz": (
        (one("apiserver/etcd_failed.txt"),),
        lambda s: apiserver.parse_readyz(500, s, 0.1, source="n", at_s=1.0),
    ),
    "alertmanager": (('{"silenceID": "a-1", "versionInfo": {"version": "0.25.0"}}',), alertmanager),
    "sshd": ((SSHD,), of_sshd),
    "memory-room": ((frame_facts("memory-room", "MemTotal=9000 kB", "MemAvailable=800 kB"),), of_room),
    "http": (HTTP, answered),
}


@pytest.mark.parametrize("name", ANSWERS)
def test_a_damaged_answer_raises_nothing_and_can_be_written_down(name: str) -> None:
    sound, parser = ANSWERS[name]
    each_seed(lambda rng: json.dumps(encode_value(parser(damaged(rng.choice(sound), rng)))))


def of_etcd(before: str, after: str) -> object:
    scrapes = etcd.parse_etcd_metrics(before), etcd.parse_etcd_metrics(after)
    return etcd.compute_etcd_samples(*scrapes, source="n", at_s=1.0, slow_above_s=0.5)


def of_api(before: str, after: str) -> object:
    first, last = (apiserver_metrics.parse_apiserver_metrics(lines(page)) for page in (before, after))
    if isinstance(first, str) or isinstance(last, str):
        return None
    return apiserver_metrics.compute_apiserver_samples(first, last, source="n", at_s=1.0)


def of_requests(before: str, after: str) -> object:
    return api_requests.diff_api_metrics(*(api_requests.parse_api_metrics(lines(page)) for page in (before, after)))


def of_psi(before: str, after: str) -> object:
    first, last = psi.parse_psi_totals({"io": before}, boot_s=1.0), psi.parse_psi_totals({"io": after}, boot_s=2.0)
    return psi.compute_psi_samples(first, last, source="n", at_s=1.0)


@pytest.mark.parametrize(
    ("before", "after", "difference"),
    [
        ("etcd/before.txt", "etcd/after.txt", of_etcd),
        ("apiserver/metrics-before.txt", "apiserver/metrics-after.txt", of_api),
        ("apiserver/metrics-before.txt", "apiserver/metrics-after.txt", of_requests),
        ("psi/io.txt", "psi/io.txt", of_psi),
    ],
    ids=["etcd", "api", "requests", "psi"],
)
def test_what_lies_between_two_damaged_pages_can_be_written_down(
    before: str, after: str, difference: Callable[[str, str], object]
) -> None:
    sound = one(before), one(after)

    def trial(rng: random.Random) -> None:
        pages, at = list(sound), rng.randrange(2)
        pages[at] = damaged(pages[at], rng)
        json.dumps(encode_value(difference(*pages)))

    each_seed(trial)


@pytest.mark.parametrize("name", [one.NAME for one in HOST_CHECKS])
def test_preflight_judges_a_damaged_answer(name: str) -> None:
    (check,) = (one for one in HOST_CHECKS if name == one.NAME)
    said = [text for text in recorded("tests/checks/fixtures/*.txt") if f"end {name}\n" in text]
    sound = said or [UNRECORDED[name]]
    each_seed(lambda rng: evaluate_check(check, ScriptOutput("n", damaged(rng.choice(sound), rng), 9.0, 9.1)))


def test_a_member_is_diagnosed_by_the_damaged_answers_of_a_playbook() -> None:
    sound = {
        "look": SCAN + SITE,
        "member": PLACE + build_curl_output(health="200 0.001 0.004 0", linearizable="000 0.001 17.0 28"),
        "look_again": SCAN,
    }

    def trial(rng: random.Random) -> None:
        name = rng.choice(tuple(sound))
        with suppress(ValueError):
            told = played.parse_playbook_member("n1", {**sound, name: damaged(sound[name], rng)}, ())
            diagnose_cluster([told], now_unix_s=0.0)

    each_seed(trial)
