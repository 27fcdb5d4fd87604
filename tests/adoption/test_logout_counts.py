"""A global logout reports only the sessions that it has ended itself (G3)."""

from itertools import product

import pytest

from tests.adoption.api import login, new_id
from tests.support.protos import DIRECTORY

ERASURES = "sojourn.directory.v1.ErasureService"
ALL = {"consistency": "CONSISTENCY_ALL"}


@pytest.mark.parametrize(("method", "service"), [("EndAllSessions", DIRECTORY), ("ErasePrincipal", ERASURES)])
def test_second_logout_does_not_count_a_session_that_has_no_tombstone_yet(nodes, method, service):
    counts = []
    # Two of the five nodes do not store a session, and leave its tombstone to the others.
    for first, second in product(nodes[:5], repeat=2):
        user = new_id()
        first.call("Create", adoptedSessionId=new_id(), changes=login(user), options=ALL)
        responses = [node.call(method, service, principal=user, options=ALL) for node in (first, second)]
        counts.append(tuple(response.get("sessionsEnded", 0) for response in responses))
    assert (1, 0) in counts
    assert [count for _, count in counts if count] == []
