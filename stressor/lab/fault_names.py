"""The names that `lab break` accepts."""

from enum import StrEnum

QUORUM_LOSS = "quorum-loss"
"""Selects the sequence of faults in `lab.incident`."""


class LabFault(StrEnum):
    """The faults that `lab break` can inject."""

    SPINDLE = "spindle"
    APISERVER = "apiserver"
    ETCD = "etcd"
    KUBELET = "kubelet"
    CONTAINERD = "containerd"
    SSHD = "sshd"
    FREEZE = "freeze"
    CUT = "cut"
    PARTITION = "partition"
    FSFREEZE = "fsfreeze"
    DISKHANG = "diskhang"
    LOGPIPE = "logpipe"
    NOSPACE = "nospace"
    CERTIFICATE = "certificate"
    TWIN = "twin"
    LOCK = "lock"
    PODSTART = "podstart"
    CROWD = "crowd"
    WEBHOOK = "webhook"
    ERRORS = "errors"
    DELAY = "delay"
    OUTAGE = "outage"
    WRITERATE = "writerate"
    PODRATE = "podrate"
    ADDRESSES = "addresses"
    IOPS = "iops"
    DNS = "dns"
    PODCUT = "podcut"
    PODMTU = "podmtu"


LIMIT_UNITS = {
    LabFault.WRITERATE: "writes a second",
    LabFault.PODRATE: "pods a second",
    LabFault.ADDRESSES: "pod addresses",
    LabFault.IOPS: "synced writes a second",
}
"""The faults that plant a known capacity, and what their `--limit` counts."""
