"""docs/operating/sharing.md works as written, and its limits keep a careless team from harming another."""

import statistics
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import closing

import pytest
import redis
from celery import Celery
from conftest import PATIENT, wait_until
from kombu.exceptions import OperationalError
from manual import Terminal, blocks, follow

PAGE = "docs/operating/sharing.md"
SLOW_SCRIPT = "local n = 0 for i = 1, 3000000 do n = n + i end return 1"
TASKS = """
import sys
from celery import Celery

app = Celery(broker=sys.argv[1], backend=sys.argv[1])


@app.task(name="double")
def double(number):
    return 2 * number


app.worker_main(["--quiet", "worker", "--pool", "solo"])
"""

pytestmark = pytest.mark.usefixtures("redis_cli")


class Teams:
    """The cluster of the page. `billing` is careless, and `mail` runs Celery and a stream worker."""

    def __init__(self, terminal: Terminal) -> None:
        self.terminal = terminal
        self.url = f"redis://mail:mail-password@127.0.0.1:{terminal.base}/2"
        self.celery = Celery(broker=self.url, backend=self.url)
        self.mail = redis.Redis.from_url(self.url, protocol=2, **PATIENT)
        self.admin = redis.Redis("127.0.0.1", terminal.base, **PATIENT)
        self.mail.xgroup_create("letters", "workers", mkstream=True)
        self.admin.execute_command("ACL", "SETUSER", "billing", "+@all", "-@dangerous")

    def billing(self) -> redis.Redis:
        return redis.Redis("127.0.0.1", self.terminal.base, 1, "billing-password", username="billing", **PATIENT)

    def limit(self, flags: str) -> None:
        self.terminal.run(f"rivermark limits set {flags}")

    def latency(self) -> float:
        """Runs jobs of both kinds, and returns the median time of one in the stream."""
        results = [self.celery.send_task("double", [number]) for number in range(5)]
        assert [result.get(timeout=60) for result in results] == [0, 2, 4, 6, 8]
        times = []
        for _ in range(100):
            start = time.monotonic()
            added = self.mail.xadd("letters", {"to": "ann"})
            [[_, [(delivered, _)]]] = self.mail.xreadgroup("workers", "one", {"letters": ">"})
            assert delivered == added and self.mail.xack("letters", "workers", added) == 1
            times.append(time.monotonic() - start)
            time.sleep(0.01)
        return statistics.median(times)

    def check(self, offender: str) -> None:
        """The status names the offender and stays healthy, and the other team is served."""
        deadline = time.monotonic() + 30
        while offender not in (status := self.terminal.attempt("rivermark cluster status")[1]):
            assert time.monotonic() < deadline, status
        wait_until(lambda: self.terminal.attempt("rivermark cluster status")[0] == 0)
        self.latency()


@pytest.fixture(scope="module")
def teams(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Teams]:
    with closing(Terminal(tmp_path_factory.mktemp("sharing"))) as terminal:
        for _, block in blocks(PAGE, "console"):
            follow(terminal, block, {}, ("rivermark usage",))
        teams = Teams(terminal)
        tasks = terminal.directory / "tasks.py"
        tasks.write_text(TASKS)
        with subprocess.Popen([sys.executable, tasks, teams.url]) as worker:
            try:
                yield teams
            finally:
                worker.kill()


@pytest.mark.parametrize("limit", ["memory", "disk"])
def test_a_full_database_stops_only_its_team(teams: Teams, limit: str) -> None:
    teams.limit(f"--db 1 --{limit} 1mb")
    with teams.billing() as billing:
        with pytest.raises(redis.OutOfMemoryError, match=f"Database 1 has reached its {limit} limit"):
            for number in range(300):
                if limit == "memory":
                    billing.set(f"key:{number}", "v" * 10_000)
                else:
                    billing.xadd("orders", {"order": "v" * 10_000})
        teams.check(f"database 1 has reached its {limit} limit")
        for key in billing.scan_iter(count=1000):
            billing.delete(key)
    teams.limit(f"--db 1 --{limit} 0")


def test_celery_drains_its_own_full_database(teams: Teams) -> None:
    """The producer keeps the database at its limit while the worker takes jobs."""
    teams.limit("--db 2 --memory 300kb")
    accepted, refused = [], 0
    while refused < 50:
        try:
            accepted.append(teams.celery.send_task("double", ["x" * 5000]))
        except (redis.OutOfMemoryError, OperationalError):
            refused += 1
    assert accepted and all(len(result.get(timeout=60)) == 10_000 for result in accepted)
    teams.limit("--db 2 --memory 0")


def test_a_user_of_one_database_does_not_see_the_usage_of_others(teams: Teams) -> None:
    teams.admin.execute_command("ACL", "SETUSER", "curious", "on", "nopass", "db=1", "~*", "+@all")
    status, output = teams.terminal.attempt("rivermark usage --user curious")
    assert status != 0 and "billing" not in output


def test_leaked_connections_lock_out_only_their_user(teams: Teams) -> None:
    leaked = []
    with pytest.raises(redis.ResponseError, match="billing has a connections limit of 200"):
        for _ in range(201):
            leaked.append(teams.billing())
            leaked[-1].ping()
    teams.check("user billing has reached its connections limit")
    assert "closed connections: 200" in teams.terminal.run("rivermark clients --for-user billing --close --yes")
    with teams.billing() as billing:
        wait_until(lambda: all(client["user"] != "billing" for client in teams.admin.client_list()))
        assert billing.ping()


def test_subscriptions_end_at_the_limit(teams: Teams) -> None:
    with teams.billing() as billing, billing.pubsub() as subscriber:
        subscriber.subscribe(*(f"billing:{number}" for number in range(1001)))
        with pytest.raises(redis.ResponseError, match="subscriptions limit of 1000"):
            subscriber.get_message(timeout=60)
        teams.check("subscriptions")


def flood(billing: redis.Redis) -> None:
    pipeline = billing.pipeline(transaction=False)
    for _ in range(200):
        pipeline.xadd("orders", {"order": "v" * 1000}, maxlen=1000)
    pipeline.execute()


def slowdown(teams: Teams, limit: str, work: Callable[[redis.Redis], object]) -> float:
    """The other team's latency while `billing` repeats the work, as a multiple of that just before."""
    quiet = teams.latency()
    is_over, rounds, errors = threading.Event(), [], []

    def repeat() -> None:
        with teams.billing() as billing:
            try:
                while not is_over.is_set():
                    rounds.append(work(billing))
            except redis.RedisError as error:
                errors.append(error)

    threads = [threading.Thread(target=repeat) for _ in range(6)]
    for thread in threads:
        thread.start()
    try:
        teams.check(f"user billing has reached its {limit} limit")
        busy = teams.latency()
    finally:
        is_over.set()
        for thread in threads:
            thread.join()
    print(f"{limit}: {busy / quiet:.2f} times the latency of a quiet cluster")
    assert rounds and not errors
    return busy / quiet


@pytest.mark.parametrize(
    ("limit", "work"), [("write-rate", flood), ("script-share", lambda billing: billing.eval(SLOW_SCRIPT, 1, "orders"))]
)
def test_a_busy_user_is_slowed_without_errors(teams: Teams, limit: str, work: Callable[[redis.Redis], object]) -> None:
    # Other programs share the machine, and their load changes. So each try measures the quiet cluster again.
    assert any(slowdown(teams, limit, work) < 3 for _ in range(3))
