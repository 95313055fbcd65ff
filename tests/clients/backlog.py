#!/usr/bin/env python3
"""The longest wait of a client of `--use queue`, while a large backlog is filled, compacted, sent to a new disk and drained.

    target/clients/venv/bin/python tests/clients/backlog.py PBCACHE [--megabytes N] [--nodes 1]

Jobs have 1,000 bytes, and lie in one list. One client at each running node sends a command every 5 ms. The nodes get eight times the backlog
as `--memory_size`. The run fails if a command fails, a job is lost or out of order, or a node takes more memory than that.
"""

import argparse
import contextlib
import json
import re
import shutil
import subprocess
import tempfile
import threading
import time
from pathlib import Path

import redis

JOB_BYTES = 1000
BATCH_JOBS = 200


class Ring:
    def __init__(self, options, folder):
        self.options, self.folder, self.processes, self.peaks_mb = options, folder, {}, [0]
        self.memory_mb = 8 * options.megabytes + 256

    def start(self, node):
        port = self.options.port
        words = [self.options.pbcache, *f"--use=queue --ip=127.0.0.1 --admin_port=0 --cores=1 -v --memory_size={self.memory_mb}".split()]
        words += [f"--port={port + node}", f"--data_dir={self.folder / str(node)}", *([f"--join=127.0.0.1:{port}"] if node else [])]
        with (self.folder / "log").open("a") as log:
            self.processes[node] = subprocess.Popen(words, stdout=log, stderr=log)

    def kill(self, node):
        process = self.processes.pop(node)
        self.peaks_mb.append(int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{process.pid}/status").read_text())[1]) >> 10)
        process.kill()
        process.wait()

    def close(self):
        for node in list(self.processes):
            self.kill(node)

    def ask(self, node, *words):
        return subprocess.run([self.options.pbcache, "ring", *words, f"--node=127.0.0.1:{self.options.port + node}"], capture_output=True, check=False)

    def is_settled(self):
        return all(self.ask(node, "wait", "settled", "0").returncode == 0 for node in self.processes)

    def client(self, node):
        return redis.Redis(port=self.options.port + node, host="127.0.0.1", retry=None)

    def term(self):
        """The Raft term of the queue's group, which has the most entries."""
        return max(json.loads(self.ask(0, "ordered", "--json").stdout)["table"], key=lambda group: group["entry"])["term"]


class Queue:
    """Numbered jobs, pushed and popped through the first node."""

    def __init__(self, client):
        self.client, self.pushed, self.popped = client, 0, 0

    def push(self):
        self.client.rpush("jobs", *(b"%0*d" % (JOB_BYTES, number) for number in range(self.pushed, self.pushed + BATCH_JOBS)))
        self.pushed += BATCH_JOBS

    def pop(self):
        jobs = self.client.lpop("jobs", BATCH_JOBS)
        if [int(jobs[0]), int(jobs[-1]), len(jobs)] != [self.popped, self.popped + BATCH_JOBS - 1, BATCH_JOBS]:
            raise SystemExit(f"job {self.popped} is lost")
        self.popped += BATCH_JOBS

    def turn(self):
        self.pop()
        self.push()


@contextlib.contextmanager
def phase(name, ring, nodes):
    """Prints the longest wait of the clients at these nodes."""
    waits, errors, has_ended = [], [], threading.Event()

    def probe(client):
        while not has_ended.wait(0.005):
            start = time.monotonic()
            try:
                client.incr("probe")
            except redis.RedisError as error:
                errors.append(error)
            waits.append(time.monotonic() - start)

    threads, start, term = [threading.Thread(target=probe, args=[ring.client(node)]) for node in nodes], time.monotonic(), ring.term()
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        has_ended.set()
        for thread in threads:
            thread.join()
    waits.sort()
    figures = f"{time.monotonic() - start:.0f} s | {waits[len(waits) * 99 // 100] * 1000:.0f} ms | {waits[-1] * 1000:.0f} ms | {ring.term() - term}"
    print(f"| {name} | {figures} |", flush=True)
    if errors:
        raise SystemExit(f"{len(errors)} commands failed: {errors[0]}")


def play(ring, options):
    nodes, batches_count = range(options.nodes), options.megabytes * 1_000_000 // JOB_BYTES // BATCH_JOBS
    for node in nodes:
        ring.start(node)
    time.sleep(3)
    while not ring.is_settled():
        time.sleep(0.2)
    # Leadership goes to each group's first host in the first seconds.
    time.sleep(8)
    queue = Queue(ring.client(0))
    for _ in range(10):
        queue.client.incr("probe")
    print("| phase | time | 99 % of the waits | longest wait | new terms |\n|---|---|---|---|---|")
    with phase("fill", ring, nodes):
        for _ in range(batches_count):
            queue.push()
    with phase("replace all jobs, with a snapshot", ring, nodes):
        for _ in range(batches_count * 5 // 4):
            queue.turn()
    if options.nodes > 1:
        ring.kill(options.nodes - 1)
        shutil.rmtree(ring.folder / str(options.nodes - 1) / "ordered")
        queue.turn()
        with phase("a node returns without its disk", ring, nodes[:-1]):
            ring.start(options.nodes - 1)
            while not ring.is_settled():
                queue.turn()
    with phase("drain", ring, nodes):
        for _ in range(batches_count):
            queue.pop()


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("pbcache")
    parser.add_argument("--megabytes", type=int, default=1000)
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--port", type=int, default=24640, help="the first of the nodes' ports")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder, contextlib.closing(Ring(options, Path(folder))) as ring:
        try:
            play(ring, options)
        except BaseException:
            print((ring.folder / "log").read_text()[-4000:])
            raise
    print(f"peak resident memory of a node: {max(ring.peaks_mb)} MiB, with --memory_size {ring.memory_mb}")
    raise SystemExit(max(ring.peaks_mb) > ring.memory_mb)


if __name__ == "__main__":
    main()
