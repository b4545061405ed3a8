"""The api workload: parameters, request mix and objects."""

import pytest

from stressor.access.kube.job import RUN_LABEL, STEP_LABEL
from stressor.base.model.plans import ParamValue
from stressor.lab.simulation.scenarios import make_step
from stressor.measure.workloads.api import spec as api_spec
from tests.support.param_errors import list_messages

STEP = make_step(3, kind="api")


@pytest.mark.parametrize(
    ("params", "text"),
    [
        ({"requests_per_s": 0}, "`requests_per_s` must be 1 to 100: 0"),
        ({"requests_per_s": 101}, "`requests_per_s` must be 1 to 100: 101"),
        ({"requests_per_s": "20"}, "`requests_per_s` is not a whole number: '20'"),
        ({"clients": 51}, "`clients` must be 1 to 50: 51"),
        ({"lists": 0.5}, "`lists` is not a percentage: 0.5; write it like 40%"),
        ({"watches": "50%"}, "`watches` and `lists` add up to more than 100%"),
        ({"rate": 5}, "unknown parameter `rate`"),
    ],
)
def test_each_error_names_its_parameter(params: dict[str, ParamValue], text: str) -> None:
    (error,) = list_messages(api_spec.validate_params(params))
    assert error.startswith(text)


def test_defaults_are_valid() -> None:
    assert api_spec.validate_params(api_spec.DEFAULTS) == ()
    assert api_spec.validate_params({"lists": "0%", "watches": "0%"}) == ()
    assert api_spec.describe_request_mix({}) == "60% list, 10% watch, 30% create or delete"


def test_config_maps_are_labelled_and_unique_per_client() -> None:
    config_maps = [
        api_spec.build_config_map("r1", "stressor-r1", STEP, node, client)
        for node in ("cp1", "cp2")
        for client in range(3)
    ]
    metas = [config_map["metadata"] for config_map in config_maps]
    assert len({meta["name"] for meta in metas}) == 6  # type: ignore[index]
    for meta in metas:
        assert meta["namespace"] == "stressor-r1"  # type: ignore[index]
        labels = meta["labels"]  # type: ignore[index]
        assert (labels[RUN_LABEL], labels[STEP_LABEL]) == ("r1", "3")
