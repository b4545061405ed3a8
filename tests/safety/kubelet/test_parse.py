"""Parsing kubelet flags and files, recorded from fake kubelets started as each distribution starts them."""

import os
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from stressor.base.common.framing import parse_facts
from stressor.base.common.host_scripts import load_scripts
from stressor.safety.etcd.model.readings import Distro
from stressor.safety.kubelet import parse as kubelet_parse
from stressor.safety.kubelet.audit import UPSTREAM_EVICTION_HARD, KubeletConfig, NodeConfig
from tests.support.paths import FIXTURE_DIR

FIXTURES = FIXTURE_DIR / "node_config"
RANCHER = {"imagefs.available": "5%", "nodefs.available": "5%"}
SHELLS = {"dash": ["dash"], "bash": ["bash"], "busybox": ["busybox", "ash"]}


def parse_output(text: str) -> NodeConfig:
    facts = parse_facts(kubelet_parse.SCRIPT_NAME, text)
    assert facts is not None
    return kubelet_parse.parse_node_config(facts)


def load_config(name: str, *changes: tuple[str, str]) -> NodeConfig:
    text = (FIXTURES / f"{name}.txt").read_text()
    for old, new in changes:
        assert old in text
        text = text.replace(old, new)
    return parse_output(text)


def load_kubelet(name: str, *changes: tuple[str, str]) -> KubeletConfig:
    config = load_config(name, *changes)
    assert config.kubelet is not None, config.problem
    return config.kubelet


@pytest.mark.parametrize(
    ("name", "distro", "hard", "fails"),
    [
        ("kubeadm", Distro.KUBEADM, UPSTREAM_EVICTION_HARD, True),
        ("rke2", Distro.RKE2, RANCHER, False),
        ("rke2-flags", Distro.RKE2, RANCHER, False),
        ("k3s", Distro.K3S, {"memory.available": "300Mi", "nodefs.available": "5%"}, False),
    ],
)
def test_each_distribution_is_detected_and_parsed(
    name: str, distro: Distro, hard: dict[str, str], *, fails: bool
) -> None:
    config = load_config(name)
    assert config.kubelet is not None
    assert (config.origin.distro, config.kubelet_count, config.swap_kib) == (distro, 1, 0)
    assert (config.kubelet.eviction_hard, config.kubelet.fail_swap_on) == (hard, fails)
    assert config.sysctls["kernel.panic"] == 10


def test_arguments_of_all_files_of_k3s_count() -> None:
    assert load_kubelet("k3s").system_reserved == {"memory": "512Mi"}
    replaced = load_kubelet("k3s", ('"kubelet-arg+"', '"kubelet-arg"'))
    assert replaced.system_reserved == {}


def test_k3s_without_drop_ins_uses_its_default_flags() -> None:
    old = load_kubelet("k3s", ("\nfolder=", "\nx="), ("--eviction-hard=", "--eviction-soft="))
    assert old.eviction_hard == RANCHER


def test_kubelet_args_in_systemd_unit_leave_config_unknown() -> None:
    unit = "/etc/systemd/system/k3s.service"
    config = load_config("k3s", ("\nfolder=", f"\nunread={unit}\nfolder="))
    assert (config.kubelet, config.problem) == (None, f"kubelet-arg in {unit} could not be read")


CONFIG = "text=/var/lib/kubelet/config.yaml:"


def add_config_lines(*lines: str) -> tuple[str, str]:
    """Return a replacement that adds lines to kubeadm's file."""
    return (f"{CONFIG}kind", "".join(f"{CONFIG}{line}\n" for line in lines) + f"{CONFIG}kind")


def test_one_threshold_drops_all_others_unless_they_are_merged() -> None:
    threshold = ("evictionHard:", '  memory.available: "1Gi"')
    assert load_kubelet("kubeadm", add_config_lines(*threshold)).eviction_hard == {"memory.available": "1Gi"}
    merged = load_kubelet("kubeadm", add_config_lines(*threshold, "mergeDefaultEvictionSettings: true"))
    assert merged.eviction_hard == {**UPSTREAM_EVICTION_HARD, "memory.available": "1Gi"}


def test_a_drop_in_is_merged_key_by_key_and_merges_no_defaults() -> None:
    folder = "/var/lib/rancher/rke2/agent/etc/kubelet.conf.d"
    more = "".join(
        f"text={folder}/{line}\n"
        for line in (
            "50-a.conf:evictionHard: {memory.available: 100Mi, nodefs.available: 7%}",
            "40-b/c.conf:evictionHard: {nodefs.available: 6%, imagefs.available: null}",
            "40-b/c.conf:mergeDefaultEvictionSettings: true",
        )
    )
    config = load_kubelet("rke2", ("end node-config", f"{more}end node-config"))
    assert config.eviction_hard == {"memory.available": "100Mi", "nodefs.available": "7%"}
    assert config.merges_default_eviction


def test_flag_overrides_files() -> None:
    flag = "word:11=--eviction-hard=memory.available<1Gi\nword:11=--fail-swap-on\nword:11=--kubeconf"
    config = load_kubelet("rke2", ("word:11=--kubeconf", flag))
    assert (config.eviction_hard, config.fail_swap_on) == ({"memory.available": "1Gi"}, True)


@pytest.mark.parametrize(
    ("name", "change", "problem"),
    [
        ("kubeadm", (CONFIG, "x="), "/var/lib/kubelet/config.yaml could not be read"),
        ("kubeadm", (f"{CONFIG}kind", f"{CONFIG}: {{"), "/var/lib/kubelet/config.yaml is not valid YAML"),
        ("kubeadm", add_config_lines("evictionHard: none"), "evictionHard is not a map"),
        ("rke2", ("\nfolder=", "\nx="), "kubelet.conf.d could not be read"),
        ("rke2", ("\nprocess=", "\nprocess=7 kubelet /k\nprocess="), "(found 2 kubelets, expected 1)"),
        ("rke2", ("\nprocess=", "\nx="), "(found 0 kubelets, expected 1)"),
    ],
)
def test_i4_unreadable_config_is_unknown(name: str, change: tuple[str, str], problem: str) -> None:
    config = load_config(name, change)
    assert config.kubelet is None
    assert config.problem.endswith(problem)
    assert config.sysctls["kernel.panic"] == 10, "the rest is kept"


def test_kubelet_count_is_unknown_with_hidepid() -> None:
    assert load_config("rke2", ("\nprocess=", "\nx=")).kubelet_count == 0
    assert load_config("rke2", ("\nprocess=", "\nx="), ("looked=yes", "x=")).kubelet_count is None


@pytest.mark.parametrize(
    ("lines", "swap_kib"),
    [("swap=Filename Type Size\nswap=/dev/a\\040b partition 1048572 0 -2", 1048572), ("swap=none", 0), ("x=", None)],
)
def test_swap_size_is_read_from_proc_swaps(lines: str, swap_kib: int | None) -> None:
    assert parse_output(f"stressor-facts node-config\n{lines}\nend node-config\n").swap_kib == swap_kib


@pytest.mark.parametrize(
    ("document", "hard"),
    [
        ({"kubeletconfig": {"evictionHard": RANCHER}}, RANCHER),
        ({"kubeletconfig": {}}, {}),
        ({"kubeletconfig": {"evictionHard": "x"}}, None),
        ({"kubeletconfig": None}, None),
        ({"kind": "Status"}, None),
    ],
)
def test_configz_is_parsed_or_none(document: dict[str, Any], hard: dict[str, str] | None) -> None:
    config = kubelet_parse.parse_configz(document)
    assert (None if config is None else config.eviction_hard) == hard


@pytest.mark.parametrize("shell", [name for name in SHELLS if shutil.which(SHELLS[name][0])])
def test_the_script_finds_a_kubelet_and_its_files(shell: str, tmp_path: Path) -> None:
    """The fake kubelet has a unique name, because real ones may run on this machine."""
    name = f"kl{os.getpid()}"
    binary = Path(shutil.copy("/bin/bash", tmp_path / name))
    (tmp_path / "a b").mkdir()
    (tmp_path / "a b" / "1.conf").write_text("evictionHard:\n  memory.available: 1Gi\n")
    (tmp_path / "c.yaml").write_text("kind: KubeletConfiguration\nfailSwapOn: false\n")
    args = ("--config", f"{tmp_path}/c.yaml", f"--config-dir={tmp_path}/a b")
    argv = kubelet_parse.build_node_config_command()
    script = argv[2].replace("'kubelet|", f"'{name}|")
    assert script != argv[2]
    with subprocess.Popen(
        [binary, "-c", "echo; read x", *args], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as stand_in:
        assert stand_in.stdout is not None
        stand_in.stdout.read(1)
        done = subprocess.run([*SHELLS[shell], "-c", script], capture_output=True, text=True, timeout=30)
        stand_in.communicate(b"\n")
    assert (done.stderr, done.returncode) == ("", 0)
    config = parse_output(done.stdout)
    assert config.kubelet is not None, config.problem
    assert config.kubelet.eviction_hard == {**UPSTREAM_EVICTION_HARD, "memory.available": "1Gi"}
    assert not config.kubelet.fail_swap_on
    assert set(config.sysctls) >= {"vm.overcommit_memory", "kernel.panic"}


@pytest.mark.parametrize(
    ("package", "script"), [("safety.kubelet", "node_config"), ("measure.workloads.network", "network")]
)
def test_shipped_scripts_pass_shellcheck(package: str, script: str) -> None:
    shellcheck = Path(sys.executable).parent / "shellcheck"
    done = subprocess.run(
        [shellcheck, "-s", "sh", "-"], input=load_scripts(f"stressor.{package}", script), capture_output=True, text=True
    )
    assert (done.stdout, done.returncode) == ("", 0)
