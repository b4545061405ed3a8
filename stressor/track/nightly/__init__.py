"""`stressor nightly`: runs a suite, evaluates regressions and sends notifications."""
