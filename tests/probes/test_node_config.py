"""Parsing kubelet flags and files, recorded from fake kubelets started as each distribution starts them."""

import os
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from stressor.core.member import Distro
from stressor.core.node_config import UPSTREAM, Kubelet, NodeConfig
from stressor.framing import parse_facts
from stressor.probes import node_config as probe
from stressor.probes.host_scripts import shipped

FIXTURES = Path(__file__).parent / "fixtures" / "node_config"
RANCHER = {"imagefs.available": "5%", "nodefs.available": "5%"}
SHELLS = {"dash": ["dash"], "bash": ["bash"], "busybox": ["busybox", "ash"]}


def read(text: str) -> NodeConfig:
    facts = parse_facts(probe.NAME, text)
    assert facts is not None
    return probe.of(facts)


def recorded(name: str, *changes: tuple[str, str]) -> NodeConfig:
    text = (FIXTURES / f"{name}.txt").read_text()
    for old, new in changes:
        assert old in text
        text = text.replace(old, new)
    return read(text)


def kubelet(name: str, *changes: tuple[str, str]) -> Kubelet:
    found = recorded(name, *changes)
    assert found.kubelet is not None, found.problem
    return found.kubelet


@pytest.mark.parametrize(
    ("name", "distro", "hard", "fails"),
    [
        ("kubeadm", Distro.KUBEADM, UPSTREAM, True),
        ("rke2", Distro.RKE2, RANCHER, False),
        ("rke2-flags", Distro.RKE2, RANCHER, False),
        ("k3s", Distro.K3S, {"memory.available": "300Mi", "nodefs.available": "5%"}, False),
    ],
)
def test_a_node_of_each_distribution(name: str, distro: Distro, hard: dict[str, str], *, fails: bool) -> None:
    found = recorded(name)
    assert found.kubelet is not None
    assert (found.origin.distro, found.kubelets, found.swap_kib) == (distro, 1, 0)
    assert (found.kubelet.eviction_hard, found.kubelet.fail_swap_on) == (hard, fails)
    assert found.sysctls["kernel.panic"] == 10


def test_arguments_of_all_files_of_k3s_count() -> None:
    assert kubelet("k3s").system_reserved == {"memory": "512Mi"}
    replaced = kubelet("k3s", ('"kubelet-arg+"', '"kubelet-arg"'))
    assert replaced.system_reserved == {}


def test_k3s_without_a_folder_hands_its_defaults_over() -> None:
    old = kubelet("k3s", ("\nfolder=", "\nx="), ("--eviction-hard=", "--eviction-soft="))
    assert old.eviction_hard == RANCHER


def test_arguments_that_stand_elsewhere_leave_the_kubelet_unknown() -> None:
    unit = "/etc/systemd/system/k3s.service"
    found = recorded("k3s", ("\nfolder=", f"\nunread={unit}\nfolder="))
    assert (found.kubelet, found.problem) == (None, f"kubelet-arg in {unit} could not be read")


CONFIG = "text=/var/lib/kubelet/config.yaml:"


def configured(*lines: str) -> tuple[str, str]:
    """Return a replacement that adds lines to kubeadm's file."""
    return (f"{CONFIG}kind", "".join(f"{CONFIG}{line}\n" for line in lines) + f"{CONFIG}kind")


def test_one_threshold_drops_all_others_unless_they_are_merged() -> None:
    one = ("evictionHard:", '  memory.available: "1Gi"')
    assert kubelet("kubeadm", configured(*one)).eviction_hard == {"memory.available": "1Gi"}
    merged = kubelet("kubeadm", configured(*one, "mergeDefaultEvictionSettings: true"))
    assert merged.eviction_hard == {**UPSTREAM, "memory.available": "1Gi"}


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
    found = kubelet("rke2", ("end node-config", f"{more}end node-config"))
    assert found.eviction_hard == {"memory.available": "100Mi", "nodefs.available": "7%"}
    assert found.merges


def test_a_flag_beats_the_files() -> None:
    flag = "word:11=--eviction-hard=memory.available<1Gi\nword:11=--fail-swap-on\nword:11=--kubeconf"
    found = kubelet("rke2", ("word:11=--kubeconf", flag))
    assert (found.eviction_hard, found.fail_swap_on) == ({"memory.available": "1Gi"}, True)


@pytest.mark.parametrize(
    ("name", "change", "problem"),
    [
        ("kubeadm", (CONFIG, "x="), "/var/lib/kubelet/config.yaml could not be read"),
        ("kubeadm", (f"{CONFIG}kind", f"{CONFIG}: {{"), "/var/lib/kubelet/config.yaml is not valid YAML"),
        ("kubeadm", configured("evictionHard: none"), "evictionHard is not a map"),
        ("rke2", ("\nfolder=", "\nx="), "kubelet.conf.d could not be read"),
        ("rke2", ("\nprocess=", "\nprocess=7 kubelet /k\nprocess="), "(found 2 kubelets, expected 1)"),
        ("rke2", ("\nprocess=", "\nx="), "(found 0 kubelets, expected 1)"),
    ],
)
def test_i4_what_cannot_be_read_whole_is_unknown(name: str, change: tuple[str, str], problem: str) -> None:
    found = recorded(name, change)
    assert found.kubelet is None
    assert found.problem.endswith(problem)
    assert found.sysctls["kernel.panic"] == 10, "the rest is kept"


def test_who_may_not_look_cannot_say_that_none_runs() -> None:
    assert recorded("rke2", ("\nprocess=", "\nx=")).kubelets == 0
    assert recorded("rke2", ("\nprocess=", "\nx="), ("looked=yes", "x=")).kubelets is None


@pytest.mark.parametrize(
    ("lines", "swap_kib"),
    [
        ("swap=Filename Type Size\nswap=/dev/a\\040b partition 1048572 0 -2", 1048572),
        ("swap=none", 0),
        ("x=", None),
    ],
)
def test_swap_of_proc_swaps(lines: str, swap_kib: int | None) -> None:
    assert read(f"stressor-facts node-config\n{lines}\nend node-config\n").swap_kib == swap_kib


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
def test_what_a_kubelet_says_of_itself(said: dict[str, Any], hard: dict[str, str] | None) -> None:
    found = probe.live(said)
    assert (None if found is None else found.eviction_hard) == hard


@pytest.mark.parametrize("shell", [name for name in SHELLS if shutil.which(SHELLS[name][0])])
def test_the_script_finds_a_kubelet_and_its_files(shell: str, tmp_path: Path) -> None:
    """The fake kubelet has a unique name, because real ones may run on this machine."""
    name = f"kl{os.getpid()}"
    own = Path(shutil.copy("/bin/bash", tmp_path / name))
    (tmp_path / "a b").mkdir()
    (tmp_path / "a b" / "1.conf").write_text("evictionHard:\n  memory.available: 1Gi\n")
    (tmp_path / "c.yaml").write_text("kind: KubeletConfiguration\nfailSwapOn: false\n")
    words = ("--config", f"{tmp_path}/c.yaml", f"--config-dir={tmp_path}/a b")
    argv = probe.argv()
    script = argv[2].replace("'kubelet|", f"'{name}|")
    assert script != argv[2]
    with subprocess.Popen(
        [own, "-c", "echo; read x", *words], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as stand_in:
        assert stand_in.stdout is not None
        stand_in.stdout.read(1)
        done = subprocess.run([*SHELLS[shell], "-c", script], capture_output=True, text=True, timeout=30)
        stand_in.communicate(b"\n")
    assert (done.stderr, done.returncode) == ("", 0)
    found = read(done.stdout)
    assert found.kubelet is not None, found.problem
    assert found.kubelet.eviction_hard == {**UPSTREAM, "memory.available": "1Gi"}
    assert not found.kubelet.fail_swap_on
    assert set(found.sysctls) >= {"vm.overcommit_memory", "kernel.panic"}


@pytest.mark.parametrize("script", ["node_config", "network"])
def test_the_scripts_are_clean_as_they_are_sent(script: str) -> None:
    shellcheck = Path(sys.executable).parent / "shellcheck"
    done = subprocess.run([shellcheck, "-s", "sh", "-"], input=shipped(script), capture_output=True, text=True)
    assert (done.stdout, done.returncode) == ("", 0)
