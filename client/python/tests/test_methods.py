"""Every method of both clients."""

import asyncio
import os
import uuid
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

import pytest
from support import EU, PATIENT, US, eventually

import sojourn
from sojourn import Login, Policy, RawValue


def test_values_keep_their_types(eu, us):
    values = {"text": "é😀\ud83d", "big": 2**70, "none": None, "nested": {"a": [1.5, True, None]}, "bytes": b"\0\xff"}
    created = eu.create({**values, "plain": RawValue("text", "hi")})
    read = us.get(created.id, causal_token=created.causal_token)
    assert read.attributes == {**values, "plain": "hi"}
    assert [read.raw_attributes[name].kind for name in ("text", "bytes", "plain")] == ["json", "data", "text"]
    assert eu.get(created.id, attributes=["big"]).attributes == {"big": 2**70}


def test_update_changes_attributes_counters_and_sets(eu):
    session = eu.create({"a": 1, "b": 2}, counters={"n": 2**60}, sets={"s": ["x", b"y"]})
    changes = {"increment": {"n": -1}, "add_members": {"s": ["z"]}, "remove_members": {"s": ["x"]}}
    updated = eu.update(session.id, {"c": 3}, remove=["a"], **changes)
    assert updated.attributes == {"b": 2, "c": 3}
    assert updated.counters == {"n": 2**60 - 1}
    assert updated.sets == {"s": {b"y", b"z"}}


def test_compare_and_set(eu):
    session = eu.create({"step": 1})
    eu.update(session.id, {"step": 2}, expect={"step": 1}, expect_absent=["done"])
    for condition in ({"expect": {"step": 1}}, {"expect_absent": ["step"]}):
        with pytest.raises(sojourn.NotAsExpectedError):
            eu.update(session.id, {"step": 3}, **condition)
    assert eu.get(session.id).attributes == {"step": 2}


def test_timeouts_and_touch(eu):
    session = eu.create(idle_timeout=60, absolute_timeout=timedelta(days=900), clamp_timeouts=True)
    assert session.idle_timeout == timedelta(minutes=1)
    assert session.absolute_deadline - session.created_at == timedelta(days=90)
    touched = eu.touch(session.id, idle_timeout=3600)
    assert touched.expires_at >= session.created_at + timedelta(hours=1)
    assert eu.get(session.id, touch=True).idle_timeout == timedelta(hours=1)


def test_login_and_rotation(eu):
    first = eu.create(login="ada")
    with pytest.raises(sojourn.LoginNeededError):
        eu.get(first.id, login_level_min=2)
    second = eu.rotate(first.id, login=Login("ada", level=2, methods=["otp"], roles=["admin"], csrf_secret=b"s"))
    login = eu.get(second.id, login_level_min=2, login_age_max=3600).login
    assert (login.principal, login.methods, login.roles, login.csrf_secret) == ("ada", ("otp",), ("admin",), b"s")
    with pytest.raises(sojourn.SessionRotatedError):
        eu.get(first.id)
    eu.rotate(second.id, grace=600)
    assert eu.get(second.id).id_replaced
    with pytest.raises(sojourn.SessionAlreadyRotatedError):
        eu.rotate(second.id)


def test_adopted_id(eu):
    chosen = uuid.uuid4().hex
    assert eu.create(adopted_id=chosen).id == chosen
    with pytest.raises(sojourn.SessionExistsError):
        eu.create(adopted_id=chosen)


def test_revocation_and_receipt(eu, us):
    session = eu.create()
    revocation = eu.revoke(session.id, reason="stolen", wait="all")
    assert revocation.receipt.pending_regions == []
    assert us.receipt(session.id, revocation.receipt.token, wait=["us"]).regions["us"].applied
    with pytest.raises(sojourn.SessionRevokedError) as raised:
        us.get(session.id)
    assert raised.value.metadata["revoke_reason"] == "stolen"


def test_batch_get_has_a_result_per_id(eu):
    live = eu.create({"a": 1})
    found, missing = eu.batch_get([live.id, "A" * 43])
    assert (found.id, found.attributes) == (live.id, {"a": 1})
    assert type(missing) is sojourn.SessionNotFoundError
    assert missing.code == "not_found"


def test_listing_and_ending_a_users_sessions(eu, us):
    laptop, phone, tablet = (eu.create(login="ada", device=name) for name in ("laptop", "phone", "tablet"))
    refs = {summary.device: summary.ref for summary in eu.list_sessions("ada")}
    eu.end_session("ada", refs["phone"], wait="all")
    assert {summary.device for summary in eu.list_sessions("ada")} == {"laptop", "tablet"}
    receipt = eu.end_all_sessions("ada", keep=laptop.id)
    assert eu.logout_receipt(receipt.token, wait="all").pending_regions == []
    results = us.batch_get([laptop.id, phone.id, tablet.id])
    assert list(map(type, results)) == [sojourn.Session, sojourn.SessionRevokedError, sojourn.SessionRevokedError]


def test_a_global_logout_counts_the_ended_sessions(eu):
    kept, *_ = (eu.create(login="ada") for _ in range(3))
    receipts = [eu.end_all_sessions("ada", keep=kept.id) for _ in range(2)]
    assert [receipt.sessions_ended for receipt in receipts] == [2, 0]
    assert eu.logout_receipt(receipts[0].token).sessions_ended is None


def test_erasure_has_a_receipt_in_every_region(eu, us):
    erased, other = (eu.create(login=user, consistency="all") for user in ("ada", "bob"))
    first = eu.erase_principal("ada")
    assert first.sessions_ended == 1
    assert first.erased_at >= erased.created_at
    eventually(lambda: us.erasure_receipt(first.token).stage == "erased")
    regions = us.erasure_receipt(first.token).regions
    assert regions == {name: sojourn.RegionErasure("erased", 1, (f"{name}-1",)) for name in ("eu", "us")}
    revoked, kept = us.batch_get([erased.id, other.id])
    assert revoked.metadata["revoke_reason"] == "erased"
    assert kept.login.principal == "bob"
    with pytest.raises(sojourn.InvalidRequestError):
        eu.erasure_receipt("garbage")


def test_ending_a_namespace(eu):
    session = eu.create()
    eu.end_namespace()
    with pytest.raises(sojourn.SessionRevokedError):
        eu.get(session.id)


def test_policies(eu, namespace):
    wanted = Policy(sessions_max=1, refuse_beyond_sessions_max=True, write_consistency="local_one", token_claims=["a"])
    policy = eu.set_policy(wanted, preset="aal2")
    assert (policy.idle_timeout, policy.write_consistency) == (timedelta(hours=1), "local_one")
    assert policy.token_claims == ("a",)
    assert eu.get_policy() == policy
    pages = [eu.list_policies(page_size=1)]
    while pages[-1].next_page_token:
        pages.append(eu.list_policies(page_size=1, page_token=pages[-1].next_page_token))
    assert [page.policies[namespace] for page in pages if namespace in page.policies] == [policy]
    eu.create(login="ada")
    with pytest.raises(sojourn.TooManySessionsError):
        eu.create(login="ada")


def test_access_tokens(eu):
    eu.set_policy(Policy(token_claims=["plan"]))
    session = eu.create({"plan": {"seats": 3}}, login="ada")
    minted = eu.mint_token(session.id, "api", lifetime=600)
    claims = eu.introspect_token(minted.token)
    keys = eu.get_keys()
    assert (claims["sub"], claims["plan"], claims["iss"]) == ("ada", {"seats": 3}, keys.issuer)
    assert keys.jwks["keys"]
    refreshed = eu.refresh_token(session.id, "api")
    assert refreshed.session_id != session.id
    eu.revoke(refreshed.session_id)
    assert eu.introspect_token(refreshed.token) is None


def test_threads_and_tasks_share_a_client():
    async def increment_concurrently(session_id):
        async with sojourn.AsyncClient(US, **PATIENT) as client:
            await asyncio.gather(*(client.update(session_id, increment={"n": 1}) for _ in range(40)))

    with sojourn.Client(EU, **PATIENT) as client, ThreadPoolExecutor(8) as threads:
        session = client.create()
        list(threads.map(lambda _: client.update(session.id, increment={"n": 1}), range(40)))
        asyncio.run(increment_concurrently(session.id))
        assert client.get(session.id, consistency="all").counters == {"n": 80}


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_forked_child_opens_its_own_connection(proxy):
    with sojourn.Client(proxy.url, **PATIENT) as client:
        session = client.create()
        if (child := os.fork()) == 0:
            try:
                client.get(session.id)
            finally:
                os._exit(0)
        os.waitpid(child, 0)
        client.get(session.id)
    before, in_child, after = (request.client_port for request in proxy.requests)
    assert before == after != in_child
