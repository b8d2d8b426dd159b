"""Workers that the stories pause and kill: worker.py BEHAVIOUR PORT STREAM GROUP. They use only Redis's commands."""

import os
import signal
import sys
import threading
import time

import redis

BEHAVIOUR, PORT, STREAM, GROUP = sys.argv[1:]
HEARTBEAT_SECONDS = 0.3
client = redis.Redis(port=int(PORT), decode_responses=True, socket_timeout=120)


def take() -> str:
    print("ready")
    [(_, [(entry_id, _)])] = client.xreadgroup(GROUP, "first", {STREAM: ">"}, count=1, block=100_000)
    print("started", entry_id)
    return entry_id


def silent() -> None:
    take()
    time.sleep(120)


def beating() -> None:
    entry_id = take()

    def beat() -> None:
        while renewed := client.xclaim(STREAM, GROUP, "first", 0, [entry_id], justid=True):
            print("renewed", *renewed)
            time.sleep(HEARTBEAT_SECONDS)
        print("lost", renewed)

    heartbeat = threading.Thread(target=beat)
    heartbeat.start()
    heartbeat.join()


def fragile() -> None:
    """Finishes its own pending entries, then the new ones, and exits."""
    for position in ("0", ">"):
        while (reply := client.xreadgroup(GROUP, "first", {STREAM: position}, count=1)) and reply[0][1]:
            [(entry_id, job)] = reply[0][1]
            print(job["do"])
            if job["do"] == "poison":
                os.kill(os.getpid(), signal.SIGKILL)
            client.xack(STREAM, GROUP, entry_id)


{"silent": silent, "beating": beating, "fragile": fragile}[BEHAVIOUR]()
