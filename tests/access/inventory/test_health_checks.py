"""Health checks in the inventory and in plans. No error and no plan shows a secret."""

import json

import pytest

from stressor.access.inventory.loader import open_inventory_without_dns
from stressor.base.errors import ConfigError
from stressor.base.model.hosts import HealthCheck
from tests.load.plan.test_cli import CPU, DISK, INVENTORY, run_plan
from tests.support.inventories import load_inventory

SECRET = "s3cr3t-9f2"
URL = "https://shop.example/healthz"


def write_checks(checks):
    return INVENTORY.replace("  children:", f"    stressor_health_checks: {json.dumps(checks)}\n  children:", 1)


def load_checks(folder, checks):
    (folder / "inventory.yaml").write_text(write_checks(checks))
    return load_inventory(folder / "inventory.yaml").health_checks


def test_entry_is_a_url_or_has_settings(tmp_path):
    settings = {"url": f"{URL}?a=b", "timeout": "500ms", "ca_file": "ca.pem", "token_env": "TOKEN"}
    assert load_checks(tmp_path, {"shop": URL, "billing": settings}) == (
        HealthCheck("shop", URL, 2.0),
        HealthCheck("billing", URL, 0.5, str(tmp_path / "ca.pem"), token_env="TOKEN", query="a=b"),
    )


@pytest.mark.parametrize(
    ("checks", "expected"),
    [
        ([f"{URL}?{SECRET}"], "must be a mapping of names to URLs"),
        ({f"{URL}?{SECRET}": URL}, "entry 1 needs a name"),
        ({f"s{number}": URL for number in range(11)}, "has 11 entries (limit 10)"),
        ({"n1": URL}, "also the name of a host"),
        ({"shop": None}, "`shop`: `url` is empty"),
        ({"shop": 7}, "must be a URL"),
        ({"shop": f"shop.example/?{SECRET}"}, "URL"),
        ({"shop": f"https://me:{SECRET}@shop.example"}, "`token_file` or `token_env`"),
        ({"shop": f"https://shop..example/?{SECRET}"}, "not a valid URL"),
        ({"shop": {"timeout": "1s"}}, "`url` is missing"),
        ({"shop": {"url": URL, "token": SECRET}}, "unknown key `token`"),
        ({"shop": {"url": URL, "timeout": "9s"}}, "between 10ms and 5s"),
        ({"shop": {"url": URL, "token_env": SECRET}}, "not the token"),
        ({"shop": {"url": URL, "token_env": "A", "token_file": "b"}}, "keep one"),
        ({"shop": {"url": "http://shop.example", "token_env": "A"}}, "sent unencrypted"),
        ({"shop": {"url": "http://shop.example", "ca_file": "ca.pem"}}, "needs an https:// URL"),
    ],
)
def test_bad_entry_is_named_with_its_line(tmp_path, checks, expected):
    with pytest.raises(ConfigError) as raised:
        load_checks(tmp_path, checks)
    assert expected in str(raised.value)
    assert "inventory.yaml:6" in str(raised.value)
    assert SECRET not in str(raised.value)


@pytest.mark.slow
@pytest.mark.parametrize("output", ["text", "json"])
def test_plan_lists_the_checks_without_their_query(tmp_path, output):
    saved = tmp_path / "saved.json"
    inventory = write_checks({"shop": f"{URL}?key={SECRET}"})
    code, text = run_plan(tmp_path, CPU, "--out", str(saved), "-o", output, inventory=inventory)
    assert (code, URL in text, "health_check_ok" in text) == (0, True, True), text
    assert SECRET not in text + saved.read_text()


@pytest.mark.slow
def test_i11_health_check_replaces_no_bystander(tmp_path):
    code, text = run_plan(tmp_path, DISK, inventory=write_checks({"shop": URL}))
    assert (code != 0, "bystander" in text) == (True, True), text


def test_bad_entry_does_not_block_an_abort(tmp_path):
    (tmp_path / "inventory.yaml").write_text(write_checks({"shop": {"url": URL, "timeout": "9s"}}))
    assert open_inventory_without_dns(tmp_path / "inventory.yaml", print).hosts
