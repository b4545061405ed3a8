"""`--churn` and `--stages`: short forms of --set for every soak of a suite."""

from pathlib import Path

from stressor.access.config.yaml_loader import read_yaml
from stressor.base.common.text import escape_unprintable
from stressor.base.errors import ConfigError
from stressor.load.plan.includes import expand_includes
from stressor.load.plan.stages import STAGES_KEY, find_stages_problem
from stressor.measure.registry import SOAK_KINDS
from stressor.measure.soak.parts import CHECKS
from stressor.measure.workloads.base.soak_part import CHURN_PER_S


def list_soak_settings(churn_per_s: float | None, stages: str | None, phasefile: Path) -> tuple[str, ...]:
    """Return the values of --set that the options stand for. Saved plans and resumed soaks keep those.

    Raises ConfigError for an invalid value, or a phase file without a soak.
    """
    settings = []
    if churn_per_s is not None:
        if problem := CHECKS[CHURN_PER_S](churn_per_s):
            raise ConfigError((f"--churn {problem}",))
        for name in _list_soak_names(phasefile, "--churn"):
            settings.append(f"{name}.params.{CHURN_PER_S}={churn_per_s:g}")
    if stages is not None:
        shares = [share.strip() for share in stages.split(",")]
        if problem := find_stages_problem(shares):
            raise ConfigError((escape_unprintable(f"--stages {problem}"),))
        for name in _list_soak_names(phasefile, "--stages"):
            settings.append(f"{name}.{STAGES_KEY}=[{','.join(shares)}]")
    return tuple(settings)


def _list_soak_names(phasefile: Path, option: str) -> list[str]:
    data = expand_includes(read_yaml(phasefile)).data
    phases = data.get("phases") if isinstance(data, dict) else None
    if not isinstance(phases, list):
        return []  # Reported by the schema.
    soaks = [phase for phase in phases if isinstance(phase, dict) and str(phase.get("kind")) in SOAK_KINDS]
    if not soaks:
        raise ConfigError((escape_unprintable(f"{option}: {phasefile.stem} has no soak: run the suite soak instead"),))
    return [str(phase.get("name")) for phase in soaks]
