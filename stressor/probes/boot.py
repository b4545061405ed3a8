import re
from collections.abc import Mapping
from types import MappingProxyType

from stressor.common.framing import build_script_argv, join_scripts, parse_facts
from stressor.core.psi_status import is_psi_enabled
from stressor.core.reboots import BootLoader, BootState
from stressor.probes import psi_support

_BOOT_ID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")
_LOADER_PROGRAMS = {"update-grub": BootLoader.GRUB, "grubby": BootLoader.GRUBBY, "rpm-ostree": BootLoader.RPM_OSTREE}

# A kubelet that is down has left its pods running, and their directory.
_BOOT_PROBE_SCRIPT = """\
read -r id </proc/sys/kernel/random/boot_id && echo "boot_id=$id"
echo "uid=$(id -u)"
for program in "$@"; do command -v "$program" >/dev/null 2>&1 && echo "program=$program"; done
[ -d /run/systemd/system ] && echo has=systemd
[ -e /run/systemd/container ] && echo has=container
[ -d /etc/machine-config-daemon ] && echo has=openshift
[ -d /var/lib/kubelet/pods ] && echo has=kubelet
for file in /proc/[0-9]*/comm; do
    read -r name 2>/dev/null <"$file" || continue
    case $name in
    etcd) echo has=etcd ;;
    kubelet | kubelite | k3s* | rke2*) echo has=kubelet ;;
    esac
done
"""

SET_PSI_SCRIPTS: Mapping[BootLoader, str] = MappingProxyType(
    {
        BootLoader.GRUB: """\
mkdir -p /etc/default/grub.d
cat >/etc/default/grub.d/90-psi.cfg <<'END'
GRUB_CMDLINE_LINUX_DEFAULT="$GRUB_CMDLINE_LINUX_DEFAULT psi={bit}"
END
update-grub
""",
        BootLoader.GRUBBY: "grubby --update-kernel=ALL --args=psi={bit}\n",
        BootLoader.RPM_OSTREE: ("rpm-ostree kargs --delete-if-present=psi={other} --append-if-missing=psi={bit}\n"),
    }
)
"""The printed commands are the ones that run. Only 0 and 1 are substituted. Sources: grubby(8), rpm-ostree(1), and
Debian's grub-mkconfig, which reads /etc/default/grub.d."""

# A command that arrives late, twice or on another machine sees another boot ID and does nothing.
_REQUIRE_SAME_BOOT = """\
set -e
read -r id </proc/sys/kernel/random/boot_id
[ "$id" = "$1" ] || { echo "the boot ID has changed since the host was inspected" >&2; exit 78; }
"""


def build_boot_probe_argv() -> tuple[str, ...]:
    """Build the read-only command that reports a host's boot state."""
    return join_scripts(
        (build_script_argv("boot", _BOOT_PROBE_SCRIPT, *_LOADER_PROGRAMS), psi_support.build_support_probe_argv())
    )


def parse_boot_state(text: str) -> BootState | None:
    """Returns None if the output is truncated or has no boot ID."""
    facts, support = parse_facts("boot", text), psi_support.parse_psi_support(text)
    if facts is None or support is None or not _BOOT_ID.fullmatch(boot_id := facts.get_last("boot_id") or ""):
        return None
    features = facts.get_all("has")
    return BootState(
        boot_id=boot_id,
        psi=is_psi_enabled(support),
        has_psi=support.built_in,
        root=facts.get_last("uid") == "0",
        systemd="systemd" in features,
        loaders=frozenset(loader for name, loader in _LOADER_PROGRAMS.items() if name in facts.get_all("program")),
        container="container" in features,
        openshift="openshift" in features,
        kubelet="kubelet" in features,
        etcd_count=features.count("etcd"),
    )


def build_abort_probe_argv(state_dir: str, run: str) -> tuple[str, ...]:
    """Build a command that prints the time of the last kill of `run`, and of all runs, on a host.

    guard/kill.sh rewrites these proof files on every kill.
    """
    script = 'for file; do [ ! -e "$file" ] || stat -c "%n %y" "$file" || exit; done'
    return ("sh", "-c", script, "sh", *(f"{state_dir}/{name}/proof" for name in (run, "all")))


def build_set_psi_argv(boot: BootState, loader: BootLoader, *, on: bool) -> tuple[str, ...]:
    """Build the command that turns PSI on or off from the next boot. It acts only during `boot`."""
    setting = SET_PSI_SCRIPTS[loader].format(bit=int(on), other=int(not on))
    return build_script_argv("boot", _REQUIRE_SAME_BOOT + setting, boot.boot_id)


def build_reboot_argv(boot: BootState) -> tuple[str, ...]:
    """Build the command for an orderly reboot. Its response may be lost."""
    return build_script_argv("boot", _REQUIRE_SAME_BOOT + "systemctl --no-block reboot", boot.boot_id)
