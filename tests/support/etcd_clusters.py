"""Builders of member facts for recovery tests, per distribution and state."""

from dataclasses import replace
from typing import Any

from stressor.safety.etcd.diagnose.diagnosis import diagnose_cluster
from stressor.safety.etcd.model.diagnosis import Diagnosis
from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.model.readings import (
    ClientFiles,
    Distro,
    FilesystemSpace,
    Listener,
    ProcessInfo,
    RequestResult,
    RuntimeSocket,
    ThreadState,
)
from stressor.safety.etcd.recover.model import RecoveryDecision, RecoveryOptions
from stressor.safety.etcd.recover.planner import preview_recovery
from tests.support.etcd_members import (
    NOW_UNIX_S,
    make_frozen_counters,
    make_member,
    make_status,
    make_unresponsive_member,
)

HOSTS = ("n1", "n2", "n3")
OPTIONS = RecoveryOptions("prod", "r1", target_args=("--cluster", "prod"))
POD = "/kubepods/burstable/podx"
SHIM = ProcessInfo(790, "/usr/bin/containerd-shim-runc-v2", 990, POD)
API_SERVER = ProcessInfo(905, "/usr/local/bin/kube-apiserver", 1200, f"{POD}/z")
PKI = "/etc/kubernetes/pki/etcd"

DISTRO_FACTS: dict[Distro, dict[str, Any]] = {
    Distro.KUBEADM: {
        "shim": SHIM,
        "apiserver": API_SERVER,
        "runtime_socket": RuntimeSocket("/run/containerd/containerd.sock", served=True),
        "client_files": ClientFiles(f"{PKI}/ca.crt", f"{PKI}/client.crt", f"{PKI}/client.key"),
        "kill_mode": "process",
        "initial_corrupt_check": True,
    },
    Distro.RKE2: {
        "data_dir": "/var/lib/rancher/rke2/server/db/etcd",
        "unit": "rke2-server.service",
        "shim": replace(SHIM, exe="/var/lib/rancher/rke2/data/v1/bin/containerd-shim-runc-v2"),
        "apiserver": API_SERVER,
        "runtime_socket": RuntimeSocket("/run/k3s/containerd/containerd.sock", served=False),
        "election_timeout_s": 5.0,
        "heartbeat_s": 0.5,
        "kill_mode": "process",
        "initial_corrupt_check": True,
    },
    Distro.K3S: {
        "data_dir": "/var/lib/rancher/k3s/server/db/etcd",
        "unit": "k3s.service",
        "processes": (ProcessInfo(812, "/var/lib/rancher/k3s/data/v1/bin/k3s", 1000),),
        "runtime_socket": RuntimeSocket("/run/k3s/containerd/containerd.sock", served=True),
        "election_timeout_s": 5.0,
        "heartbeat_s": 0.5,
        "kill_mode": "process",
        "initial_corrupt_check": False,
    },
    Distro.SYSTEMD: {
        "unit": "etcd.service",
        "processes": (ProcessInfo(812, "/usr/bin/etcd", 1000, "/system.slice/etcd.service"),),
        "kill_mode": "control-group",
        "initial_corrupt_check": False,
    },
    Distro.OPENSHIFT: {},
    Distro.TALOS: {},
}


def healthy(host: str, distro: Distro = Distro.KUBEADM, **changes: Any) -> MemberFacts:
    defaults = {
        "distro": distro,
        "status": (make_status(host, version="3.6.5"),),
        "serves_api": distro is not Distro.SYSTEMD,
    }
    return make_member(host, **{**defaults, **DISTRO_FACTS[distro], **changes})


def unresponsive(host: str, distro: Distro = Distro.KUBEADM, **changes: Any) -> MemberFacts:
    """Return a member that listens but responds to no request."""
    return make_unresponsive_member(host, **{"distro": distro, **DISTRO_FACTS[distro], **changes})


def stopped(host: str, distro: Distro = Distro.KUBEADM, **changes: Any) -> MemberFacts:
    """Return a member that got SIGSTOP, with a growing accept queue."""
    defaults = {
        "threads": (ThreadState(812, "T"), ThreadState(813, "T")),
        "queued_again": (Listener(2379, 4, 812), Listener(2380, 9, 812)),
    }
    return unresponsive(host, distro, **{**defaults, **changes})


def blocked_on_log(host: str, distro: Distro = Distro.RKE2, **changes: Any) -> MemberFacts:
    """Return a member that is blocked on its log pipe. Its metrics respond with frozen values."""
    defaults = {
        "threads": (ThreadState(812, "S", "futex_wait_queue"), ThreadState(815, "S", "anon_pipe_write")),
        "counters": make_frozen_counters(is_leader=True),
    }
    return unresponsive(host, distro, **{**defaults, **changes})


def down(host: str, distro: Distro = Distro.KUBEADM, **changes: Any) -> MemberFacts:
    """Return a member without process or listener. Its unit is `failed` by default."""
    nothing = {
        "processes": (),
        "threads": None,
        "listeners": (),
        "queued_again": (),
        "lock_owner": None,
        "health": None,
        "serializable": (),
        "linearizable": (),
        "unit_state": "failed",
        "shim": None,
        "apiserver": None,
    }
    return unresponsive(host, distro, **{**nothing, **changes})


FILES = ClientFiles("/pki/ca.crt", "/pki/client.crt", "/pki/client.key")
REPLACE_OPTIONS: dict[str, Any] = {"yes": True, "snapshot": ("stressor", "etcd", "snapshot")}
"""The options that allow a member replacement."""


def with_certificate(host: str, distro: Distro = Distro.KUBEADM, **changes: Any) -> MemberFacts:
    """Return a healthy member with a known client certificate."""
    return healthy(host, distro, **{"client_files": FILES, **changes})


def damaged(host: str, distro: Distro = Distro.KUBEADM, **changes: Any) -> MemberFacts:
    """Return a member that crashes repeatedly on a damaged raft log."""
    manifest = "/etc/kubernetes/manifests/etcd.yaml" if distro is Distro.KUBEADM else None
    line = "tocommit(9) is out of range [lastIndex(3)]"
    defaults = {"log_tail": (line,), "storage": FilesystemSpace(2**30), "manifest": manifest}
    return down(host, distro, **{**defaults, **changes})


def leaderless(host: str, distro: Distro = Distro.KUBEADM, **changes: Any) -> MemberFacts:
    """Return a responsive member without a leader."""
    lost = {
        "linearizable": (),
        "counters": make_frozen_counters(has_leader=False),
        "health": RequestResult(False, 0.01, "RAFT NO LEADER"),
    }
    statuses = (make_status(host, leader=None, version="3.6.5"),)
    return healthy(host, distro, **{**lost, "status": statuses, **changes})


def unreachable(host: str) -> MemberFacts:
    """Return a host that is unreachable over SSH."""
    return MemberFacts(host, problem="no route to host")


def diagnose_facts(*facts: MemberFacts) -> Diagnosis:
    return diagnose_cluster(facts, now_unix_s=NOW_UNIX_S)


def decide(*facts: MemberFacts, **changes: Any) -> tuple[RecoveryDecision, ...]:
    """Return the decision, and those that would follow if nothing changed."""
    return preview_recovery(facts, diagnose_facts(*facts), replace(OPTIONS, **changes))
