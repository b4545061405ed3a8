"""The host scripts that query a container runtime and import into it, against imitated clients."""

import gzip
import os
import time
from pathlib import Path

import pytest

from stressor.load.image import runtime
from stressor.load.image.etcd_watch import GateBreached
from stressor.load.image.model import ImageError, RuntimeState, RuntimeUnknown
from stressor.load.image.parse import MIB, describe_space_shortage, parse_runtime_state
from stressor.load.image.runtime import CACHE_FILE, read_tool_versions
from tests.load.image.fake_node import IMAGE, LAYOUTS, FakeNode

pytestmark = pytest.mark.usefixtures("isolated_path")
CONTENT = os.urandom(30_000)


@pytest.fixture
def archive(tmp_path, monkeypatch):
    monkeypatch.setattr(runtime, "CHUNK_BYTES", 8192)
    (tmp_path / "image.gz").write_bytes(gzip.compress(CONTENT))
    return tmp_path / "image.gz"


def wait_until_cleaned_up(node):
    deadline = time.monotonic() + 10
    while list(node.root.glob("run/stressor-image.*")):
        assert time.monotonic() < deadline
        time.sleep(0.01)


@pytest.mark.parametrize("layout", LAYOUTS)
def test_archive_arrives_whole_in_the_runtime(tmp_path, archive, layout):
    node = FakeNode(tmp_path, layout)
    before = node.open_runtime().query_image(IMAGE)
    assert (before.image_id, before.free_bytes > 0) == ("", True)
    node.open_runtime().import_archive(IMAGE, archive, 1e9, lambda: None)
    assert (tmp_path / "imported").read_bytes() == CONTENT
    assert node.open_runtime().query_image(IMAGE).image_id == "sha256:1"
    if layout != "cri-o":
        assert f"--address {tmp_path / LAYOUTS[layout][1]} --namespace k8s.io images import -" in node.read_calls()
    wait_until_cleaned_up(node)


@pytest.mark.parametrize(
    ("file", "text"),
    [
        ("kubeadm-flags.env", 'KUBELET_KUBEADM_ARGS="--container-runtime-endpoint=unix:///run/own.sock --v=1"'),
        ("config.yaml", "containerRuntimeEndpoint: unix:///run/own.sock"),
    ],
)
def test_the_kubelets_own_socket_is_preferred(tmp_path, file, text):
    node = FakeNode(tmp_path)
    node.add_socket(tmp_path / "run/own.sock")
    (tmp_path / "var/lib/kubelet").mkdir(parents=True)
    (tmp_path / "var/lib/kubelet" / file).write_text(text + "\n")
    node.open_runtime().query_image(IMAGE)
    assert f"--address {tmp_path}/run/own.sock " in node.read_calls()


@pytest.mark.parametrize("layout", ["kubeadm", "cri-o"])
def test_i11_a_runtime_that_is_down_is_unknown_and_not_empty(tmp_path, layout):
    node = FakeNode(tmp_path, layout)
    (tmp_path / "down").touch()
    assert "did not list its images" in node.open_runtime().query_image(IMAGE).reason


def test_truncated_output_is_unknown():
    assert isinstance(parse_runtime_state("stressor-facts image\nmachine=aarch64\nid=\n"), RuntimeUnknown)
    assert parse_runtime_state("stressor-facts image\nmachine=aarch64\nid=\nend image\n") == RuntimeState("arm64", "")


@pytest.mark.parametrize("marker", ["received", "imported"], ids=["while streaming", "while unpacking"])
def test_a_breach_kills_the_import_and_removes_the_image(tmp_path, archive, marker):
    node = FakeNode(tmp_path)
    (tmp_path / "hangs").touch()

    def check_gates():
        if (tmp_path / marker).exists():
            raise GateBreached("slow fsync")

    with pytest.raises(GateBreached):
        node.open_runtime().import_archive(IMAGE, archive, 1e9, check_gates)
    wait_until_cleaned_up(node)
    assert not Path("/proc", (tmp_path / "importer.pid").read_text().strip()).exists()
    assert (tmp_path / "removed").exists()


def test_a_failed_import_quotes_the_runtime(tmp_path, archive):
    node = FakeNode(tmp_path)
    (tmp_path / "broken").touch()
    with pytest.raises(ImageError, match="no space left on device"):
        node.open_runtime().import_archive(IMAGE, archive, 1e9, lambda: None)


def test_the_stream_is_throttled(tmp_path, archive):
    started_s = time.monotonic()
    FakeNode(tmp_path).open_runtime().import_archive(IMAGE, archive, len(CONTENT) / 0.2, lambda: None)
    assert time.monotonic() - started_s >= 0.2


@pytest.mark.parametrize(("free_mib", "expected"), [(350, ""), (349, "needs 350 MiB"), (None, "unknown")])
def test_an_import_leaves_the_kubelets_reserve_free(free_mib, expected):
    shortage = describe_space_shortage(RuntimeState("amd64", "", free_mib and free_mib * MIB, 1000 * MIB), 100 * MIB)
    assert expected in shortage
    assert bool(shortage) == bool(expected)


def test_tools_are_run_once_per_image_id(tmp_path):
    node = FakeNode(tmp_path)
    (tmp_path / "imported").touch()
    (tmp_path / CACHE_FILE).write_text("[damaged")
    assert not read_tool_versions(node.open_runtime(), IMAGE, tmp_path, may_start_container=False).tool_versions
    for _ in range(2):
        state = read_tool_versions(node.open_runtime(), IMAGE, tmp_path, may_start_container=True)
        assert state.tool_versions["fio"] == "fio-3.39"
    assert node.read_calls().count("run --rm") == 1
