"""No client fails a call while a majority answers, however many calls keep arriving. `run` runs this."""

from collections import Counter

import pytest
from scenario import RATES, play

# How often a write with each outcome may have been applied.
APPLIED = {"ok": [1], "unknown": [0, 1], "failed": [0]}


@pytest.mark.parametrize("form", RATES)
def test_calls_at_a_fixed_rate_outlast_each_fault(form, tmp_path):
    history = play(form, tmp_path)
    calls, silence = history.calls, history.faults["silent"]
    assert sorted(call.number for call in calls) == list(range(len(calls))), "every call has ended"
    assert max(call.due_at for call in calls) > silence.recovered_at, "the calls have kept coming"

    assert Counter(history.avoidable_errors()).most_common(5) == []

    writes = [call for call in calls if call.number % 2]
    assert [it for it in writes if history.counts.get(it.number, 0) not in APPLIED[it.outcome]][:5] == []
    assert history.lock_lost_at > silence.began_at
