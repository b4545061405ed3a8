"""Locations in the checkout."""

from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
FIXTURE_DIR = ROOT / "tests" / "fixtures"
STAGED_CHAIN = str(ROOT / "tests/fixtures/staged-chain.yaml")
"""A suite with a follow-up run."""
