"""Single misconfigurations, applied to the lab and always undone.

Host faults go on the bystander where possible, to spare the kubelets. The login is `oncall`, with sudo.
"""

import base64
import contextlib
import json
import subprocess
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import yaml

from stressor.lab.paths import OPERATOR_USER, resolve_lab_paths
from tests.e2e.harness import LabHarness, wait_for

FAULTY_HOST = "bystander"


@dataclass(slots=True)
class LabSetup:
    """The lab with a copy of its inventory, which a fault may edit before it is written."""

    bed: LabHarness
    folder: Path
    document: dict[str, Any]
    extra_args: tuple[str, ...] = ()
    undo: contextlib.ExitStack = field(default_factory=contextlib.ExitStack)

    @classmethod
    def from_bed(cls, bed: LabHarness, folder: Path) -> LabSetup:
        document = yaml.safe_load(bed.inventory_path.read_text())
        document["all"]["vars"] |= {"ansible_user": OPERATOR_USER, "ansible_become": True}
        return cls(bed, folder, document)

    @property
    def global_vars(self) -> dict[str, Any]:
        """The variables of all hosts."""
        variables: dict[str, Any] = self.document["all"]["vars"]
        return variables

    def get_group(self, name: str) -> dict[str, Any]:
        """The hosts of a group, with their variables."""
        hosts: dict[str, Any] = self.document["all"]["children"][name]["hosts"]
        return hosts

    def write_inventory(self) -> Path:
        path = self.folder / "inventory.yaml"
        path.write_text(yaml.safe_dump(self.document, sort_keys=False))
        return path

    def run_script(self, host: str, script: str) -> str:
        """Run a script as root on a host, and assert that it succeeds."""
        output = self.bed.ssh(host, "sh", "-euc", f"{script}\necho it is done")
        assert output.endswith("it is done\n"), f"{host}: {script} stopped after: {output}"
        return output

    def change_host(self, host: str, do: str, undo: str) -> None:
        """Run `do` on a host now, and `undo` at the end."""
        self.undo.callback(self.run_script, host, undo)
        self.run_script(host, do)

    def kubectl(self, *argv: str, stdin: str | None = None) -> str:
        return self.bed.kubectl(*argv, stdin=stdin)

    def load_kubeconfig(self, **changes: str) -> dict[str, Any]:
        """Return a copy of the administrator's kubeconfig."""
        document: dict[str, Any] = yaml.safe_load(resolve_lab_paths().kubeconfig.read_text())
        return document

    def use_kubeconfig(self, document: dict[str, Any]) -> None:
        path = self.folder / "kubeconfig"
        path.write_text(yaml.safe_dump(document))
        self.global_vars["stressor_kubeconfig"] = str(path)

    def use_token(self, token: str) -> None:
        """Log in by this token instead of the administrator's certificate."""
        document = self.load_kubeconfig()
        document["users"][0]["user"] = {"token": token}
        self.use_kubeconfig(document)


Misconfiguration = Callable[[LabSetup], None]


def use_unauthorized_key(lab_setup: LabSetup) -> None:
    unknown_key = lab_setup.folder / "stranger"
    argv = ["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(unknown_key)]
    subprocess.run(argv, check=True, timeout=20)
    lab_setup.get_group("bystanders")[FAULTY_HOST]["ansible_ssh_private_key_file"] = str(unknown_key)


def require_sudo_password(lab_setup: LabSetup) -> None:
    file = f"/etc/sudoers.d/{OPERATOR_USER}"
    lab_setup.change_host(FAULTY_HOST, f"mv {file} /root/sudoers", f"mv /root/sudoers {file}")


def prepend_to_bashrc(line: str) -> Misconfiguration:
    """Prepend a line to the operator's .bashrc, which bash reads for every SSH command."""

    def apply(lab_setup: LabSetup) -> None:
        file = f"/home/{OPERATOR_USER}/.bashrc"
        head = f"cp -p {file} /root/bashrc; printf '%s\\n' '{line}' | cat - /root/bashrc >{file}"
        lab_setup.change_host(FAULTY_HOST, head, f"cp -p /root/bashrc {file}")

    return apply


def use_dead_resolver(lab_setup: LabSetup) -> None:
    """Enable UseDNS with a name server that drops packets."""
    lab_setup.change_host(
        FAULTY_HOST,
        "echo 'UseDNS yes' >/etc/ssh/sshd_config.d/00-dns.conf;"
        "cp /etc/resolv.conf /root/resolv; echo 'nameserver 192.0.2.1' >/etc/resolv.conf;"
        "ip route add blackhole 192.0.2.1; systemctl reload ssh",
        "rm -f /etc/ssh/sshd_config.d/00-dns.conf; cp /root/resolv /etc/resolv.conf;"
        "ip route del blackhole 192.0.2.1 || :; systemctl reload ssh",
    )


def pin_wrong_host_key(lab_setup: LabSetup) -> None:
    nodes, variables = lab_setup.get_group("control_plane"), lab_setup.get_group("bystanders")[FAULTY_HOST]
    variables["stressor_host_key"] = nodes["node1"]["stressor_host_key"]


def suspend_sshd(lab_setup: LabSetup) -> None:
    lab_setup.undo.callback(lab_setup.bed.stressor, "lab", "heal")
    assert lab_setup.bed.stressor("lab", "break", "sshd", FAULTY_HOST).returncode == 0


def use_unroutable_address(lab_setup: LabSetup) -> None:
    """Give the host an unroutable TEST-NET-1 address."""
    lab_setup.get_group("bystanders")[FAULTY_HOST]["ansible_host"] = "192.0.2.9"
    argv = ("ip", "route", "add", "unreachable", "192.0.2.9")
    subprocess.run(argv, check=True, timeout=10)
    lab_setup.undo.callback(subprocess.run, ("ip", "route", "del", "unreachable", "192.0.2.9"))


def forbid_forwarding(lab_setup: LabSetup) -> None:
    """The bystander is reached by a jump over node3, whose sshd forbids that."""
    node3 = lab_setup.get_group("control_plane")["node3"]
    lab_setup.change_host(
        "node3",
        "echo 'AllowTcpForwarding no' >/etc/ssh/sshd_config.d/00-forward.conf;systemctl reload ssh",
        "rm -f /etc/ssh/sshd_config.d/00-forward.conf; systemctl reload ssh",
    )
    lab_setup.get_group("bystanders")[FAULTY_HOST]["stressor_jumps"] = [
        {"address": node3["ansible_host"], "host_key": node3["stressor_host_key"]}
    ]


def skew_clock(lab_setup: LabSetup) -> None:
    """Wrap `date`, because all lab hosts share one clock. The offset is fractional to allow for round-trip error."""
    wrapper = '#!/bin/sh\nexec /bin/date.true -d "now + 5.5 seconds" "$@"\n'
    data = base64.b64encode(wrapper.encode()).decode()
    lab_setup.change_host(
        FAULTY_HOST,
        f"mv /bin/date /bin/date.true; echo {data} | base64 -d >/bin/date; chmod 755 /bin/date",
        "[ ! -e /bin/date.true ] || mv /bin/date.true /bin/date",
    )


def remove_systemd_run(lab_setup: LabSetup) -> None:
    program = "/usr/bin/systemd-run"
    lab_setup.change_host(FAULTY_HOST, f"mv {program} {program}.away", f"mv {program}.away {program}")


def disable_psi(lab_setup: LabSetup) -> None:
    lab_setup.change_host(FAULTY_HOST, "mount -t tmpfs none /proc/pressure", "umount /proc/pressure")


def make_run_read_only(lab_setup: LabSetup) -> None:
    """Open files prevent a remount, so a read-only bind mount goes on top."""
    lab_setup.change_host(FAULTY_HOST, "mount -o bind,ro,private /run /run", "umount /run")


def fill_disk(lab_setup: LabSetup) -> None:
    """Mount a small filesystem that is 99 % full over the scratch directory."""
    mount_point = "/var/lib/stressor-scratch"
    lab_setup.change_host(
        FAULTY_HOST,
        f"mount -t tmpfs -o size=100m none {mount_point}; dd if=/dev/zero of={mount_point}/fill bs=1M count=99",
        f"umount {mount_point}",
    )


def omit_node(lab_setup: LabSetup) -> None:
    del lab_setup.get_group("control_plane")["node3"]
    del lab_setup.get_group("workers")["node3"]


def list_bystander_as_node(lab_setup: LabSetup) -> None:
    lab_setup.get_group("control_plane")[FAULTY_HOST] = lab_setup.get_group("bystanders").pop(FAULTY_HOST)
    lab_setup.global_vars["stressor_bystanders_none"] = "a test"


def pin_wrong_cluster(lab_setup: LabSetup) -> None:
    lab_setup.global_vars["stressor_cluster_uid"] = "00000000-0000-4000-8000-000000000000"


RULES = """\
- {apiGroups: [""], resources: [nodes], verbs: [get, list]}
- {apiGroups: [""], resources: [namespaces], verbs: [get, list, create, delete]}
- {apiGroups: [""], resources: [pods], verbs: [get, list, delete]}
- {apiGroups: [""], resources: [pods/log, serviceaccounts], verbs: [get]}
- {apiGroups: [""], resources: [resourcequotas], verbs: [get, list, create]}
- {apiGroups: [batch], resources: [jobs], verbs: [get, list, create, patch]}
- {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [get, create, update, delete]}
"""
"""A hand-written role that lacks only the deletion of Jobs."""


def omit_rbac_verb(lab_setup: LabSetup) -> None:
    name = "stressor-test-short"
    rules = yaml.safe_load(RULES)
    role = {
        "apiVersion": "rbac.authorization.k8s.io/v1",
        "kind": "ClusterRole",
        "metadata": {"name": name},
        "rules": rules,
    }
    lab_setup.undo.callback(lab_setup.kubectl, "delete", "--ignore-not-found", "clusterrolebinding,clusterrole", name)
    lab_setup.undo.callback(lab_setup.kubectl, "delete", "--ignore-not-found", "-n", "default", "serviceaccount", name)
    lab_setup.kubectl("apply", "-f", "-", stdin=json.dumps(role))
    lab_setup.kubectl("create", "serviceaccount", "-n", "default", name)
    lab_setup.kubectl("create", "clusterrolebinding", name, "--clusterrole", name, f"--serviceaccount=default:{name}")
    lab_setup.use_token(lab_setup.kubectl("create", "token", "-n", "default", name).strip())


def use_expired_token(lab_setup: LabSetup) -> None:
    lab_setup.use_token("a-token-that-has-ended")


def use_proxy_path(lab_setup: LabSetup) -> None:
    document = lab_setup.load_kubeconfig()
    cluster = document["clusters"][0]["cluster"]
    cluster["server"] = f"{cluster['server'].rstrip('/')}/k8s/clusters/c-m-abcdef"
    lab_setup.use_kubeconfig(document)


def leave_terminating_namespace(lab_setup: LabSetup) -> None:
    """Leave a run's namespace stuck on a finalizer."""
    name = "stressor-r0dead0"
    namespace = {
        "apiVersion": "v1",
        "kind": "Namespace",
        "metadata": {"name": name, "labels": {"stressor.dev/run": "r0dead0"}},
    }
    held = {
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": "held", "namespace": name, "finalizers": ["example.com/held"]},
    }
    free = '{"metadata":{"finalizers":null}}'
    lab_setup.undo.callback(lab_setup.kubectl, "patch", "-n", name, "configmap", "held", "--type=merge", "-p", free)
    lab_setup.kubectl("apply", "-f", "-", stdin=json.dumps(namespace))
    lab_setup.kubectl("apply", "-f", "-", stdin=json.dumps(held))
    lab_setup.kubectl("delete", "namespace", name, "--wait=false")


PHASES = """\
suite: volumes
phases:
  - name: disk
    kind: disk
    placement: {nodes: [node1]}
    hold: 10s
    deadline: 60s
    params: {PARAMS}
"""


def add_phase_file(lab_setup: LabSetup, params: str) -> None:
    """Pass a phase file to preflight."""
    path = lab_setup.folder / "phases.yaml"
    path.write_text(PHASES.replace("PARAMS", params))
    lab_setup.extra_args = (str(path),)


def request_missing_storage_class(lab_setup: LabSetup) -> None:
    add_phase_file(lab_setup, "storage_class: fast")


def add_tenant_quotas(lab_setup: LabSetup) -> None:
    """Put the same small quota in several namespaces, as a tenant operator does."""
    add_phase_file(lab_setup, "size: 16MiB")
    for index in range(3):
        name = f"stressor-test-tenant{index}"
        hard = {"limits.cpu": "10m"}
        limit = {
            "apiVersion": "v1",
            "kind": "ResourceQuota",
            "metadata": {"name": "tenant", "namespace": name},
            "spec": {"hard": hard},
        }
        lab_setup.undo.callback(lab_setup.kubectl, "delete", "--ignore-not-found", "--wait=false", "namespace", name)
        lab_setup.kubectl("create", "namespace", name)
        lab_setup.kubectl("apply", "-f", "-", stdin=json.dumps(limit))


def stop_apiserver(lab_setup: LabSetup) -> None:
    lab_setup.undo.callback(lab_setup.bed.heal)
    assert lab_setup.bed.stressor("lab", "break", "apiserver", "node2").returncode == 0


def use_image_missing_on_node3(lab_setup: LabSetup) -> None:
    """Tag the load image on two nodes only. Kubelets report image changes within 30 s."""
    image, name = lab_setup.bed.inventory.load_image, "registry.invalid/stressor/load:two"
    for node in ("node1", "node2"):
        tag = f"ctr -n k8s.io images tag --force {image} {name}"
        lab_setup.change_host(node, tag, f"ctr -n k8s.io images rm {name}")
    lab_setup.global_vars["stressor_load_image"] = name
    wait_for(lambda: _list_nodes_with_image(lab_setup, name) == ["node1", "node2"] or None, 120.0, str)


def _list_nodes_with_image(lab_setup: LabSetup, image: str) -> list[str]:
    nodes = json.loads(lab_setup.kubectl("get", "nodes", "-o", "json"))["items"]
    return [
        node["metadata"]["name"]
        for node in nodes
        if any(image in image_entry["names"] for image_entry in node["status"].get("images", []))
    ]


def leave_killed_run(lab_setup: LabSetup) -> None:
    """Leave a run directory with neither a guard nor a tombstone."""
    folder = "/run/stressor/r0dead1"
    lab_setup.change_host(FAULTY_HOST, f"mkdir -p {folder}; echo 999999 1 >{folder}/guard.pid", f"rm -r {folder}")
