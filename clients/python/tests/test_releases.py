"""A folder is read and replaced as one document, and a retry overwrites nobody's release."""

import asyncio
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import count

import bellwether
import pytest
from bellwether import Client, Release, ReleasedKey, Tree
from support import LossyProxy
from testkit import DEADLINE_SECONDS, eventually

PUT = b"PUT /v1/tree/"


def test_a_folder_becomes_the_document_in_one_revision(client):
    for key, value in {"app/db/port": 1, "app/hotfix": None, "app/same": [1], "apple": 1}.items():
        client.put(key, value)
    before = client.put("app/alive", 1, ttl=600)
    document = {"db": {"host": "é", "port": 2}, "none": None, "same": [1]}
    changes = [
        ReleasedKey("app/db/host", "add", None, "é"),
        ReleasedKey("app/db/port", "change", 1, 2),
        ReleasedKey("app/hotfix", "delete", None, None),
        ReleasedKey("app/none", "add", None, None),
    ]

    assert client.apply("app", document, dry_run=True) == Release(before, changes)
    assert client.apply("app", document) == Release(before + 1, changes)
    assert client.apply("app/", document) == Release(before + 1, [])
    assert client.tree("app") == client.tree("app/") == Tree(document, before + 1)
    assert client.get("apple") == client.get("app/alive") == 1


def test_any_name_is_a_folder(client):
    for folder in ("a/b", "..", "a b?c=%2F#d", "é", "a//"):
        client.apply(folder, {"name": folder})
        assert client.get(f"{folder.removesuffix('/')}/name") == folder
        assert client.tree(folder).document == {"name": folder}


def test_raw_stores_plain_text(client):
    assert client.apply("app/", {"a": "text"}, raw=True).changes == [ReleasedKey("app/a", "add", None, b"text")]
    assert client.get_bytes("app/a") == b"text"
    assert client.tree("app/").document == {"a": "text"}


def test_refusals_change_nothing(client):
    read = client.apply("app/", {"a": 1}).revision
    client.put("app/a", 2)
    newest = client.put("app/alive", 1, ttl=600)

    for dry_run in (False, True):
        with pytest.raises(bellwether.ConditionFailedError, match="app/a"):
            client.apply("app/", {"a": 3}, since=read, dry_run=dry_run)
    with pytest.raises(bellwether.ConditionFailedError):
        client.apply("app/", {"a": 3}, since=0)
    for folder, document, why in [
        ("", {"a": 1}, "which folder"),
        (None, {"a": 1}, "which folder"),
        ("/", {"a": 1}, "which folder"),
        ("app/", {"alive": 2}, "has a lease"),
        ("app/", [1], "JSON object"),
        ("app/", dict.fromkeys(map(str, range(10_001)), 1), "Too large"),
    ]:
        with pytest.raises(bellwether.RefusedError, match=why):
            client.apply(folder, document)
    assert client.tree("") == Tree({"app": {"a": 2}}, newest)

    client.apply("", {"b": 1}, since=newest, all=True)
    assert client.list() == {"app/alive": 1, "b": 1}


def test_a_folder_that_is_no_document_is_named_and_repaired(client):
    client.put("app/db", 1)
    client.put("app/db/port", 2)
    with pytest.raises(bellwether.RefusedError, match="app/db/port"):
        client.tree("app/")
    client.apply("app/", {"db": 1})
    assert client.tree("app/").document == {"db": 1}


def test_only_a_stale_tree_needs_no_quorum(cluster, client):
    tree = Tree({"a": 1}, client.apply("app/", {"a": 1}).revision)
    with Client(cluster.endpoints[0], timeout=2) as own:
        eventually(lambda: own.tree("app/", stale=True) == tree)
        for node in ("node-2", "node-3"):
            cluster.cli("node", "kill", node)
        assert own.tree("app/", stale=True) == tree
        eventually(lambda: is_unavailable(lambda: own.tree("app/")))


def is_unavailable(call):
    try:
        call()
    except bellwether.UnavailableError:
        return True
    return False


def test_the_permissions_for_the_folder_are_enough(secured):
    login = {"cacert": secured.env["BELLWETHER_CACERT"], "user": "alice", "password": "rabbit-hole"}
    with Client(secured.endpoints, **login) as client:
        first = client.apply("backup", {"a": 1}).revision
        client.apply("backup", {"a": 2})
        assert client.revert("backup", first) and client.tree("backup").document == {"a": 1}
        assert [version.user for version in client.history("backup/", prefix=True)] == ["alice"] * 3
        with pytest.raises(bellwether.AuthError):
            client.apply("other", {"a": 1})


def test_every_node_serves_them(cluster):
    for number, endpoint in enumerate(cluster.endpoints):
        with Client(endpoint) as client:
            assert client.apply(f"{number}/", {"a": 1}, dry_run=True).changes
            release = client.apply(f"{number}/", {"a": 1})
            assert client.revert(f"{number}/", only=release.revision).revision == release.revision + 1


def test_a_release_whose_response_is_lost_is_applied_once(cluster, client):
    proxy = LossyProxy(cluster.endpoints[0], PUT, losses=2)
    with Client(proxy.endpoint) as own:
        release = own.apply("app/", {"a": 1})
    assert (release.changes, proxy.losses) == ([], 0)
    assert [version.revision for version in client.history("app/a")] == [release.revision]


@pytest.mark.parametrize("since", [None, 1])
def test_a_retry_does_not_overwrite_the_next_release(cluster, client, since):
    proxy = LossyProxy(cluster.endpoints[0], PUT, losses=1, on_loss=lambda: client.apply("app/", {"a": "next"}))
    with (
        Client(proxy.endpoint, timeout=DEADLINE_SECONDS) as own,
        pytest.raises(bellwether.OutcomeUnknownError) as error,
    ):
        own.apply("app/", {"a": "lost"}, since=since)
    assert "The folder has changed" in str(error.value)
    assert [version.value for version in client.history("app/a")] == ["next", "lost"]


def test_without_any_response_a_release_is_unknown_and_a_dry_run_has_failed(cluster, client):
    with Client(LossyProxy(cluster.endpoints[0], PUT, losses=10**6).endpoint, timeout=2) as own:
        with pytest.raises(bellwether.UnavailableError):
            own.apply("app/", {"a": 1}, dry_run=True)
        assert client.get("app/a") is None
        with pytest.raises(bellwether.OutcomeUnknownError):
            own.apply("app/", {"a": 1})
    assert client.get("app/a") == 1


def test_a_release_that_is_overtaken_begins_again_a_few_times(cluster, client):
    others = [1, 2]
    proxy = LossyProxy(cluster.endpoints[0], PUT, losses=0, before=lambda: others and client.put("app/a", others.pop()))
    with Client(proxy.endpoint) as own:
        assert own.apply("app/", {"a": "mine"}).changes == [ReleasedKey("app/a", "change", 1, "mine")]
        others += range(100)
        with pytest.raises(bellwether.RefusedError, match="keeps changing"):
            own.apply("app/", {"a": "never"})
    assert client.get("app/a") == len(others)


def test_asyncio_has_them_too(cluster, client):
    async def main():
        async with bellwether.AsyncClient(proxy.endpoint, timeout=DEADLINE_SECONDS) as own:
            with pytest.raises(bellwether.OutcomeUnknownError):
                await own.apply("app/", {"a": "lost"})
            release = await own.apply("app/", {"a": "last"}, since=(await own.tree("app/")).revision)
            assert (await own.revert("app/", only=release.revision)).reverted == ["app/a"]
            return [version.value for version in await own.history("app/a")]

    proxy = LossyProxy(cluster.endpoints[0], PUT, losses=1, on_loss=lambda: client.put("app/a", "next"))
    assert asyncio.run(main()) == ["next", "last", "next", "lost"]


def release_of(number):
    """5,000 keys. Half of them replace those of the release before, and the others are new."""
    return {f"{index:05}": number for index in range(2500 * number, 2500 * number + 5000)}


def read_until_last(view, releases, is_over):
    """Reads the whole view again and again, and returns the numbers of the releases that it has shown."""
    shown = set()
    for turn in count():
        was_over = is_over.is_set()
        values = dict(view.items()) if turn % 2 else view.snapshot()
        shown.add(releases.index(values))
        keys = view.keys()
        assert any(all(key in keys for key in release) for release in releases)
        assert len(view) == 5000 and len(set(view.values())) == 1
        if was_over:
            return shown


@pytest.mark.parametrize("kind", ["blocking", "asyncio"])
def test_another_thread_never_sees_a_part_of_a_release_in_a_view(cluster, kind, request):
    releases, told, is_over = [release_of(number) for number in range(6)], [], threading.Event()
    # An update of the view takes less than the usual time between two switches of threads.
    request.addfinalizer(partial(sys.setswitchinterval, sys.getswitchinterval()))
    sys.setswitchinterval(1e-4)

    def release_all(view):
        with ThreadPoolExecutor(1) as pool:
            reader = pool.submit(read_until_last, view, releases, is_over)
            try:
                for document in releases[1:]:
                    revision = client.apply("app/", document).revision
                    eventually(lambda document=document: told[-1:] == [document])
                client.revert("app/", only=revision)
                eventually(lambda: told[-1] == releases[-2])
            finally:
                is_over.set()
            assert len(reader.result()) > 1

    def tell(view):
        told.append(view.snapshot())

    async def main():
        async with bellwether.AsyncClient(timeout=DEADLINE_SECONDS) as own:
            await asyncio.to_thread(release_all, await own.view("app/", on_change=tell))

    with Client(timeout=DEADLINE_SECONDS) as client:
        client.apply("app/", releases[0])
        if kind == "asyncio":
            asyncio.run(main())
        else:
            release_all(client.view("app/", on_change=tell))
    assert [releases.index(values) for values in told] == [1, 2, 3, 4, 5, 4]


def test_a_view_that_begins_during_a_release_shows_no_part_of_it(client, monkeypatch):
    client.apply("app/", {"a": 1, "b": 1})

    def release_between_pages(row):
        client.apply("app/", {"a": 2, "b": 2}, since=2)
        return row["key"]

    monkeypatch.setattr("bellwether._keys.PAGE_ROWS", 1)
    monkeypatch.setattr("bellwether._keys.key_of", release_between_pages)
    # The view stays as it was loaded.
    monkeypatch.setattr("bellwether._view.View._apply", lambda *_: None)
    assert client.view("app/") == {"a": 1, "b": 1}
    assert client.get("app/b") == 2
