"""Symfony Messenger, as Debian packages it. Its Redis transport keeps delayed messages in a sorted set."""

import re
import subprocess
import time
from pathlib import Path

from conftest import Cluster, program_path, require, wait_until
from example_programs import running
from failovers import killing_each_leader

PROGRAM = Path(__file__).with_name("symfony_program.php")
DELAY_MS = 300


def test_plain_and_delayed_messages_are_handled_once(shared_cluster: Cluster, router: int) -> None:
    php = program_path("php")
    require(Path("/usr/share/php/Symfony/Component/Messenger/Bridge/Redis").exists(), "Symfony Messenger")
    dsn = f"redis://127.0.0.1:{router}/messages/symfony/{{}}?delete_after_ack=true"
    client, sent = shared_cluster.client(), 0
    client.delete("messages", "messages__queue")
    send = [php, PROGRAM, dsn.format("sender"), "send"]
    with (
        running(f"exec {php} {PROGRAM.name} '{dsn.format('one')}' work", PROGRAM.parent) as one,
        running(f"exec {php} {PROGRAM.name} '{dsn.format('two')}' work", PROGRAM.parent) as two,
        subprocess.Popen(send, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as sender,
    ):

        def dispatch(number: int, delay_ms: int) -> None:
            print(number, delay_ms, file=sender.stdin, flush=True)
            assert sender.stdout.readline() == "sent\n"

        def handled() -> list[tuple[int, int]]:
            assert (one.process.poll(), two.process.poll()) == (None, None), "a worker has ended"
            lines = re.findall(r"^handled (\S+) (\S+)\n", one.output() + two.output(), re.MULTILINE)
            return [(int(number), int(late_ms)) for number, late_ms in lines]

        dispatch(-1, 3_600_000)
        with killing_each_leader(shared_cluster, lambda: len(handled())) as killer:
            while not killer.done():
                dispatch(sent, DELAY_MS * (sent % 2))
                sent += 1
                time.sleep(0.02)
        # Workers that race for a due message may take the distant one out of the set for a moment.
        wait_until(lambda: len(handled()) >= sent and client.xlen("messages") == 0)
        wait_until(lambda: client.zcard("messages__queue") == 1)
        assert sorted(number for number, _ in handled()) == list(range(sent))
        assert min(late_ms for _, late_ms in handled()) >= 0, "a message came before its time"
    client.delete("messages", "messages__queue")
