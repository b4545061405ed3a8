"""Parsing the settings of hosts and servers."""

import subprocess
from pathlib import Path

import pytest

from stressor.core.setups import UNSET, Topic
from stressor.framing import Facts, parse_facts
from stressor.probes import node_config
from stressor.probes import setups as probe


@pytest.mark.slow
def test_this_machine_is_read_in_the_frame_of_node_config() -> None:
    argv = node_config.build_node_config_command(probe.SCRIPT, *probe.FILES)
    facts = parse_facts(node_config.SCRIPT_NAME, subprocess.check_output(argv, text=True, timeout=30))
    assert facts is not None
    found = probe.of_host(facts)
    own = Path("/proc/sys/kernel/pid_max").read_text().strip()
    assert found[Topic.SYSCTL]["kernel.pid_max"] == own
    assert found[Topic.MACHINE]["memory"].endswith("GiB")
    assert node_config.parse_node_config(facts).sysctls


def test_of_the_command_line_only_the_listed_words_are_kept() -> None:
    line = "/proc/cmdline:root=UUID=1 rd.iscsi.password=hush psi=1 nosmt -- audit=1"
    (boot,) = probe.of_host(Facts({"setting": (line,)})).values()
    assert {k: v for k, v in boot.items() if v != UNSET} == {"psi": "1", "nosmt": "(set)"}
    assert probe.of_host(Facts({})) == {}


def test_a_few_pages_of_memory_are_no_other_size() -> None:
    assert probe.size(16374584 * 1024) == probe.size(16374592 * 1024) == "15.6GiB"


def test_configz_is_flat_and_without_secrets_or_what_names_the_node() -> None:
    config = {
        "featureGates": {"KubeletPSI": True, "SomeToken": False},
        "clusterDNS": ["10.96.0.10"],
        "cpuManagerPolicy": "static",
        "providerID": "aws:///i-1",
        "staticPodURL": "https://pods/hush",
        "staticPodURLHeader": {"Authorization": ["hush"]},
        "tracing": {"endpoint": "https://me:hush@there", "bearerToken": "hush"},
    }
    assert probe.of_kubelet({"kubeletconfig": config}) == {
        "featureGates.KubeletPSI": "true",
        "featureGates.SomeToken": "false",
        "clusterDNS.0": "10.96.0.10",
        "cpuManagerPolicy": "static",
        "tracing.endpoint": "(an address with a login)",
    }
    assert probe.of_kubelet({"kubeletconfig": []}) is None


def test_etcd_names_its_version_quota_and_gates() -> None:
    page = (
        b'etcd_server_feature_enabled{name="LeaseCheckpoint",stage="ALPHA"} 0\n'
        b"etcd_server_quota_backend_bytes 2.147483648e+09\n"
        b'etcd_server_version{server_version="3.6.5"} 1\n'
    )
    expected = {"version": "3.6.5", "quota": "2GiB", "gate LeaseCheckpoint": "false"}
    assert probe.of_etcd(page) == expected


@pytest.mark.parametrize("body", [b"", b"[]", b"\xff", b'{"gitVersion": 1}', b"[" * 60_000], ids=len)
def test_i4_another_answer_says_nothing(body: bytes) -> None:
    assert probe.of_api_server(body) is probe.of_etcd(body) is probe.gates([body]) is None
