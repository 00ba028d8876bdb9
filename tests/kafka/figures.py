"""The lines that benchmarks print: FIGURE name value=... bar=... ok|missed min=... max=... runs=..."""

import statistics
from collections.abc import Sequence


def ratios(ours: Sequence[float], theirs: Sequence[float]) -> list[float]:
    """Divides the values of the same round."""
    return [one / other for one, other in zip(ours, theirs, strict=True)]


def figure(
    name: str, values: Sequence[float], *, at_least: float | None = None, at_most: float | None = None
) -> None:
    """Prints the median of the rounds, and their range."""
    value, verdict = statistics.median(values), "none ok"
    if at_least is not None:
        verdict = f">={at_least} {'ok' if value >= at_least else 'missed'}"
    elif at_most is not None:
        verdict = f"<={at_most} {'ok' if value <= at_most else 'missed'}"
    spread = f"min={min(values):.2f} max={max(values):.2f} runs={len(values)}"
    print(f"FIGURE {name} value={value:.2f} bar={verdict} {spread}", flush=True)
