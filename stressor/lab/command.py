"""The verbs of `stressor lab`: narration on stderr, results on stdout, exit codes by error."""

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
    """A printer of progress lines that start with the seconds since the verb began."""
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
        raise LabRefused(f"no lab is up under {places.state}: `stressor lab up` first")
    return ledger


@click.group()
def lab() -> None:
    """A real Kubernetes cluster on this machine, with faults, to try stressor on."""


@lab.command()
@click.option("--nodes", type=click.IntRange(1, 5), default=3, show_default=True, help="Control-plane nodes.")
@click.option(
    "--flavour",
    type=click.Choice([one.value for one in Flavour]),
    help="Whose places and units; without it that of the lab that is up, or its new profile's.",
)
@click.option(
    "--profile",
    type=click.Choice([one.value for one in ProfileName]),
    help="What it is set up like (`lab profile`); without it that of the lab that is up.",
)
@_verb
def up(nodes: int, flavour: str | None, profile: str | None) -> None:
    """Bring the lab up (building its parts once), or see that it is up and well."""
    _bring_up(nodes, flavour, profile)


@lab.command()
@click.argument("name", required=False, type=click.Choice([one.value for one in ProfileName]))
@_verb
def profile(name: str | None) -> None:
    """Say what a lab can be set up like; with NAME, bring one up like that.

    `lab profile NAME` is `lab up --profile NAME`: a lab with another profile is replaced.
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


@lab.command(hidden=True)
@click.option("--vm", is_flag=True, help="Only what the virtual machine boots from.")
@_verb
def build(vm: bool) -> None:
    """Build the parts only: programs, root filesystem, images."""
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


@lab.command()
@click.option("-o", "--output", type=click.Choice(["text", "json"]), default="text")
@_verb
def status(output: str) -> None:
    """Say whether the lab is up, well, or broken on purpose; exit code 7 when it is not well."""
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
            click.echo(f"broken on purpose: {entry}")
        for line in found:
            click.echo(f"wrong: {line}")
        if ledger is not None and ledger.record.profile != ProfileName.PLAIN:
            slow = "slow on purpose: " if ledger.profile.is_slow else ""
            click.echo(f"{slow}profile {ledger.record.profile}")
        click.echo(f"state {places.state}")
        click.echo("healthy" if not found else "not healthy")
    if found:
        raise click.exceptions.Exit(7)


@lab.command("break")
@click.argument("fault", type=click.Choice([*(one.value for one in faulting.Fault), incident.NAME]))
@click.argument("node", required=False)
@click.option("--ms", type=click.FloatRange(0, 60_000), help="Milliseconds a flush takes.")
@click.option("--frozen", is_flag=True, help="Stop the component's processes, do not end them.")
@_verb
def break_(fault: str, node: str | None, ms: float | None, frozen: bool) -> None:
    """Put FAULT in force on NODE (`all`: every Kubernetes node) until `heal`.

    \b
    spindle --ms N   every flush on the shared storage takes N ms, one at a time
    apiserver NODE   the API server is killed and stays away
    etcd NODE        the etcd member is killed and stays away
    kubelet NODE     the kubelet's unit is stopped
    containerd NODE  containerd's unit is stopped; containers go on
    sshd NODE        the SSH listener is stopped: the port is open, but silent
    freeze NODE      every process of the host stops
    cut NODE         the host's network cable is pulled
    partition NODE   the other nodes are out of its reach; SSH works
    fsfreeze NODE    writers to /var/lib/stressor-frozen hang in state D
    diskhang NODE    every flush of the host hangs, etcd's too
    logpipe NODE     nobody reads etcd's log, and the pipe is full
    nospace NODE     etcd has its NOSPACE alarm: no writes
    certificate NODE what etcd serves has ended
    twin NODE        a second etcd wants the same data folder
    lock NODE        the member starts, and something else has its db locked
    incident-003     load on the shared disk takes the quorum, which stays away; takes 5 s
    """
    places = p.places()
    with exclusive(places.state):
        bench = faulting.Bench(_running(places), places)
        if fault == incident.NAME:
            incident.play(bench, _narrator())
        else:
            faulting.break_(bench, faulting.Fault(fault), node, ms, frozen=frozen)
    click.echo(f"broken: {fault} {node or ''}{'' if ms is None else f'{ms:g} ms'}".rstrip())


@lab.command()
@_verb
def heal() -> None:
    """Undo every fault that is in force."""
    places = p.places()
    with exclusive(places.state):
        healed = faulting.heal(faulting.Bench(_running(places), places))
    for entry in healed:
        click.echo(f"healed: {entry}")
    if not healed:
        click.echo("nothing was broken")


@lab.command()
@_verb
def down() -> None:
    """End the lab and remove every trace of it but the caches and keys."""
    from stressor.lab import vm
    from stressor.lab.down import take_down

    places = p.places()
    say = _narrator()
    with exclusive(places.state):
        vm.end_leftover(places)
        there = take_down(places, say)
    click.echo("the lab is down" if there else f"no lab under {Path(places.state)}")
