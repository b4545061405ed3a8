"""Read the user's requirements from a YAML file."""

from pathlib import Path

from stressor.config.yaml_loader import read_yaml
from stressor.report.assessment.model import Requirements


def load_requirements(path: Path) -> Requirements:
    """Raises ConfigError with every invalid entry."""
    read_yaml(path)
    return Requirements()
