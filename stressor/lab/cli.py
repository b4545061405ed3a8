"""The `stressor lab` commands. Progress goes to stderr and results to stdout."""

import functools
import json
import time
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import click

from stressor.base import wire
from stressor.base.common.parameters import Duration
from stressor.lab import cpu_quota
from stressor.lab.errors import LabError, LabRefused
from stressor.lab.fault_names import QUORUM_LOSS, LabFault
from stressor.lab.options import add_version_options
from stressor.lab.paths import LabPaths, resolve_lab_paths
from stressor.lab.presets import PROFILES, Flavour, ProfileName
from stressor.lab.state import LabState, hold_lab_lock
lazy from stressor.lab import build as lab_build
lazy from stressor.lab import faults as lab_faults
lazy from stressor.lab import host as lab_host
lazy from stressor.lab import incident, requirements
lazy from stressor.lab import vm as lab_vm
lazy from stressor.lab.crowd import CrowdSize
lazy from stressor.lab.down import take_down
lazy from stressor.lab.up import LabSpec, bring_up, find_lab_problems

_PROFILE_CHOICE = click.Choice([member.value for member in ProfileName])


def _make_progress_printer() -> Callable[[str], None]:
    """Return a function that prints a line with the elapsed seconds."""
    started = time.monotonic()

    def print_progress(text: str) -> None:
        click.echo(f"[{time.monotonic() - started:6.1f} s] {text}", err=True)

    return print_progress


def _handle_lab_errors[F: Callable[..., Any]](function: F) -> F:
    """Turn lab errors into a message on stderr and their exit code."""

    @functools.wraps(function)
    def wrapped(*args: Any, **kwargs: Any) -> Any:
        try:
            return function(*args, **kwargs)
        except LabError as error:
            click.echo(f"stressor lab: {error}", err=True)
            raise click.exceptions.Exit(int(error.exit_code)) from error

    return wrapped  # type: ignore[return-value]


def _resolve_paths(binaries: Path | None) -> LabPaths:
    """Return the lab's paths. --binaries overrides the environment variable."""
    paths = resolve_lab_paths()
    return paths if binaries is None else replace(paths, binaries=binaries)


def _load_running_lab(paths: LabPaths) -> LabState:
    state = LabState.load(paths.state_file)
    if state is None or state.record.phase != "up":
        raise LabRefused(f"no lab is up under {paths.state}: run `stressor lab up` first")
    return state


@click.group()
def lab() -> None:
    """Run a real Kubernetes cluster on this machine and inject faults, to try stressor."""


@lab.command("up")
@click.option("--nodes", type=click.IntRange(1, 5), default=3, show_default=True, help="Number of control-plane nodes.")
@click.option(
    "--flavour",
    type=click.Choice([member.value for member in Flavour]),
    help="Distribution whose paths and units to imitate. Default: the running lab's, or the new profile's.",
)
@click.option(
    "--profile",
    type=_PROFILE_CHOICE,
    help="Preset to use (see `lab profile`). Default: the running lab's.",
)
@add_version_options
@_handle_lab_errors
def start_lab(
    nodes: int,
    flavour: str | None,
    profile: str | None,
    kubernetes_version: str | None,
    etcd_version: str | None,
    binaries: Path | None,
) -> None:
    """Start the lab, or check its health if it is running. The first start builds its components.

    \b
    Example:
      stressor lab up --profile plain
    """
    _start_and_report(nodes, flavour, profile, kubernetes_version, etcd_version, binaries)


@lab.command("profile")
@click.argument(
    "name",
    required=False,
    type=_PROFILE_CHOICE,
    help="Profile to start. Without it, the profiles are listed.",
)
@_handle_lab_errors
def select_profile(name: str | None) -> None:
    """List the lab's profiles, or start the lab with profile NAME.

    `lab profile NAME` equals `lab up --profile NAME`. It replaces a lab that has another profile, except
    that stock and the profiles based on it change into each other in seconds.
    """
    if name is not None:
        _start_and_report(3, None, name)
        return
    for profile_name, preset in PROFILES.items():
        click.echo(f"{profile_name}: {preset.description[0]}")
        for line in preset.description[1:]:
            click.echo(f"    {line}")


def _start_and_report(
    nodes: int,
    flavour: str | None,
    profile: str | None,
    kubernetes_version: str | None = None,
    etcd_version: str | None = None,
    binaries: Path | None = None,
) -> None:
    paths = _resolve_paths(binaries)
    progress = _make_progress_printer()
    shape = LabSpec(
        nodes=nodes,
        flavour=Flavour(flavour) if flavour else None,
        profile=ProfileName(profile) if profile else None,
        kubernetes=kubernetes_version,
        etcd=etcd_version,
    )
    with hold_lab_lock(paths.state):
        record = bring_up(paths, shape, progress)
    progress(f"the lab is up and healthy: Kubernetes {record.releases.kubernetes}, etcd {record.releases.etcd}")
    for name in ("inventory", "kubeconfig"):
        click.echo(f"{name} {record.facts[name]}")
    if paths.operator_home.exists():
        click.echo(f"HOME {paths.operator_home}")
    if paths.agent_socket.exists():
        click.echo(f"SSH_AUTH_SOCK {paths.agent_socket}")


@lab.command("build", hidden=True)
@click.option("--vm", is_flag=True, help="Build only the virtual machine's boot files.")
@add_version_options
@_handle_lab_errors
def build_lab(vm: bool, kubernetes_version: str | None, etcd_version: str | None, binaries: Path | None) -> None:
    """Build the binaries, root filesystem and images without starting the lab."""
    paths = _resolve_paths(binaries)
    with hold_lab_lock(paths.state):
        if vm:
            click.echo(f"virtual machine {lab_vm.build_vm_image(paths, _make_progress_printer())}")
            return
        state = LabState.load(paths.state_file)
        spec = LabSpec(kubernetes=kubernetes_version, etcd=etcd_version)
        versions = spec.resolve_versions(None if state is None else state.record)
        requirements.check_requirements(paths, lab_build.is_cache_cold(paths, versions))
        progress = _make_progress_printer()
        for with_addons in (False, True):
            artifacts = lab_build.build_artifacts(paths, versions, progress, with_addons=with_addons)
    click.echo(f"load image {artifacts.load_image}")


@lab.command("status")
@click.option("-o", "--output", type=click.Choice(["text", "json"]), default="text", help="Output format.")
@_handle_lab_errors
def show_status(output: str) -> None:
    """Show the lab's health and active faults. Exits with 7 if it is unhealthy."""
    paths = resolve_lab_paths()
    state = LabState.load(paths.state_file)
    problems = ("no lab is up",) if state is None else find_lab_problems(state, paths)
    active_faults = lab_faults.load_active_faults(paths.faults_file)
    if output == "json":
        record = None if state is None else wire.to_dict(state.record)
        document = {
            "schema_version": 1,
            "healthy": not problems,
            "wrong": problems,
            "breaks": [wire.to_dict(entry) for entry in active_faults],
            "record": record,
        }
        click.echo(json.dumps(document, indent=1))
    else:
        for entry in active_faults:
            click.echo(f"injected fault: {entry}")
        for line in problems:
            click.echo(f"problem: {line}")
        if state is not None and state.record.profile != ProfileName.PLAIN:
            slow = "intentionally slow: " if state.profile.is_slow else ""
            click.echo(f"{slow}profile {state.record.profile}")
        click.echo(f"state {paths.state}")
        click.echo("healthy" if not problems else "not healthy")
    if problems:
        raise click.exceptions.Exit(7)


@lab.command("break")
@click.argument(
    "fault",
    type=click.Choice([*(member.value for member in LabFault), QUORUM_LOSS]),
    help="Fault to inject; see the list above.",
)
@click.argument("node", required=False, help="Lab host, or `all` for every Kubernetes node.")
@click.argument("peer", required=False, help="The second node, for `podcut` and `podmtu`.")
@click.option(
    "--ms",
    type=Duration(click.FloatRange(0, 60_000), "ms"),
    help="Time for `spindle`, `delay` or `outage`, in milliseconds or like 1s.",
)
@click.option("--frozen", is_flag=True, help="Suspend the component (SIGSTOP) instead of killing it.")
@click.option("--processes", type=click.IntRange(0, 50_000), help="Sleeping processes for `crowd` (default: 2000).")
@click.option("--mounts", type=click.IntRange(0, 50_000), help="Mounts for `crowd` (default: 1000).")
@click.option("--limit", type=float, metavar="N", help="Value for `writerate`, `podrate`, `addresses` or `iops`.")
@_handle_lab_errors
def break_lab(
    fault: str,
    node: str | None,
    peer: str | None,
    ms: float | None,
    frozen: bool,
    processes: int | None,
    mounts: int | None,
    limit: float | None,
) -> None:
    """Inject FAULT on NODE (`all`: every Kubernetes node) until `lab heal`.

    \b
    spindle --ms N   flushes on the shared disk take N ms each, one at a time
    apiserver NODE   kill the API server and keep it down
    etcd NODE        kill the etcd member and keep it down
    kubelet NODE     stop the kubelet unit
    containerd NODE  stop the containerd unit; containers keep running
    sshd NODE        suspend the SSH listener: the port is open but silent
    freeze NODE      freeze every process on the host
    cut NODE         take the host's network link down
    partition NODE   cut the host off from the other nodes; SSH still works
    fsfreeze NODE    writers to /var/lib/stressor-frozen hang in state D
    diskhang NODE    every flush on the host hangs, including etcd's
    logpipe NODE     etcd's log pipe is full and has no reader
    nospace NODE     raise etcd's NOSPACE alarm, which rejects writes
    certificate NODE etcd serves an expired certificate
    twin NODE        start a second etcd on the same data directory
    lock NODE        restart the member while another process locks its db
    podstart NODE    each pod's network setup takes 1 s longer
    crowd NODE       add sleeping processes and mounts, as on a full node
    webhook NODE     writes through this API server hang in a webhook
    errors NODE      5% of its writes fail with HTTP 500
    delay NODE       each of its writes takes 2 s longer, or --ms N
    outage NODE      all its writes fail for 15 s, or --ms N
    writerate NODE   a webhook serves --limit N writes a second, in total
    podrate NODE     the node sets up the network of --limit N pods a second
    addresses NODE   the node has only --limit N pod addresses
    iops NODE        its scratch directory allows --limit N syncs a second
    dns              stop CoreDNS (stock and the profiles based on it)
    podcut NODE PEER drop all traffic between the two nodes' pods
    podmtu NODE PEER silently drop their packets of over 1280 bytes
    quorum-loss      shared-disk load causes a lasting quorum loss (takes 5 s)
    """
    size_options = {"processes": processes, "mounts": mounts}
    given_sizes = {name: count for name, count in size_options.items() if count is not None}
    if given_sizes and fault != LabFault.CROWD:
        raise LabRefused(f"--processes and --mounts apply to crowd, not to {fault}")
    crowd_size = CrowdSize(**given_sizes)
    lab_faults.check_limit(fault, limit, ms)
    lab_faults.check_host_arguments(fault, node, peer)
    paths = resolve_lab_paths()
    with hold_lab_lock(paths.state):
        running_lab = lab_faults.RunningLab(_load_running_lab(paths), paths)
        if fault == QUORUM_LOSS:
            incident.reproduce_incident(running_lab, _make_progress_printer())
        else:
            lab_faults.inject_fault(
                running_lab, LabFault(fault), node, ms, frozen=frozen, crowd_size=crowd_size, limit=limit, peer=peer
            )
    hosts = " ".join(filter(None, (node, peer)))
    click.echo(f"broken: {fault} {hosts}{'' if ms is None else f'{ms:g} ms'}".rstrip())


@lab.command("quota")
@click.argument("node", help="Lab host, or `all` for every Kubernetes node.")
@click.argument("cores", type=click.FloatRange(cpu_quota.MIN_CORES, 1024), help="CPU that the whole host may use.")
@click.option(
    "--period",
    "period_ms",
    type=Duration(click.IntRange(cpu_quota.DEFAULT_PERIOD_MS, cpu_quota.MAX_PERIOD_MS), "ms"),
    default=cpu_quota.DEFAULT_PERIOD_MS,
    show_default=True,
    help="Time over which the quota is enforced, in milliseconds. A longer period gives a sharper knee.",
)
@_handle_lab_errors
def set_quota(node: str, cores: float, period_ms: int) -> None:
    """Limit NODE to CORES of CPU until the lab is taken down. A node starts with at least one core.

    \b
    Example:
      stressor lab quota node1 0.5
    """
    paths = resolve_lab_paths()
    with hold_lab_lock(paths.state):
        running_lab = lab_faults.RunningLab(_load_running_lab(paths), paths)
        nodes = [host for host in running_lab.state.record.hosts if host.is_node]
        for host in nodes if node == "all" else [running_lab.get_host(node)]:
            cpu_quota.set_cpu_quota(lab_host.list_host_cgroups(running_lab.state, host), cores, period_ms)
            click.echo(f"{host.name}: {cores:g} cores")


@lab.command("heal")
@_handle_lab_errors
def heal_lab() -> None:
    """Undo all injected faults."""
    paths = resolve_lab_paths()
    with hold_lab_lock(paths.state):
        healed = lab_faults.heal_faults(lab_faults.RunningLab(_load_running_lab(paths), paths))
    for entry in healed:
        click.echo(f"healed: {entry}")
    if not healed:
        click.echo("nothing was broken")


@lab.command("down")
@_handle_lab_errors
def stop_lab() -> None:
    """Stop the lab and remove everything except its caches and keys."""
    paths = resolve_lab_paths()
    progress = _make_progress_printer()
    with hold_lab_lock(paths.state):
        lab_vm.stop_orphaned_vms(paths)
        existed = take_down(paths, progress)
    click.echo("the lab is down" if existed else f"no lab under {Path(paths.state)}")
