"""Adds each line of standard input to a stream as a job, exactly once, and prints its entry id."""

import argparse
import sys
import uuid

from connection import connect


def produce(stream: str) -> None:
    client = connect()
    producer = uuid.uuid4().hex
    for number, line in enumerate(sys.stdin):
        # A retry has the same producer and number, so it returns the id of the first attempt and adds nothing.
        entry_id = client.xadd(stream, {"task": line.rstrip("\n")}, idmp=(producer, str(number).encode()))
        print(entry_id, flush=True)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("stream")
    produce(parser.parse_args().stream)
