"""`stressor profile collect`, and the comparison of two collections."""

import json
import shlex
import ssl
import time
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from types import SimpleNamespace
from urllib.parse import parse_qsl, urlsplit

import pytest
from click.testing import CliRunner, Result

from stressor.access.kube.model import AccessQuery
from stressor.access.kube.transport import KubeRequest
from stressor.access.state import lifeline
from stressor.access.state.lifeline import Lifeline, RunEntry
from stressor.base.errors import ConfigError, ProfileError, Refused
from stressor.base.model.hosts import Host, Route
from stressor.measure.profiling.cli import profile
from stressor.measure.profiling.model import KubeComponent, ProfileCollection, ProfileRecording, RecordingState
from stressor.measure.profiling.store import store_collection
from stressor.track.manifests.rbac import RbacProfile
from tests.contract.kube.test_kube_client import read_request
from tests.contract.kube.test_readyz import GOOD, login, serve_tls
from tests.measure.profiling.test_wait_for_load import END, PROVE, SEEN, START, write_run
from tests.support.fake_kube import MemoryApi, derive_access_attributes
from tests.support.pprof_fixtures import FIXTURES
from tests.support.rbac_authorizer import RbacApi
from tests.track.manifests.test_rbac import generate_rbac

INVENTORY = """\
all:
  vars:
    stressor_cluster: c
    stressor_bystanders_none: a test
    stressor_kubeconfig: {folder}/kubeconfig
  children:
    control_plane:
      hosts:
        w-1: {{stressor_transport: local, ansible_host: 127.0.0.1, apiserver_url: {url}}}
"""
PPROF_PATH = "/debug/pprof/profile"
KUBELET, API = f"/api/v1/nodes/w-1/proxy{PPROF_PATH}", PPROF_PATH
BOTH = ("--component", "kubelet", "--component", "kube-apiserver")


def load_response(name: str) -> tuple[int, bytes]:
    return 200, (FIXTURES / f"{name}.pb.gz").read_bytes()


@dataclass
class FakeCluster:
    """A one-node cluster behind TLS on loopback, with its inventory. `pages` are its profiles."""

    folder: Path
    api: MemoryApi = field(default_factory=MemoryApi)
    pages: Mapping[str, tuple[int, bytes]] = field(default_factory=dict)
    requested_paths: list[str] = field(default_factory=list)

    def __call__(self, stream: ssl.SSLSocket) -> None:
        url = urlsplit(read_request(stream).split(b" ")[1].decode())
        self.requested_paths.append(url.path)
        if url.path in self.pages:
            status, body = self.pages[url.path]
        else:
            request = KubeRequest("GET", url.path, dict(parse_qsl(url.query)))
            answer = self.api.send(request, deadline_s=1.0)
            status, body = answer.status, answer.body
        head = f"HTTP/1.1 {status} X\r\nConnection: close\r\nContent-Length: {len(body)}\r\n\r\n"
        stream.sendall(head.encode() + body)

    def run_profile(self, *args: str) -> Result:
        env = {"STRESSOR_STATE": str(self.folder / "state"), "STRESSOR_INVENTORY": self.inventory}
        return CliRunner().invoke(profile, args, env=env)

    @property
    def inventory(self) -> str:
        return str(self.folder / "inventory.yaml")

    def collect_profiles(self, **pages: str) -> Path:
        """Collect profiles and return the new directory."""
        self.pages = {KUBELET: load_response(pages["kubelet"]), API: load_response(pages["api"])}
        result = self.run_profile("collect", *BOTH, "-o", "json")
        assert result.exit_code == 0, result.output
        return Path(json.loads(result.stdout)["folder"])

    def collect_old_profiles(self, **pages: str) -> Path:
        """Collect, then backdate the directory, whose name is its time."""
        return self.collect_profiles(**pages).rename(self.profiles_root / "20260101T000000Z")

    @property
    def profiles_root(self) -> Path:
        return self.folder / "state" / "profiles" / "c"


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[FakeCluster]:
    fake = FakeCluster(tmp_path)
    fake.api.add_node("w-1")
    with serve_tls(GOOD, tmp_path, fake) as url:
        (tmp_path / "kubeconfig").write_text(json.dumps(dict(login(GOOD, server=url).document)))
        Path(fake.inventory).write_text(INVENTORY.format(folder=tmp_path, url=url))
        yield fake


@pytest.mark.slow
def test_diff_of_two_collections_names_the_slower_function(cluster: FakeCluster) -> None:
    good = cluster.collect_old_profiles(kubelet="before", api="before")
    bad = cluster.collect_profiles(kubelet="mix", api="before")
    result = cluster.run_profile("diff", str(good), str(bad))
    assert result.exit_code == 0, result.output
    kubelet, api = result.stdout.split("\n\n")[1:3]
    assert kubelet.startswith("KUBELET  w-1; v1.36.0; 31.7 % of a core, then ")
    assert "LOOK FIRST at main.mix" in kubelet
    assert "No function grew" in api
    next_command = shlex.split(result.stdout.partition("next:")[2])
    assert next_command[:3] == ["stressor", "profile", "diff"]
    svg = cluster.folder / "kubelet.svg"
    drawn = cluster.run_profile(*next_command[2:-1], str(svg))
    assert "LOOK FIRST at main.mix" in drawn.stdout
    assert "main.mix" in svg.read_text()
    document = json.loads(cluster.run_profile("diff", str(good), str(bad), "-o", "json").stdout)
    assert document["verdict"] == "slower"
    assert [entry["difference"]["look_first"] for entry in document["components"]] == ["main.mix", None]


@pytest.mark.slow
def test_since_finds_the_collections_around_a_time(cluster: FakeCluster) -> None:
    cluster.collect_old_profiles(kubelet="before", api="before")
    cluster.collect_profiles(kubelet="mix", api="before")
    result = cluster.run_profile("since", "2026-01-02T02:15:00Z")
    assert result.exit_code == 0, result.output
    assert "LOOK FIRST at main.mix" in result.stdout
    for time_ in ("2025-12-31T00:00:00Z", "2099-01-01T00:00:00Z"):
        alone = cluster.run_profile("since", time_)
        assert "no profiles were recorded under the same load both before and after" in str(alone.exception)
    (cluster.profiles_root.parent / "other%2Fone").mkdir()
    several = cluster.run_profile("since", "2026-01-02T02:15:00Z")
    assert "--cluster c\n  --cluster other/one" in str(several.exception)
    assert cluster.run_profile("since", "2026-01-02T02:15:00Z", "--cluster", "c").exit_code == 0
    unknown = cluster.run_profile("since", "2026-01-02T02:15:00Z", "--cluster", "unknown")
    assert isinstance(unknown.exception, ConfigError)


def test_diff_counts_only_hosts_that_run_the_component(tmp_path: Path) -> None:
    """The leader has moved to another host. The third host never ran a scheduler."""
    states = ({"n1": "recorded", "n2": "idle"}, {"n1": "idle", "n2": "recorded"})
    folders = []
    for index, host_states in enumerate(states):
        recordings = tuple(
            ProfileRecording(KubeComponent.SCHEDULER, host, RecordingState(state), "a.pb.gz" * (state == "recorded"))
            for host, state in {**host_states, "n3": "absent"}.items()
        )
        collection = ProfileCollection("c", 1.7e9 + index, 30, "", "", recordings)
        folders.append(store_collection(tmp_path, collection, {"a.pb.gz": load_response("before")[1]}))
    result = CliRunner().invoke(profile, ["diff", *map(str, folders)])
    assert result.exit_code == 0, result.output
    assert "KUBE-SCHEDULER  2 hosts\nNo function grew" in result.stdout


def test_i4_host_without_a_profile_makes_the_diff_inconclusive(tmp_path: Path) -> None:
    """The host may have been too slow to respond. A node that was added later is not suspicious."""
    both = [ProfileRecording(KubeComponent.KUBELET, host, RecordingState.RECORDED, "a.pb.gz") for host in ("n1", "n2")]
    lost = [both[0], ProfileRecording(KubeComponent.KUBELET, "n2", RecordingState.MISSING, reason="no answer")]
    data = {"a.pb.gz": load_response("before")[1]}
    good, added, bad = (
        str(store_collection(tmp_path, ProfileCollection("c", 1.7e9 + index, 30, "", "", tuple(recordings)), data))
        for index, recordings in enumerate((both[:1], both, lost))
    )
    assert CliRunner().invoke(profile, ["diff", good, added]).exit_code == 0
    result = CliRunner().invoke(profile, ["diff", added, bad])
    assert result.exit_code == 6
    assert "KUBELET  n1; UNKNOWN: n2\nNo function grew" in result.stdout


def test_collection_is_stored_in_the_state_directory(cluster: FakeCluster) -> None:
    cluster.pages = {KUBELET: load_response("before"), API: load_response("before")}
    result = cluster.run_profile("collect", *BOTH)
    assert result.exit_code == 0, result.output
    (folder,) = cluster.profiles_root.iterdir()
    assert f"SAVED IN  {folder}\n" in result.stdout
    names = sorted(path.name for path in folder.iterdir())
    assert names == ["collection.json", f"kube-apiserver-w-1-{folder.name}.pb.gz", f"kubelet-w-1-{folder.name}.pb.gz"]


def test_pprof_role_grants_every_request(cluster: FakeCluster) -> None:
    guarded = RbacApi(generate_rbac(RbacProfile.PPROF), "stressor-pprof")
    guarded.add_node("w-1")
    cluster.api = guarded
    cluster.collect_profiles(kubelet="before", api="before")
    # Any user may read these (the ClusterRole system:public-info-viewer).
    for path in {*cluster.requested_paths} - {"/version", "/readyz"}:
        question = derive_access_attributes(KubeRequest("GET", path)) or AccessQuery("get", path)
        assert guarded._is_allowed(question), path


def test_failed_component_is_reported_and_the_rest_is_stored(cluster: FakeCluster) -> None:
    cluster.pages = {KUBELET: (403, b"{}"), API: load_response("before")}
    result = cluster.run_profile("collect", *BOTH)
    assert result.exit_code == 6
    assert "MISSING: forbidden: these credentials may not get nodes/proxy" in " ".join(result.stdout.split())
    (folder,) = cluster.profiles_root.iterdir()
    assert len(list(folder.glob("*.pb.gz"))) == 1


def test_collection_without_profiles_is_not_stored(cluster: FakeCluster) -> None:
    cluster.pages = {KUBELET: (405, b"off"), API: (200, b"<html>a proxy's page</html>")}
    result = cluster.run_profile("collect", *BOTH, "-o", "json")
    document = json.loads(result.stdout)
    assert (result.exit_code, document["folder"], document["next_command"]) == (6, None, None)
    assert "not a pprof profile" in document["recordings"][1]["why"]
    assert list(cluster.profiles_root.iterdir()) == []


@pytest.mark.slow
def test_component_missing_from_one_collection_is_not_compared(cluster: FakeCluster) -> None:
    good = cluster.collect_old_profiles(kubelet="before", api="before")
    cluster.pages = {KUBELET: (403, b"{}"), API: load_response("before")}
    bad = json.loads(cluster.run_profile("collect", *BOTH, "-o", "json").stdout)["folder"]
    result = cluster.run_profile("diff", str(good), bad)
    assert result.exit_code == 6
    assert "kubelet: no profile in" in result.stdout
    alone = cluster.run_profile("diff", str(good), bad, "--component", "kubelet")
    assert isinstance(alone.exception, ProfileError)
    assert "these credentials may not get nodes/proxy" in str(alone.exception)


def test_collect_is_refused_while_load_is_being_killed(cluster: FakeCluster) -> None:
    state, journal = cluster.folder / "state", cluster.folder / "journal.jsonl"
    journal.write_text('{"t":1.0,"kind":"effect.StopLoad","data":{}}\n')
    lifeline.write_lifeline(state, Lifeline("c", 1.0, (Host("w-1", (Route("127.0.0.1"),)),)))
    now_s = time.time()
    run = RunEntry("r1", now_s, now_s + 60, str(journal), "n", None, ("w-1",))
    lifeline.record_run(state, "c", run)
    result = cluster.run_profile("collect")
    assert isinstance(result.exception, Refused)
    assert cluster.requested_paths == []


@pytest.mark.slow
def test_phase_collection_is_stored_only_if_the_load_outlasts_it(cluster: FakeCluster) -> None:
    state = cluster.folder / "state"
    lifeline.write_lifeline(state, Lifeline("c", 1.0, (Host("w-1", (Route("127.0.0.1"),)),)))
    write_run(state, START, SEEN)
    cluster.pages = {API: load_response("before")}
    args = ("collect", "--component", "kube-apiserver", "--phase", "disk", "-o", "json")
    document = json.loads(cluster.run_profile(*args).stdout)
    assert (document["run"], document["phase"]) == ("r1", "disk")

    class PagesThatEndLoad(dict[str, tuple[int, bytes]]):
        def __getitem__(self, path: str) -> tuple[int, bytes]:
            write_run(state, START, SEEN, PROVE)
            return super().__getitem__(path)

    cluster.pages = PagesThatEndLoad(cluster.pages)
    write_run(state, START, SEEN)
    assert isinstance(cluster.run_profile(*args).exception, Refused)
    assert [str(path) for path in cluster.profiles_root.iterdir()] == [document["folder"]]


@pytest.mark.slow
def test_etcd_is_diagnosed_before_the_load_and_never_during_it(cluster: FakeCluster, monkeypatch) -> None:
    """The load starts only after the diagnosis here, so a collector that waited for it first would find it ended."""
    state = cluster.folder / "state"
    lifeline.write_lifeline(state, Lifeline("c", 1.0, (Host("w-1", (Route("127.0.0.1"),)),)))
    write_run(state, START, SEEN, PROVE, END)
    diagnosed = []

    def collect_facts(_diagnoser, hosts):
        diagnosed.append([host.name for host in hosts])
        write_run(state, START, SEEN)
        return (SimpleNamespace(client_files=None, gateway=None, problem="planted"),)

    monkeypatch.setattr("stressor.measure.profiling.collector.EtcdDiagnoser.collect_facts", collect_facts)
    result = cluster.run_profile("collect", "--component", "etcd", "--phase", "disk", "-o", "json")
    assert (diagnosed, json.loads(result.stdout)["recordings"][0]["why"]) == ([["w-1"]], "planted")


def test_unknown_node_is_a_config_error(cluster: FakeCluster) -> None:
    result = cluster.run_profile("collect", "--node", "w1")
    assert isinstance(result.exception, ConfigError)
    assert "did you mean `w-1`" in str(result.exception)


@pytest.mark.parametrize(
    ("args", "message"),
    [
        (("{folder}", "{file}"), "give two files, or two directories"),
        (("{file}", "{file}", "--component", "kubelet"), "needs two directories"),
        (("{folder}", "{folder}", "--svg", "a.svg"), "need --component"),
    ],
)
def test_invalid_diff_arguments_are_usage_errors(tmp_path: Path, args: tuple[str, ...], message: str) -> None:
    file = FIXTURES / "before.pb.gz"
    argv = ["diff", *(arg.format(folder=tmp_path, file=file) for arg in args)]
    result = CliRunner().invoke(profile, argv)
    assert result.exit_code == 2
    assert message in result.output
