"""`--churn`: a short form of --set for the parameter `churn_per_s` of every soak."""

from pathlib import Path

from stressor.common.text import escape_to_ascii
from stressor.config.yaml_loader import read_yaml
from stressor.errors import ConfigError
from stressor.plan.includes import expand_includes
from stressor.workloads.registry import SOAK_KINDS
from stressor.workloads.soak.parts import CHURN_PER_S, validate_churn_rate


def list_churn_settings(rate_per_s: float | None, phasefile: Path) -> tuple[str, ...]:
    """Return the values of --set that the option stands for. Saved plans and resumed soaks keep those.

    Raises ConfigError for a rate out of range, or a phase file without a soak.
    """
    if rate_per_s is None:
        return ()
    if problem := validate_churn_rate(rate_per_s):
        raise ConfigError((f"--churn {problem}",))
    data = expand_includes(read_yaml(phasefile)).data
    phases = data.get("phases") if isinstance(data, dict) else None
    if not isinstance(phases, list):
        return ()  # Reported by the schema.
    settings = []
    for phase in phases:
        if isinstance(phase, dict) and str(phase.get("kind")) in SOAK_KINDS:
            settings.append(f"{phase.get('name')}.params.{CHURN_PER_S}={rate_per_s:g}")
    if not settings:
        raise ConfigError((escape_to_ascii(f"--churn: {phasefile.stem} has no soak: run the suite soak instead"),))
    return tuple(settings)
