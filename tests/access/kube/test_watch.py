"""A pod watch against an HTTPS server on loopback, and the decoding of its events."""

import json
import queue
import subprocess
import sys
import time

import pytest

from stressor.access.kube.client import connect_cluster
from stressor.access.kube.model import KubeRefused
from stressor.access.kube.watch import MAX_EVENT_BYTES, PodEventDecoder
from stressor.base.errors import KubeError
from tests.safety.cluster.test_api_servers import serve_proxy
from tests.support.api_server import Authority, serve_api
from tests.support.pod_events import encode_event

CA = Authority("cluster")
EVENT = encode_event({"metadata": {"name": "a", "uid": "1"}}, "ADDED")


@pytest.fixture
def api(tmp_path):
    with serve_api(CA, tmp_path, lambda identity, _: {"good": 200, "old-role": 403}.get(identity, 401)) as server:
        server.watch_chunks = queue.SimpleQueue()
        yield server
        server.watch_chunks.put(b"")


def open_watch(url, user, cluster=None):
    kube = connect_cluster(CA.build_login(url, user, cluster))
    return kube.watch_pods("r1", "stressor-r1", 0, duration_s=5.0, deadline_s=5.0)


def assert_events_arrive_singly(api, stream):
    """The server sends the next event only after this one was read, so any buffering would time out."""
    for _ in range(2):
        api.watch_chunks.put(EVENT)
        assert next(stream) == EVENT
    api.watch_chunks.put(b"")
    assert list(stream) == []


@pytest.mark.slow
def test_events_arrive_through_a_proxy(api, monkeypatch):
    for name in ("no_proxy", "NO_PROXY"):
        monkeypatch.delenv(name, raising=False)
    with serve_proxy(api.port) as (proxy_url, requests):
        assert_events_arrive_singly(api, open_watch("https://127.0.0.1:1", {"token": "good"}, {"proxy-url": proxy_url}))
    assert requests == [b"127.0.0.1:1"]


@pytest.mark.slow
def test_watch_uses_the_exec_plugin_and_the_path_prefix(api):
    version = "client.authentication.k8s.io/v1"
    credential = json.dumps({"apiVersion": version, "kind": "ExecCredential", "status": {"token": "good"}})
    plugin = {"apiVersion": version, "command": "echo", "args": [credential], "interactiveMode": "Never"}
    assert_events_arrive_singly(api, open_watch(f"{api.url}/k8s/clusters/c", {"exec": plugin}))
    assert api.requests == [("good", "/k8s/clusters/c/api/v1/namespaces/stressor-r1/pods")]


@pytest.mark.slow
def test_refused_and_broken_watches_raise(api):
    with pytest.raises(KubeRefused) as refusal:
        open_watch(api.url, {"token": "old-role"})
    assert refusal.value.status == 403
    stream = open_watch(api.url, {"token": "good"})
    api.drop_connections()
    with pytest.raises(KubeError, match="the watch broke"):
        next(stream)


EXIT_SCRIPT = """\
import json, queue, sys, threading, time
from stressor.base.common.clock import BootClock
from stressor.access.kube.client import connect_cluster
from stressor.access.kube.model import KubeLogin
from stressor.lab.simulation.scenarios import make_plan, make_step
from stressor.load.run.startup_watcher import StartupWatcher
step, kube = make_step(kind="density"), connect_cluster(KubeLogin(json.loads(sys.argv[1]), "test"))
watcher = StartupWatcher(make_plan(step), BootClock.start(), kube, lambda *fact: print(fact[2]))
watcher.open_watch(step, threading.Event())
time.sleep(0.1)
"""


@pytest.mark.slow
def test_silent_watch_does_not_delay_the_exit(api):
    login, started_s = CA.build_login(api.url, {"token": "good"}), time.monotonic()
    argv = (sys.executable, "-c", EXIT_SCRIPT, json.dumps(login.document))
    result = subprocess.run(argv, capture_output=True, text=True, timeout=50, check=False)
    assert (result.returncode, result.stdout, result.stderr) == (0, "{'problem': ''}\n", "")
    assert time.monotonic() - started_s < 45, "the watch lasts 90 s"


def test_events_are_decoded_across_chunk_boundaries():
    decoder, bookmark = PodEventDecoder(), encode_event({}, "BOOKMARK")
    assert decoder.decode_chunk(EVENT[:9]) == []
    assert [pod.name for pod in decoder.decode_chunk(EVENT[9:] + bookmark + EVENT + EVENT[:3])] == ["a", "a"]


@pytest.mark.parametrize(
    ("chunk", "message"),
    [
        (b"<html>\n", "malformed"),
        (b"[]\n", "malformed"),
        (b"{}\n", "malformed"),
        (encode_event({"metadata": {"uid": 1}}), "malformed"),
        (encode_event({"status": "Failure", "message": "too old resource version"}, "ERROR"), "too old"),
        (b" " * (MAX_EVENT_BYTES + 1), "larger than"),
    ],
    ids=range(6),
)
def test_unusable_event_is_an_error(chunk, message):
    with pytest.raises(KubeError, match=message):
        PodEventDecoder().decode_chunk(chunk)
