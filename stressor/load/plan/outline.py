"""The keys that the plan files of all versions have: enough to show the phases, and to plan them again.

Other keys are ignored, and nothing here refers to `base.model`, so a change to that cannot make a plan unreadable.
A key with a default was added by a later version.
"""

from pydantic import BaseModel, Field


class SavedPhase(BaseModel):
    name: str
    kind: str
    nodes: list[str]


class SavedSuite(BaseModel):
    name: str
    phases: list[SavedPhase]
    soak_for_s: float | None = None
    tolerate_silence_s: float | None = None


class SavedExclusion(BaseModel):
    name: str
    reason: str


class SavedInventory(BaseModel):
    cluster: str
    load_image: str | None
    excluded_nodes: list[SavedExclusion] = []


class SavedInputs(BaseModel):
    stressor_version: str
    election_timeout_s: float
    image: str
    inventory: SavedInventory
    suite: SavedSuite
    cluster: dict[str, object] | None


class PlanOutline(BaseModel):
    """The fields mean the same as in `PlanFile`."""

    plan_format: int = Field(alias="stressor_plan")
    phasefile: str
    inventory_path: str
    phases: list[str]
    max_duration_s: float | None
    levels_from: list[str]
    overrides: list[str] = []
    requirements_file: str | None = None
    inputs: SavedInputs = Field(alias="footing")
