"""Options that several verbs of `stressor psi` have. Light: --help imports it."""

from collections.abc import Callable
from dataclasses import dataclass, fields
from pathlib import Path
from typing import Any, TypeVar

import click

from stressor.cli.options import Verb, together
from stressor.config.units import duration_s

LOADERS = ("grub", "grubby", "rpm-ostree")
PATH = click.Path(path_type=Path)


@dataclass(frozen=True, slots=True)
class Aim:
    """Whom to reboot, and how: see `aim_options`."""

    platform: str
    inventory: str | None
    names: tuple[str, ...]
    confirm: str | None
    via: str
    empty_dirs: bool
    timeout_s: float


@dataclass(frozen=True, slots=True)
class Source:
    """Which Prometheus to ask, and what: see `source_options`."""

    url: str
    token_file: Path | None
    ca_file: Path | None
    profile: Path | None
    given: tuple[str, ...]
    step: str | None


@dataclass(frozen=True, slots=True)
class Crossed:
    """What `psi crossover` is to measure."""

    blocks: int | None
    seed: int | None
    washout_s: float
    hold_s: float
    loops: int
    probes: tuple[str, ...]
    repeats: int


@dataclass(frozen=True, slots=True)
class Observed:
    """How `psi experiment` is to watch."""

    load: Path | None
    settle_s: float
    observe_s: float


_Options = TypeVar("_Options", Aim, Source, Crossed, Observed)


def taken(kind: type[_Options], words: dict[str, Any]) -> _Options:
    """Those of a verb's options that are the fields of `kind`."""
    return kind(**{one.name: words[one.name] for one in fields(kind)})


def duration(flag: str, default: str, meaning: str) -> Callable[[Verb], Verb]:
    """An option like `--hold 5m`, which the verb gets as `hold_s`."""
    name = f"{flag.removeprefix('--')}_s"
    return click.option(flag, name, type=_seconds, default=default, metavar="TIME", show_default=True, help=meaning)


def _seconds(value: object) -> float:
    return value if isinstance(value, float) else duration_s(value)


def aim_options(*printed: str) -> Callable[[Verb], Verb]:
    """Those of an Aim. `printed` are platforms for which nothing is ever applied."""
    return together(
        click.option(
            "--for",
            "platform",
            type=click.Choice([*LOADERS, *printed]),
            required=True,
            help="grub: Debian, Ubuntu. grubby: RHEL, Fedora. rpm-ostree: Fedora CoreOS.",
        ),
        click.option("--confirm", metavar="CLUSTER", help="Do it: drain and reboot its hosts."),
        click.option("--inventory", help="An Ansible inventory (YAML). Also $STRESSOR_INVENTORY."),
        click.option("--host", "names", multiple=True, metavar="NAME", help="Only it; repeatable."),
        click.option(
            "--via",
            type=click.Choice(["ssh", "ansible"]),
            default="ssh",
            show_default=True,
            help="How changes get to a host.",
        ),
        click.option(
            "--delete-emptydir-data",
            "empty_dirs",
            is_flag=True,
            help="Evict pods with an emptyDir, too; what is in it is lost.",
        ),
        duration("--timeout", "15m", "For each drain, each boot, each wait for the cluster."),
    )


def prometheus_options(*, required: bool) -> Callable[[Verb], Verb]:
    """Where a Prometheus is, and the login there."""
    return together(
        click.option("--prometheus", "url", required=required, metavar="URL", help="Its address."),
        click.option("--token-file", type=PATH, help="A bearer token; it is never shown."),
        click.option("--ca-file", type=PATH, help="Who vouches for an https address, in PEM."),
    )


source_options = together(
    prometheus_options(required=True),
    click.option("--profile", type=PATH, help="Queries of your own, in place of stressor's."),
    click.option(
        "--set",
        "given",
        multiple=True,
        metavar="NAME=VALUE",
        help="Another prometheus_job, kubelet_job or rate. May be repeated.",
    ),
    click.option("--step", metavar="TIME", help="Between two values.  [default: 30s]"),
)
