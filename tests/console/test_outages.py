"""The page while nodes die and move."""

from collections.abc import Callable

from browser import Browser
from clients.conftest import wait_until
from nodes import PASSWORD, Nodes, add_user, fill
from selenium.webdriver.common.keys import Keys


def test_one_node_dies_and_then_another(page: Browser, start: Callable[..., Nodes]) -> None:
    nodes = start(3)
    db = nodes.connect()
    ids = fill(db, "orders", 3, "billing")
    db.xreadgroup("billing", "ann", {"orders": ">"})
    add_user(db, "default")
    for visitor in map(nodes.visitor, range(3)):
        wait_until(lambda visitor=visitor: visitor.ask("v1/streams").status == 401)

    # By keyboard alone. The link survives the login.
    page.open(nodes.url("stream?name=orders", node=1))
    page.tab_to("Password")
    page.leave_by(lambda: page.press(PASSWORD, Keys.ENTER))
    page.sees(ids[0])
    nodes.kill(1)
    page.until(lambda: "Node 2, which serves this page, is not responding" in page.texts("[role=status]")[0])
    page.tab_to(f"Try node 1 at {nodes.nodes[0]['http_address']}")
    page.leave_by(lambda: page.press(Keys.ENTER))
    page.sees(ids[0], "Node 2 is not responding", "Add an entry")
    page.driver.get_log("browser")
    page.tab_to("Cluster")
    page.leave_by(lambda: page.press(Keys.ENTER))
    page.sees("degraded", "Shards 0, 1, 2 and 3 stop at the next failure", "rivermark cluster replace-node 2")
    page.inspect("degraded")

    nodes.kill(2)
    page.until(lambda: "is down: nodes 2 and 3 are not responding" in page.texts("[role=status]")[0])
    page.click("Log out")
    page.sees("Bring back node 3 first")
    assert "orders" not in page.text()
    page.click("Log in")
    page.log_in("", PASSWORD)
    page.inspect("down")
    for link, expected in [("Cluster", "Bring back"), ("orders", ids[2]), ("billing", ids[2])]:
        page.click(link)
        page.sees(expected, "is shown as of")
        assert page.texts(".button, [name=do], [href^=unlock]") == []


def test_no_entry_is_missing_or_shown_twice_when_the_leader_dies(page: Browser, start: Callable[..., Nodes]) -> None:
    nodes = start(3, "--shards", "1")
    leader = nodes.visitor().ask("v1/status").json["shards"][1]["leader"] - 1
    db = nodes.connect(leader - 1)
    ids = fill(db, "orders", 1)
    page.open(nodes.url("stream?name=orders", node=leader - 1))
    for number in range(30):
        ids.append(db.xadd("orders", {"number": number}))
        if number == 15:
            nodes.kill(leader)
        if number % 10 == 9:
            page.sees(ids[-1])
    assert page.texts("[data-label=Id]") == ids[::-1]


def test_a_leader_moves_and_a_node_is_drained(page: Browser, start: Callable[..., Nodes]) -> None:
    nodes = start(4, "--shards", "1")
    fill(nodes.connect(), "orders", 3)

    def shards() -> list[dict]:
        return nodes.visitor().ask("v1/status").json["shards"]

    follower = shards()[1]["replicas"][1]["node"]
    page.open(nodes.url())
    page.click("Move leaders")
    page.click("Allow changes")
    page.leave_by(page.find(f"[href*='shard=1&node={follower}']").click)
    page.sees("behind the leader")
    page.click(f"Let node {follower} lead shard 1")
    page.sees(f"rivermark cluster transfer-leader 1 {follower}")
    wait_until(lambda: shards()[1]["leader"] == follower)

    page.open(nodes.url("change?do=drain&node=3"))
    page.submit("To confirm", "3")
    page.click("Watch the progress")
    page.until(lambda: "Node 3 is drained and holds no replicas" in page.driver.page_source)
    assert all(replica["node"] != 3 for shard in shards() for replica in shard["replicas"])
    page.sees("orders")
    page.click("Drain")
    page.sees("Invalid request")
