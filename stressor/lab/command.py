"""The `stressor lab` commands. Progress goes to stderr and results to stdout."""

from __future__ import annotations

import functools
import json
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

import click

from stressor import wire
from stressor.lab import faults as faulting
from stressor.lab import incident
from stressor.lab import places as p
from stressor.lab.errors import LabError, LabRefused
from stressor.lab.flavours import Flavour
from stressor.lab.ledger import Ledger, exclusive
from stressor.lab.profiles import PROFILES, ProfileName

_F = TypeVar("_F", bound=Callable[..., Any])


def _narrator() -> Callable[[str], None]:
    """Return a function that prints a line with the elapsed seconds."""
    began = time.monotonic()

    def say(text: str) -> None:
        click.echo(f"[{time.monotonic() - began:6.1f} s] {text}", err=True)

    return say


def _verb(function: _F) -> _F:
    """Turn lab errors into a message on stderr and their exit code."""

    @functools.wraps(function)
    def wrapped(*args: Any, **kwargs: Any) -> Any:
        try:
            return function(*args, **kwargs)
        except LabError as failed:
            click.echo(f"stressor lab: {failed}", err=True)
            raise click.exceptions.Exit(int(failed.exit_code)) from failed

    return wrapped  # type: ignore[return-value]


def _running(places: p.Places) -> Ledger:
    ledger = Ledger.load(places.ledger)
    if ledger is None or ledger.record.phase != "up":
        raise LabRefused(f"no lab is up under {places.state}: run `stressor lab up` first")
    return ledger


@click.group()
def lab() -> None:
    """Run a real Kubernetes cluster on this machine and inject faults, to try stressor."""


@lab.command("up")
@click.option("--nodes", type=click.IntRange(1, 5), default=3, show_default=True, help="Number of control-plane nodes.")
@click.option(
    "--flavour",
    type=click.Choice([one.value for one in Flavour]),
    help="Distribution whose paths and units to imitate. Default: the running lab's, or the new profile's.",
)
@click.option(
    "--profile",
    type=click.Choice([one.value for one in ProfileName]),
    help="Preset to use (see `lab profile`). Default: the running lab's.",
)
@_verb
def up(nodes: int, flavour: str | None, profile: str | None) -> None:
    """Start the lab, or check its health if it is running. The first start builds its components.

    \b
    Example:
      stressor lab up --profile plain
    """
    _bring_up(nodes, flavour, profile)


@lab.command("profile")
@click.argument("name", required=False, type=click.Choice([one.value for one in ProfileName]))
@_verb
def profile(name: str | None) -> None:
    """List the lab's profiles, or start the lab with profile NAME.

    `lab profile NAME` equals `lab up --profile NAME`. It replaces a lab that has another profile.
    """
    if name is not None:
        _bring_up(3, None, name)
        return
    for one, said in PROFILES.items():
        click.echo(f"{one}: {said.about[0]}")
        for line in said.about[1:]:
            click.echo(f"    {line}")


def _bring_up(nodes: int, flavour: str | None, profile: str | None) -> None:
    from stressor.lab.up import Shape, bring_up

    places = p.places()
    say = _narrator()
    shape = Shape(
        nodes,
        Flavour(flavour) if flavour else None,
        ProfileName(profile) if profile else None,
    )
    with exclusive(places.state):
        record = bring_up(places, shape, say)
    say("the lab is up and healthy")
    for name in ("inventory", "kubeconfig"):
        click.echo(f"{name} {record.facts[name]}")


@lab.command("build", hidden=True)
@click.option("--vm", is_flag=True, help="Build only the virtual machine's boot files.")
@_verb
def build(vm: bool) -> None:
    """Build the binaries, root filesystem and images without starting the lab."""
    from stressor.lab import build as building
    from stressor.lab import requirements, vm_image

    places = p.places()
    with exclusive(places.state):
        if vm:
            click.echo(f"virtual machine {vm_image.build(places, _narrator())}")
            return
        requirements.check(places, building.cold(places))
        kit = building.build(places, _narrator())
    click.echo(f"load image {kit.load_image}")


@lab.command("status")
@click.option("-o", "--output", type=click.Choice(["text", "json"]), default="text", help="Output format.")
@_verb
def status(output: str) -> None:
    """Show the lab's health and active faults. Exits with 7 if it is unhealthy."""
    from stressor.lab.up import health

    places = p.places()
    ledger = Ledger.load(places.ledger)
    found = ("no lab is up",) if ledger is None else health(ledger, places)
    broken = faulting.load(places.breaks)
    if output == "json":
        record = None if ledger is None else wire.to_dict(ledger.record)
        shown = {
            "schema_version": 1,
            "healthy": not found,
            "wrong": found,
            "breaks": [wire.to_dict(entry) for entry in broken],
            "record": record,
        }
        click.echo(json.dumps(shown, indent=1))
    else:
        for entry in broken:
            click.echo(f"injected fault: {entry}")
        for line in found:
            click.echo(f"problem: {line}")
        if ledger is not None and ledger.record.profile != ProfileName.PLAIN:
            slow = "intentionally slow: " if ledger.profile.is_slow else ""
            click.echo(f"{slow}profile {ledger.record.profile}")
        click.echo(f"state {places.state}")
        click.echo("healthy" if not found else "not healthy")
    if found:
        raise click.exceptions.Exit(7)


@lab.command("break")
@click.argument("fault", type=click.Choice([*(one.value for one in faulting.Fault), incident.NAME]))
@click.argument("node", required=False)
@click.option("--ms", type=click.FloatRange(0, 60_000), help="Flush latency in milliseconds, for `spindle`.")
@click.option("--frozen", is_flag=True, help="Suspend the component (SIGSTOP) instead of killing it.")
@_verb
def break_(fault: str, node: str | None, ms: float | None, frozen: bool) -> None:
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
    incident-003     shared-disk load causes a lasting quorum loss (takes 5 s)
    """
    places = p.places()
    with exclusive(places.state):
        bench = faulting.Bench(_running(places), places)
        if fault == incident.NAME:
            incident.play(bench, _narrator())
        else:
            faulting.break_(bench, faulting.Fault(fault), node, ms, frozen=frozen)
    click.echo(f"broken: {fault} {node or ''}{'' if ms is None else f'{ms:g} ms'}".rstrip())


@lab.command("heal")
@_verb
def heal() -> None:
    """Undo all injected faults."""
    places = p.places()
    with exclusive(places.state):
        healed = faulting.heal(faulting.Bench(_running(places), places))
    for entry in healed:
        click.echo(f"healed: {entry}")
    if not healed:
        click.echo("nothing was broken")


@lab.command("down")
@_verb
def down() -> None:
    """Stop the lab and remove everything except its caches and keys."""
    from stressor.lab import vm
    from stressor.lab.down import take_down

    places = p.places()
    say = _narrator()
    with exclusive(places.state):
        vm.end_leftover(places)
        there = take_down(places, say)
    click.echo("the lab is down" if there else f"no lab under {Path(places.state)}")
