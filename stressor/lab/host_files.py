"""The files that customise the shared root filesystem for one host. No I/O."""

import json
import shlex
from dataclasses import dataclass

from stressor.lab import paths
from stressor.lab.kubeadm import KUBEADM_MANIFESTS_DIR
from stressor.lab.network import OVERLAY_MTU
from stressor.lab.presets import CgroupDriver, FlavourLayout, LabProfile


@dataclass(frozen=True, slots=True)
class HostFile:
    """A file to write before the host boots. `path` is relative to the host's root."""

    path: str
    text: str
    mode: int = 0o644


@dataclass(frozen=True, slots=True)
class SshIdentity:
    """A host's SSH host key and the client key that it authorises."""

    host_key: str
    """Private ed25519 key in OpenSSH's format."""
    authorized_key: str


# A kubelet sets these as it starts (pkg/kubelet/cm/container_manager_linux.go), and they have no namespace. On the
# machine, they would turn a driver's oops into a reboot. So a host sees plain files, and does not boot without them.
_HIDE_KUBELET_SYSCTLS = """\
mkdir -p /run/lab-sysctl || exit 1
for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \\
        kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    name=${setting%=*}
    copy=/run/lab-sysctl/${name##*/}
    echo "${setting#*=}" >"$copy" && mount --bind "$copy" "/proc/sys/$name" || exit 1
done"""

# systemd-nspawn mounts the controllers read-only, but the kubelet must create cgroups. A plain remount fails with
# "busy"; a bind remount works. systemd has started by then, so on cgroup v1 it manages no controller but those of
# _MANAGE_CPU: with either driver, the kubelet and runc write the limits themselves.
_PREPARE_SCRIPT = """\
#!/bin/sh
set -u
{manage_cpu}
for c in memory cpuacct cpuset cpu blkio pids freezer devices; do
    [ -d /sys/fs/cgroup/$c ] && mount -o remount,bind,rw /sys/fs/cgroup/$c
done
{mount_unified}
{hide_sysctls}
mount --make-rshared /
sysctl -q -w net.ipv4.ip_forward=1
exit 0
"""

# On a real node, containerd's Delegate=yes gives every service a CPU cgroup, below one for all of them. Without those,
# each thread that removes a pod would weigh as much as a pod with a whole core, and as much as an operator's login.
_MANAGE_CPU = """\
if [ -d /sys/fs/cgroup/cpu ]; then
    for c in cpu cpuacct; do mount -o remount,bind,rw /sys/fs/cgroup/$c; done
    systemctl daemon-reexec || exit 1
fi"""

# The v2 hierarchy provides cgroup.kill, cgroup.freeze and pressure files, even without controllers. With the systemd
# driver it must be there at boot or not at all: runc expects systemd to create each container's cgroup in it.
_MOUNT_UNIFIED = """\
if [ -d /sys/fs/cgroup/memory ] && ! mountpoint -q /sys/fs/cgroup/unified; then
    mount -o remount,rw /sys/fs/cgroup
    mkdir -p /sys/fs/cgroup/unified && mount -t cgroup2 none /sys/fs/cgroup/unified
fi"""

_PREPARE_UNIT = """\
[Unit]
Description=Prepare cgroups and mounts for containers
DefaultDependencies=no
Before=containerd.service kubelet.service etcd.service sysinit.target
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=/usr/local/lib/stressor-lab/prepare
[Install]
RequiredBy=sysinit.target
"""

SSHD_CONFIG = """\
UseDNS no
PermitRootLogin prohibit-password
PasswordAuthentication no
HostKey /etc/ssh/ssh_host_ed25519_key
AuthorizedKeysFile .ssh/authorized_keys /etc/ssh/authorized_keys/%u
"""

_SUDOERS = f"{paths.OPERATOR_USER} ALL=(ALL) NOPASSWD: ALL\n"

_JOURNALD = "[Journal]\nStorage=volatile\nRuntimeMaxUse=32M\n"

# restrict_oom_score_adj: without CAP_SYS_RESOURCE runc cannot set the -997 that critical pods ask
# for, and dies with "can't get final child's PID from pipe".
_CONTAINERD_CONFIG = f"""\
version = 2
root = "{{root}}"
state = "{{state}}"
[grpc]
  address = "{{socket}}"
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "{paths.IMAGE_REPOSITORY}/pause:{paths.PAUSE_TAG}"
  restrict_oom_score_adj = true
  [plugins."io.containerd.grpc.v1.cri".cni]
    bin_dir = "/usr/lib/cni"
    conf_dir = "/etc/cni/net.d"
  [plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
    runtime_type = "io.containerd.runc.v2"
    [plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc.options]
      SystemdCgroup = {{systemd_cgroup}}
"""

_KUBELET_COMMAND = """\
/usr/bin/kubelet --bootstrap-kubeconfig=/etc/kubernetes/bootstrap-kubelet.conf \
--kubeconfig=/etc/kubernetes/kubelet.conf --config=/var/lib/kubelet/config.yaml \
$KUBELET_KUBEADM_ARGS"""

_KUBELET_UNIT = f"""\
[Unit]
Description=Kubernetes node agent
Wants=containerd.service
After=containerd.service
ConditionPathExists=/var/lib/kubelet/config.yaml
[Service]
EnvironmentFile=-/var/lib/kubelet/kubeadm-flags.env
ExecStart={_KUBELET_COMMAND}
Restart=always
RestartSec=2
[Install]
WantedBy=multi-user.target
"""

# Modelled on RKE2's rke2-server.service. A stop kills the supervisor and its children (ExecStopPost in RKE2).
# Containers keep running, with no reader for their logs.
_SUPERVISOR_UNIT = """\
[Unit]
Description=Supervisor of containerd and the kubelet, modelled on RKE2
[Service]
Type=notify
NotifyAccess=all
KillMode=process
Delegate=yes
TimeoutStartSec=0
Restart=always
RestartSec=5s
ExecStart=/usr/local/lib/stressor-lab/supervisor
[Install]
WantedBy=multi-user.target
"""

# As in RKE2, each start deletes the API server's manifest and writes it again once etcd answers,
# which is tested every 5 s. The unit is ready when the API server is, so `systemctl start` blocks
# for as long as there is no quorum. Workers have no template.
# On cgroup v1, the container's systemd leaves the CPU hierarchy alone. Outside system.slice, each thread of the kubelet
# or a shim would weigh about as much as all pods together, and starve etcd and the API server.
_SUPERVISOR_SCRIPT = f"""\
#!/bin/sh
set -u
services=/sys/fs/cgroup/cpu/system.slice
[ ! -f /sys/fs/cgroup/cpu/cpu.shares ] || (mkdir -p $services && echo $$ >$services/cgroup.procs)
own="setpriv --pdeathsig KILL"
template={{template_dir}}/kube-apiserver.yaml
manifest={{manifests}}/kube-apiserver.yaml
if [ -f $template ]; then
    rm -f $manifest
    $own sh -c "until {{etcdctl}} --command-timeout=2s endpoint health; do sleep 5; done
        cp $template {{manifests}}/.new && mv {{manifests}}/.new $manifest" &
fi
login="--cert /var/lib/kubelet/pki/kubelet-client-current.pem"
ready="curl -skf -m 2 -o /dev/null $login https://{{api_address}}:{paths.API_PORT}/readyz"
$own sh -c "until $ready; do sleep 1; done; systemd-notify --ready" &
$own containerd &
until ctr --address {{socket}} version >/dev/null 2>&1 && [ -f /var/lib/kubelet/config.yaml ]; do
    sleep 0.2
done
while :; do
    . /var/lib/kubelet/kubeadm-flags.env
    $own {_KUBELET_COMMAND} &
    wait $!
    sleep 1
done
"""

_ETCD_UNIT = f"""\
[Unit]
Description=etcd of a neighbouring cluster
[Service]
Type=notify
ExecStart=/usr/local/bin/etcd --name bystander --data-dir {paths.ETCD_DATA} \
--listen-client-urls http://127.0.0.1:2379 --advertise-client-urls http://127.0.0.1:2379 \
--listen-peer-urls http://127.0.0.1:2380 --initial-advertise-peer-urls http://127.0.0.1:2380 \
--initial-cluster bystander=http://127.0.0.1:2380 \
--listen-metrics-urls http://127.0.0.1:2381 --auto-compaction-retention=5m
Restart=always
RestartSec=2
[Install]
WantedBy=multi-user.target
"""

_MEMBER_UNIT = """\
[Unit]
Description=etcd
[Service]
Type=notify
TimeoutStartSec=0
ExecStart=/usr/local/bin/etcd --name {name} --data-dir {data} \
--listen-client-urls https://127.0.0.1:2379,https://{address}:2379 \
--advertise-client-urls https://{address}:2379 \
--listen-peer-urls https://{address}:2380 --initial-advertise-peer-urls https://{address}:2380 \
--initial-cluster {cluster} --listen-metrics-urls http://127.0.0.1:2381 \
--client-cert-auth --trusted-ca-file {pki}/ca.crt \
--cert-file {pki}/server.crt --key-file {pki}/server.key \
--peer-client-cert-auth --peer-trusted-ca-file {pki}/ca.crt \
--peer-cert-file {pki}/peer.crt --peer-key-file {pki}/peer.key
Restart=always
RestartSec=2
"""

# An idle etcd does no fsyncs, so its metrics say nothing about the disk. A real cluster's etcd always has writers
# (leases, node status), so the bystander gets two puts a second.
_WRITER_UNIT = """\
[Unit]
Description=Background writes to the neighbouring cluster's etcd
After=etcd.service
[Service]
ExecStart=/bin/sh /usr/local/lib/stressor-lab/write
Restart=always
RestartSec=2
[Install]
WantedBy=multi-user.target
"""
_WRITER_SCRIPT = """\
while sleep 0.5; do
    curl -s -m 2 -o /dev/null -d '{"key":"bGl2ZQ==","value":"MQ=="}' http://127.0.0.1:2379/v3/kv/put
done
"""

# Go's runtime wakes every 20 microseconds while a program is busy, and each timer is costly in a virtual machine. This
# halves the context switches of the nodes, which share the machine's cores. Containers inherit it.
_TIMER_SLACK = "[Service]\nTimerSlackNSec=1ms\n"

_RUNTIME_UNIT = "containerd.service"
"""The unit name in Debian's package."""

MASKED_UNITS = (
    "apt-daily.timer",
    "apt-daily-upgrade.timer",
    "dpkg-db-backup.timer",
    "e2scrub_all.timer",
    "e2scrub_reap.service",
    "fstrim.timer",
    "logrotate.timer",
    "man-db.timer",
    "console-getty.service",
    "getty@.service",
    "systemd-logind.service",
    "systemd-networkd.service",
    "systemd-resolved.service",
)
"""Units that a lab host does not need, or that would wait for something it lacks."""
_MACHINE_WIDE_UNITS = (
    "systemd-sysctl.service",
    "systemd-binfmt.service",
    "proc-sys-fs-binfmt_misc.automount",
    "proc-sys-fs-binfmt_misc.mount",
)
"""Units that would change the machine's kernel. systemd-binfmt even removes all of its formats, such as qemu's."""


_SLOW_BRIDGE = "stressor-bridge"
# Pods start one at a time, as observed on a production cluster.
_SLOW_BRIDGE_SCRIPT = """\
#!/bin/sh
[ "$CNI_COMMAND" != ADD ] || flock /run/stressor-lab-cni sleep {pod_start_s:g}
exec /usr/lib/cni/bridge
"""


def render_cni_config(host: paths.LabHost, profile: LabProfile) -> str:
    """Render a bridge network that uses the host's /24. Other hosts have routes to it."""
    bridge = {
        "type": _SLOW_BRIDGE if profile.pod_start_s else "bridge",
        **({"mtu": OVERLAY_MTU} if profile.overlay else {}),
        # Lets a pod reach itself through its Service.
        **({"hairpinMode": True} if profile.has_addons else {}),
        "bridge": "cni0",
        "isGateway": True,
        "ipMasq": False,
        "ipam": {"type": "host-local", "ranges": [[{"subnet": host.pod_subnet}]], "routes": [{"dst": "0.0.0.0/0"}]},
    }
    conflist = {"cniVersion": "0.4.0", "name": "stressor-lab", "plugins": [bridge]}
    return json.dumps(conflist, indent=1) + "\n"


def render_etc_hosts(hosts: tuple[paths.LabHost, ...]) -> str:
    lines = ["127.0.0.1 localhost", *(f"{h.address} {h.name}" for h in hosts)]
    return "\n".join(lines) + "\n"


def _list_common_files(
    host: paths.LabHost, hosts: tuple[paths.LabHost, ...], identity: SshIdentity, profile: LabProfile
) -> list[HostFile]:
    mount_unified = _MOUNT_UNIFIED if profile.cgroup_driver is CgroupDriver.CGROUPFS else ""
    manage_cpu = _MANAGE_CPU if profile.cgroup_driver is CgroupDriver.SYSTEMD else ""
    prepare = _PREPARE_SCRIPT.format(
        manage_cpu=manage_cpu, mount_unified=mount_unified, hide_sysctls=_HIDE_KUBELET_SYSCTLS
    )
    return [
        HostFile("etc/hostname", f"{host.name}\n"),
        HostFile("etc/hosts", render_etc_hosts(hosts)),
        # No name server: nothing in the lab may depend on one.
        HostFile("etc/resolv.conf", ""),
        HostFile("etc/ssh/ssh_host_ed25519_key", identity.host_key, 0o600),
        HostFile("etc/ssh/sshd_config.d/stressor.conf", SSHD_CONFIG),
        HostFile("root/.ssh/authorized_keys", identity.authorized_key + "\n", 0o600),
        HostFile(f"etc/ssh/authorized_keys/{paths.OPERATOR_USER}", identity.authorized_key + "\n"),
        HostFile(f"etc/sudoers.d/{paths.OPERATOR_USER}", _SUDOERS, 0o440),
        HostFile("etc/systemd/journald.conf.d/stressor.conf", _JOURNALD),
        HostFile("usr/local/lib/stressor-lab/prepare", prepare, 0o755),
        HostFile("etc/systemd/system/stressor-prepare.service", _PREPARE_UNIT),
    ]


def _render_etcd_unit(host: paths.LabHost, hosts: tuple[paths.LabHost, ...], layout: FlavourLayout) -> str:
    """Render the unit of a systemd-managed etcd member."""
    peers = (f"{peer.name}=https://{peer.address}:2380" for peer in paths.select_control_plane(hosts))
    return _MEMBER_UNIT.format(
        name=host.name, address=host.address, data=layout.etcd_data, cluster=",".join(peers), pki=f"{layout.pki}/etcd"
    )


def _list_node_files(
    host: paths.LabHost, hosts: tuple[paths.LabHost, ...], layout: FlavourLayout, profile: LabProfile
) -> list[HostFile]:
    state_dir = layout.runtime_socket.rpartition("/")[0]
    containerd = _CONTAINERD_CONFIG.format(
        root=layout.runtime_root,
        state=state_dir,
        socket=layout.runtime_socket,
        systemd_cgroup="true" if profile.cgroup_driver is CgroupDriver.SYSTEMD else "false",
    )
    files = [
        HostFile("etc/containerd/config.toml", containerd),
        HostFile("etc/cni/net.d/10-stressor.conflist", render_cni_config(host, profile)),
    ]
    for unit in dict.fromkeys((layout.runtime_unit, layout.kubelet_unit)):
        files.append(HostFile(f"etc/systemd/system/{unit}.d/timer-slack.conf", _TIMER_SLACK))
    if profile.pod_start_s:
        plugin = _SLOW_BRIDGE_SCRIPT.format(pod_start_s=profile.pod_start_s)
        files.append(HostFile(f"usr/lib/cni/{_SLOW_BRIDGE}", plugin, 0o755))
    if layout.has_supervisor:
        api_address = hosts[0].address if host.worker_only else "127.0.0.1"
        script = _SUPERVISOR_SCRIPT.format(
            socket=layout.runtime_socket,
            api_address=api_address,
            template_dir=layout.apiserver_template_dir,
            manifests=layout.manifests,
            etcdctl=shlex.join(layout.etcdctl),
        )
        files += [
            HostFile(f"etc/systemd/system/{layout.kubelet_unit}", _SUPERVISOR_UNIT),
            HostFile("usr/local/lib/stressor-lab/supervisor", script, 0o755),
        ]
    else:
        files.append(HostFile(f"etc/systemd/system/{layout.kubelet_unit}", _KUBELET_UNIT))
    if layout.etcd_unit and host.is_control_plane:
        unit = _render_etcd_unit(host, hosts, layout)
        files.append(HostFile(f"etc/systemd/system/{layout.etcd_unit}", unit))
    return files


def list_host_files(
    host: paths.LabHost,
    hosts: tuple[paths.LabHost, ...],
    identity: SshIdentity,
    layout: FlavourLayout,
    profile: LabProfile,
) -> tuple[HostFile, ...]:
    files = _list_common_files(host, hosts, identity, profile)
    if host.is_node:
        files += _list_node_files(host, hosts, layout, profile)
    else:
        files += [
            HostFile("etc/systemd/system/etcd.service", _ETCD_UNIT),
            HostFile("etc/systemd/system/etcd-writer.service", _WRITER_UNIT),
            HostFile("usr/local/lib/stressor-lab/write", _WRITER_SCRIPT),
        ]
    return tuple(files)


def list_symlinks(host: paths.LabHost, layout: FlavourLayout) -> tuple[tuple[str, str], ...]:
    """Return the (path, target) symlinks that enable and mask units."""
    system = "etc/systemd/system"
    wants = f"{system}/multi-user.target.wants"
    units = (layout.kubelet_unit,) if host.is_node else ("etcd.service", "etcd-writer.service")
    prepare = f"{system}/sysinit.target.requires/stressor-prepare.service"
    mask_runtime = not host.is_node or layout.runtime_unit != _RUNTIME_UNIT
    masked = [*MASKED_UNITS, *_MACHINE_WIDE_UNITS, *([_RUNTIME_UNIT] if mask_runtime else [])]
    redirect_manifests = host.is_node and layout.manifests != f"/{KUBEADM_MANIFESTS_DIR}"
    return (
        *(((KUBEADM_MANIFESTS_DIR, layout.manifests),) if redirect_manifests else ()),
        (prepare, "/etc/systemd/system/stressor-prepare.service"),
        *((f"{wants}/{unit}", f"/etc/systemd/system/{unit}") for unit in units),
        *((f"{system}/{name}", "/dev/null") for name in masked),
    )
