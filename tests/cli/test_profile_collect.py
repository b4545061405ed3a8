"""`stressor profile collect`, and the comparison of two collections."""

import json
import shlex
import ssl
import time
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import parse_qsl, urlsplit

import pytest
from click.testing import CliRunner, Result

from stressor import lifeline
from stressor.cli.profile import profile
from stressor.engine.profile_folder import store
from stressor.errors import ConfigError, ProfileError, Refused
from stressor.kube.base import AccessQuery
from stressor.kube.transport import KubeRequest
from stressor.lifeline import Lifeline, RunEntry
from stressor.manifests.rbac import Profile
from stressor.model import Host, Route
from stressor.profiles.collection import Collection, Recording, State
from stressor.profiles.components import Component
from stressor.testing.access import question_of
from stressor.testing.kube import MemoryApi
from tests.cli.test_profile_when import PROVE, SEEN, START, written
from tests.contract.kube.test_kube_client import read_request
from tests.contract.kube.test_readyz import GOOD, login, serve_tls
from tests.manifests.access import Guarded
from tests.manifests.test_rbac import printed
from tests.profiles.recorded import FIXTURES

SITE = """\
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
ASKED = "/debug/pprof/profile"
KUBELET, API = f"/api/v1/nodes/w-1/proxy{ASKED}", ASKED
BOTH = ("--component", "kubelet", "--component", "kube-apiserver")


def recording(name: str) -> tuple[int, bytes]:
    return 200, (FIXTURES / f"{name}.pb.gz").read_bytes()


@dataclass
class Site:
    """A one-node cluster behind TLS on loopback, with its inventory. `pages` are its profiles."""

    folder: Path
    api: MemoryApi = field(default_factory=MemoryApi)
    pages: Mapping[str, tuple[int, bytes]] = field(default_factory=dict)
    asked: list[str] = field(default_factory=list)

    def __call__(self, stream: ssl.SSLSocket) -> None:
        url = urlsplit(read_request(stream).split(b" ")[1].decode())
        self.asked.append(url.path)
        if url.path in self.pages:
            status, body = self.pages[url.path]
        else:
            request = KubeRequest("GET", url.path, dict(parse_qsl(url.query)))
            answer = self.api.send(request, deadline_s=1.0)
            status, body = answer.status, answer.body
        head = f"HTTP/1.1 {status} X\r\nConnection: close\r\nContent-Length: {len(body)}\r\n\r\n"
        stream.sendall(head.encode() + body)

    def call(self, *words: str) -> Result:
        env = {"STRESSOR_STATE": str(self.folder / "state"), "STRESSOR_INVENTORY": self.inventory}
        return CliRunner().invoke(profile, words, env=env)

    @property
    def inventory(self) -> str:
        return str(self.folder / "inventory.yaml")

    def night(self, **pages: str) -> Path:
        """Collect profiles and return the new directory."""
        self.pages = {KUBELET: recording(pages["kubelet"]), API: recording(pages["api"])}
        done = self.call("collect", *BOTH, "-o", "json")
        assert done.exit_code == 0, done.output
        return Path(json.loads(done.stdout)["folder"])

    def old_night(self, **pages: str) -> Path:
        """Collect, then backdate the directory, whose name is its time."""
        return self.night(**pages).rename(self.nights / "20260101T000000Z")

    @property
    def nights(self) -> Path:
        return self.folder / "state" / "profiles" / "c"


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    found = Site(tmp_path)
    found.api.add_node("w-1")
    with serve_tls(GOOD, tmp_path, found) as url:
        (tmp_path / "kubeconfig").write_text(json.dumps(dict(login(GOOD, server=url).document)))
        Path(found.inventory).write_text(SITE.format(folder=tmp_path, url=url))
        yield found


@pytest.mark.slow
def test_two_nights_name_the_function_that_became_slower(site: Site) -> None:
    good = site.old_night(kubelet="before", api="before")
    bad = site.night(kubelet="mix", api="before")
    done = site.call("diff", str(good), str(bad))
    assert done.exit_code == 0, done.output
    kubelet, api = done.stdout.split("\n\n")[1:3]
    assert kubelet.startswith("KUBELET  w-1; v1.36.0; 31.7 % of a core, then ")
    assert "LOOK FIRST at main.mix" in kubelet
    assert "No function grew" in api
    following = shlex.split(done.stdout.partition("next:")[2].replace("\\\n", ""))
    assert following[:3] == ["stressor", "profile", "diff"]
    svg = site.folder / "kubelet.svg"
    drawn = site.call(*following[2:-1], str(svg))
    assert "LOOK FIRST at main.mix" in drawn.stdout
    assert "main.mix" in svg.read_text()
    said = json.loads(site.call("diff", str(good), str(bad), "-o", "json").stdout)
    assert said["verdict"] == "slower"
    assert [one["difference"]["look_first"] for one in said["components"]] == ["main.mix", None]


@pytest.mark.slow
def test_the_nights_around_a_bad_run_are_found_by_its_time(site: Site) -> None:
    site.old_night(kubelet="before", api="before")
    site.night(kubelet="mix", api="before")
    done = site.call("since", "2026-01-02T02:15:00Z")
    assert done.exit_code == 0, done.output
    assert "LOOK FIRST at main.mix" in done.stdout
    for time_ in ("2025-12-31T00:00:00Z", "2099-01-01T00:00:00Z"):
        alone = site.call("since", time_)
        assert "no profiles were recorded under the same load before" in str(alone.exception)
    (site.nights.parent / "other%2Fone").mkdir()
    several = site.call("since", "2026-01-02T02:15:00Z")
    assert "--cluster c\n  --cluster other/one" in str(several.exception)
    assert site.call("since", "2026-01-02T02:15:00Z", "--cluster", "c").exit_code == 0
    unknown = site.call("since", "2026-01-02T02:15:00Z", "--cluster", "unknown")
    assert isinstance(unknown.exception, ConfigError)


def test_a_component_is_told_with_the_hosts_that_it_runs_on(tmp_path: Path) -> None:
    """The leader has moved to another host. The third host never ran a scheduler."""
    states = ({"n1": "recorded", "n2": "idle"}, {"n1": "idle", "n2": "recorded"})
    nights = []
    for at, known in enumerate(states):
        found = tuple(
            Recording(Component.SCHEDULER, host, State(state), "a.pb.gz" * (state == "recorded"))
            for host, state in {**known, "n3": "absent"}.items()
        )
        night = Collection("c", 1.7e9 + at, 30, "", "", found)
        nights.append(store(tmp_path, night, {"a.pb.gz": recording("before")[1]}))
    done = CliRunner().invoke(profile, ["diff", *map(str, nights)])
    assert done.exit_code == 0, done.output
    assert "KUBE-SCHEDULER  2 hosts\nNo function grew" in done.stdout


def test_i4_a_host_without_a_profile_is_no_all_clear(tmp_path: Path) -> None:
    """The host may have been too slow to respond. A node that was added later is not suspicious."""
    both = [Recording(Component.KUBELET, host, State.RECORDED, "a.pb.gz") for host in ("n1", "n2")]
    lost = [both[0], Recording(Component.KUBELET, "n2", State.MISSING, why="no answer")]
    data = {"a.pb.gz": recording("before")[1]}
    good, added, bad = (
        str(store(tmp_path, Collection("c", 1.7e9 + at, 30, "", "", tuple(found)), data))
        for at, found in enumerate((both[:1], both, lost))
    )
    assert CliRunner().invoke(profile, ["diff", good, added]).exit_code == 0
    done = CliRunner().invoke(profile, ["diff", added, bad])
    assert done.exit_code == 6
    assert "KUBELET  n1; UNKNOWN: n2\nNo function grew" in done.stdout


def test_a_night_is_kept_in_the_state_folder(site: Site) -> None:
    site.pages = {KUBELET: recording("before"), API: recording("before")}
    done = site.call("collect", *BOTH)
    assert done.exit_code == 0, done.output
    (folder,) = site.nights.iterdir()
    assert f"SAVED IN  {folder}\n" in done.stdout
    names = sorted(path.name for path in folder.iterdir())
    assert names == [
        "collection.json",
        f"kube-apiserver-w-1-{folder.name}.pb.gz",
        f"kubelet-w-1-{folder.name}.pb.gz",
    ]


def test_the_printed_role_grants_what_is_asked(site: Site) -> None:
    guarded = Guarded(printed(Profile.PPROF), "stressor-pprof")
    guarded.add_node("w-1")
    site.api = guarded
    site.night(kubelet="before", api="before")
    # Any user may read /version.
    for path in {*site.asked} - {"/version"}:
        asked = question_of(KubeRequest("GET", path)) or AccessQuery("get", path)
        assert guarded._may(asked), path


def test_what_cannot_be_profiled_is_told_and_the_rest_is_kept(site: Site) -> None:
    site.pages = {KUBELET: (403, b"{}"), API: recording("before")}
    done = site.call("collect", *BOTH)
    assert done.exit_code == 6
    assert "MISSING: forbidden: these credentials may not get nodes/proxy" in " ".join(done.stdout.split())
    (folder,) = site.nights.iterdir()
    assert len(list(folder.glob("*.pb.gz"))) == 1


def test_a_night_without_profiles_takes_no_good_ones_place(site: Site) -> None:
    site.pages = {KUBELET: (405, b"off"), API: (200, b"<html>a proxy's page</html>")}
    done = site.call("collect", *BOTH, "-o", "json")
    said = json.loads(done.stdout)
    assert (done.exit_code, said["folder"], said["next_command"]) == (6, None, None)
    assert "not a pprof profile" in said["recordings"][1]["why"]
    assert list(site.nights.iterdir()) == []


@pytest.mark.slow
def test_nights_without_a_common_component_are_not_compared(site: Site) -> None:
    good = site.old_night(kubelet="before", api="before")
    site.pages = {KUBELET: (403, b"{}"), API: recording("before")}
    bad = json.loads(site.call("collect", *BOTH, "-o", "json").stdout)["folder"]
    done = site.call("diff", str(good), bad)
    assert done.exit_code == 6
    assert "kubelet: no profile in" in done.stdout
    alone = site.call("diff", str(good), bad, "--component", "kubelet")
    assert isinstance(alone.exception, ProfileError)
    assert "these credentials may not get nodes/proxy" in str(alone.exception)


def test_nobody_is_asked_while_load_is_killed(site: Site) -> None:
    state, journal = site.folder / "state", site.folder / "journal.jsonl"
    journal.write_text('{"t":1.0,"kind":"effect.StopLoad","data":{}}\n')
    lifeline.write_lifeline(state, Lifeline("c", 1.0, (Host("w-1", (Route("127.0.0.1"),)),)))
    now_s = time.time()
    run = RunEntry("r1", now_s, now_s + 60, str(journal), "n", None, ("w-1",))
    lifeline.record_run(state, "c", run)
    done = site.call("collect")
    assert isinstance(done.exception, Refused)
    assert site.asked == []


@pytest.mark.slow
def test_a_night_has_the_name_of_its_phase_only_if_the_load_outlived_it(site: Site) -> None:
    state = site.folder / "state"
    lifeline.write_lifeline(state, Lifeline("c", 1.0, (Host("w-1", (Route("127.0.0.1"),)),)))
    written(state, START, SEEN)
    site.pages = {API: recording("before")}
    asked = ("collect", "--component", "kube-apiserver", "--phase", "disk", "-o", "json")
    said = json.loads(site.call(*asked).stdout)
    assert (said["run"], said["phase"]) == ("r1", "disk")

    class Ends(dict[str, tuple[int, bytes]]):
        def __getitem__(self, path: str) -> tuple[int, bytes]:
            written(state, START, SEEN, PROVE)
            return super().__getitem__(path)

    site.pages = Ends(site.pages)
    written(state, START, SEEN)
    assert isinstance(site.call(*asked).exception, Refused)
    assert [str(path) for path in site.nights.iterdir()] == [said["folder"]]


def test_a_host_that_nobody_has_is_a_mistake(site: Site) -> None:
    done = site.call("collect", "--node", "w1")
    assert isinstance(done.exception, ConfigError)
    assert "did you mean `w-1`" in str(done.exception)


@pytest.mark.parametrize(
    ("args", "message"),
    [
        (("{folder}", "{file}"), "give two files, or two directories"),
        (("{file}", "{file}", "--component", "kubelet"), "needs two directories"),
        (("{folder}", "{folder}", "--svg", "a.svg"), "need --component"),
    ],
)
def test_what_does_not_compare_is_a_mistake(tmp_path: Path, words: tuple[str, ...], why: str) -> None:
    file = FIXTURES / "before.pb.gz"
    given = ["diff", *(word.format(folder=tmp_path, file=file) for word in words)]
    done = CliRunner().invoke(profile, given)
    assert done.exit_code == 2
    assert why in done.output
