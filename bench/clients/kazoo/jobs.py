"""Threads of one session that run empty jobs from kazoo's LockingQueue: jobs.py ROW HOST:PORT PATH THREADS.

Prints "ready" when they run, and answers each line of its input with the number of jobs so far."""

import importlib
import os
import sys
import threading


def main() -> None:
    _, server, path, threads = sys.argv[1:]
    # kazoo has no type annotations.
    client = importlib.import_module("kazoo.client").KazooClient(hosts=server)
    client.start()
    counts = [0] * int(threads)

    def work(number: int) -> None:
        queue = client.LockingQueue(path)
        while True:
            if queue.get() is not None:
                counts[number] += 1
                queue.consume()

    for number in range(len(counts)):
        threading.Thread(target=work, args=[number], daemon=True).start()
    print("ready", flush=True)
    for _ in sys.stdin:
        print(sum(counts), flush=True)
    os._exit(0)


if __name__ == "__main__":
    main()
