"""List the experiments of scripts/experiments.toml, or run one by name."""

import os
import shlex
import subprocess
import sys
import tomllib
from dataclasses import dataclass, field
from pathlib import Path

import click

from scripts import ROOT

TABLE = Path(__file__).with_name("experiments.toml")


@dataclass(frozen=True, slots=True)
class Experiment:
    """One entry of the table, which documents the fields."""

    description: str
    duration: str
    pytest: str
    packages: list[str] = field(default_factory=list)
    setup: list[str] = field(default_factory=list)
    env: dict[str, str] = field(default_factory=dict)


def load_experiments() -> dict[str, Experiment]:
    return {name: Experiment(**entry) for name, entry in tomllib.loads(TABLE.read_text()).items()}


def run_experiment(experiment: Experiment) -> int:
    """Run set-up, then pytest, then the page generators. Return the first failing exit code."""
    # Last in PATH: the virtual environment has `go` on machines that have none of their own.
    path = f"{os.environ['PATH']}:{Path(sys.executable).parent}"
    env = {**experiment.env, **os.environ, "PATH": path}

    def run(*argv: str) -> int:
        click.echo(f"+ {shlex.join(argv)}", err=True)
        return subprocess.run(argv, cwd=ROOT, env=env, check=False).returncode

    if code := run("sh", "scripts/setup.sh", *experiment.packages):
        return code
    for command in experiment.setup:
        if code := run("sh", "-ec", command):
            return code
    # The empty expression replaces the default one, which leaves experiments out.
    code = run(sys.executable, "-m", "pytest", "-q", "-m", "", *shlex.split(experiment.pytest))
    # A failed experiment may have recorded which cases failed, and its page must show them.
    pages_code = run(sys.executable, "-m", "scripts.pages")
    return code or pages_code


@click.group(help=__doc__)
def main() -> None:
    pass


@main.command("list")
def list_command() -> None:
    """Print the name, duration and description of each experiment."""
    for name, experiment in load_experiments().items():
        click.echo(f"{name:<21}{experiment.duration:<13}{experiment.description}")


@main.command("run")
@click.argument("name")
def run_command(name: str) -> None:
    """Run the experiment NAME."""
    experiments = load_experiments()
    if name not in experiments:
        raise click.UsageError(f"No experiment is named {name!r}. Set NAME to one of: {', '.join(experiments)}.")
    sys.exit(run_experiment(experiments[name]))


if __name__ == "__main__":
    main()
