"""What the facts mean: each phase's result, the answers, the advice and the assessment."""
