"""Options shared by the `stressor psi` commands. Keep the imports light: `--help` loads this module."""

from collections.abc import Callable
from dataclasses import dataclass, fields
from pathlib import Path
from typing import Any

import click

from stressor.base.common.options import prometheus_proxy_option
from stressor.base.common.parameters import CommandFunction, combine_options
from stressor.base.common.units import parse_duration

BOOT_LOADERS = ("grub", "grubby", "rpm-ostree")
_PATH_TYPE = click.Path(path_type=Path)


@dataclass(frozen=True, slots=True)
class RebootOptions:
    """Which hosts to reboot, and how. The fields are the parameters of `reboot_options`."""

    platform: str
    inventory: str | None
    names: tuple[str, ...]
    confirm: str | None
    via: str
    empty_dirs: bool
    timeout_s: float


@dataclass(frozen=True, slots=True)
class MetricsSourceOptions:
    """Which Prometheus to query, and with what. The fields are the parameters of `metrics_source_options`."""

    url: str
    token_file: Path | None
    ca_file: Path | None
    profile: Path | None
    overrides: tuple[str, ...]
    step: str | None
    prometheus_proxy: bool = False


@dataclass(frozen=True, slots=True)
class CrossoverOptions:
    """The options of `psi crossover`."""

    blocks: int | None
    seed: int | None
    washout_s: float
    hold_s: float
    loops: int
    probes: tuple[str, ...]
    repeats: int


@dataclass(frozen=True, slots=True)
class ExperimentOptions:
    """The options of `psi experiment`."""

    load: Path | None
    settle_s: float
    observe_s: float


def build_options[Options: (RebootOptions, MetricsSourceOptions, CrossoverOptions, ExperimentOptions)](
    options_type: type[Options], params: dict[str, Any]
) -> Options:
    """Build the dataclass `options_type` from the command parameters that match its fields."""
    return options_type(**{field.name: params[field.name] for field in fields(options_type)})


def duration_option(flag: str, default: str, help_text: str) -> Callable[[CommandFunction], CommandFunction]:
    """Define an option like `--hold 5m`, which the command receives as `hold_s`."""
    name = f"{flag.removeprefix('--')}_s"
    return click.option(
        flag, name, type=_parse_seconds, default=default, metavar="DURATION", show_default=True, help=help_text
    )


def _parse_seconds(value: object) -> float:
    return value if isinstance(value, float) else parse_duration(value)


def reboot_options(*print_only: str) -> Callable[[CommandFunction], CommandFunction]:
    """Add the options of RebootOptions. `print_only` are extra platforms for which nothing is applied."""
    return combine_options(
        click.option(
            "--for",
            "platform",
            type=click.Choice([*BOOT_LOADERS, *print_only]),
            required=True,
            help="Platform. grub: Debian, Ubuntu. grubby: RHEL, Fedora. rpm-ostree: Fedora CoreOS.",
        ),
        click.option("--confirm", metavar="CLUSTER", help="Apply the change to CLUSTER: drain and reboot its hosts."),
        click.option("--inventory", help="Path of the Ansible inventory (YAML). Default: $STRESSOR_INVENTORY."),
        click.option(
            "--host", "names", multiple=True, metavar="NAME", help="Change only this inventory host. Repeatable."
        ),
        click.option(
            "--via",
            type=click.Choice(["ssh", "ansible"]),
            default="ssh",
            show_default=True,
            help="How to apply changes on a host.",
        ),
        click.option(
            "--delete-emptydir-data",
            "empty_dirs",
            is_flag=True,
            help="Also evict pods with an emptyDir volume. Its data is lost.",
        ),
        duration_option("--timeout", "15m", "Time limit for each drain, boot and wait for a healthy cluster."),
    )


def prometheus_options(*, required: bool) -> Callable[[CommandFunction], CommandFunction]:
    """Add the options for the Prometheus URL and credentials."""
    return combine_options(
        click.option("--prometheus", "url", required=required, metavar="URL", help="Prometheus base URL."),
        click.option("--token-file", type=_PATH_TYPE, help="File with a bearer token. The token is never printed."),
        click.option("--ca-file", type=_PATH_TYPE, help="CA certificates (PEM) for an https URL."),
        prometheus_proxy_option,
    )


metrics_source_options = combine_options(
    prometheus_options(required=True),
    click.option("--profile", type=_PATH_TYPE, help="Metrics profile to use instead of the built-in queries."),
    click.option(
        "--set",
        "overrides",
        multiple=True,
        metavar="NAME=VALUE",
        help="Override a profile variable: prometheus_job, kubelet_job or rate. Repeatable.",
    ),
    click.option("--step", metavar="DURATION", help="Query resolution.  [default: 30s]"),
)
