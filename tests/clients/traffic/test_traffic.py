"""No client fails a call while a majority answers, or a local read while one node does, however many calls keep arriving.

Needs Linux, an idle machine, and `--release`: debug builds would not reach the rates.
"""

from collections import Counter

import pytest
from scenario import DESCRIPTORS, RATES, play

# How often a write with each outcome may have been applied.
APPLIED = {"ok": [1], "unknown": [0, 1], "failed": [0]}
# A local read that waits behind the writes takes several seconds.
LOCAL_READ_SECONDS = 1
# Samples may miss the very moment at which a client has no descriptor left.
SPARE_DESCRIPTORS = 24


@pytest.mark.parametrize("form", RATES)
def test_calls_at_a_fixed_rate_outlast_each_fault(form, tmp_path):
    history = play(form, tmp_path)
    calls, silence, loss = history.calls, history.faults["silent"], history.faults["quorum lost"]
    assert sorted(call.number for call in calls) == list(range(len(calls))), "every call has ended"
    assert sorted(read.number for read in history.local_reads) == list(range(0, len(calls), 10))
    assert max(call.due_at for call in calls) > loss.recovered_at, "the calls have kept coming"

    assert Counter(history.avoidable_errors()).most_common(5) == []
    assert history.slowest_local_read() < LOCAL_READ_SECONDS
    assert 0 < history.most_descriptors <= DESCRIPTORS - SPARE_DESCRIPTORS

    writes = [call for call in calls if call.number % 2]
    assert [it for it in writes if history.counts.get(it.number, 0) not in APPLIED[it.outcome]][:5] == []
    assert history.lock_lost_at > silence.began_at
