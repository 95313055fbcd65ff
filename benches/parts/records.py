#!/usr/bin/env python3
"""Does a small node keep far more records than fit in its memory, and what does a cold one cost?

    benches/parts/records.py PBCACHE [--folder DIR] [--records N]

A record is a hash of three items of 4, 8 and 12 KiB, in a `keep` database with a log. The reads are measured at a tenth of the
records and at all of them. Then the node is killed, and every record is compared. Takes about a minute and 11 GB of disk.
Would change our mind: a lost record, more than one read of the disk for a cold HGET, or a latency that grows with the records.
"""

import argparse
import os
import random
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from statistics import median

ITEM_BYTES = {b"a": 4096, b"b": 8192, b"c": 12288}
NOISE = random.Random(1).randbytes(1 << 20)
BATCH_RECORDS = 32
SAMPLE_RECORDS = 3000


def item(record: int, field: bytes) -> bytes:
    start = (record * 31 + field[0]) % (len(NOISE) // 2)
    return NOISE[start:start + ITEM_BYTES[field]]


def bulk(word: bytes) -> bytes:
    return b"$%d\r\n%s\r\n" % (len(word), word)


def array(*words: bytes) -> bytes:
    return b"*%d\r\n" % len(words) + b"".join(map(bulk, words))


def batches(records: range) -> Iterator[range]:
    return (records[start:start + BATCH_RECORDS] for start in range(0, len(records), BATCH_RECORDS))


class Node:
    def __init__(self, words: list[str], stack: ExitStack) -> None:
        """Returns when it answers."""
        with socket.create_server(("127.0.0.1", 0)) as probe:
            port = probe.getsockname()[1]
        self.process = stack.enter_context(subprocess.Popen([*words, "-l", "127.0.0.1", "-p", str(port)], stdout=subprocess.DEVNULL))
        stack.callback(self.process.kill)
        while self.process.poll() is None:
            try:
                self.client = stack.enter_context(socket.create_connection(("127.0.0.1", port), timeout=60))
            except ConnectionError:
                time.sleep(0.005)
                continue
            self.replies = stack.enter_context(self.client.makefile("rb"))
            self.expect(array(b"PING"), b"+PONG\r\n")
            return
        raise SystemExit(f"did not start: {' '.join(words)}")

    def expect(self, requests: bytes, replies: bytes) -> None:
        self.client.sendall(requests)
        first = self.replies.readline()
        if not replies.startswith(first) or self.replies.read(len(replies) - len(first)) != replies[len(first):]:
            raise SystemExit(f"wrong replies to {requests[:60]!r}: they begin with {first[:200]!r}")

    def reads_count(self) -> int:
        self.client.sendall(array(b"INFO", b"flash"))
        lines = self.replies.read(int(self.replies.readline()[1:]) + 2).splitlines()
        return next(int(line.split(b":")[1]) for line in lines if line.startswith(b"flash_reads:"))

    def peak_mb(self) -> int:
        lines = Path(f"/proc/{self.process.pid}/status").read_text().splitlines()
        return next(int(line.split()[1]) for line in lines if line.startswith("VmHWM")) >> 10

    def fill(self, records: range) -> None:
        for batch in batches(records):
            sets = (array(b"HSET", b"r%d" % n, *(word for field in ITEM_BYTES for word in (field, item(n, field)))) for n in batch)
            self.expect(b"".join(sets), b":3\r\n" * len(batch))

    def compare(self, records: range) -> None:
        for batch in batches(records):
            gets = (array(b"HMGET", b"r%d" % n, *ITEM_BYTES) for n in batch)
            self.expect(b"".join(gets), b"".join(array(*(item(n, field) for field in ITEM_BYTES)) for n in batch))

    def measure(self, count: int) -> None:
        """Reads some of the older half of the records, each once."""
        before, times = self.reads_count(), []
        for record in random.Random(count).sample(range(count // 2), min(SAMPLE_RECORDS, count // 2)):
            request, reply = array(b"HGET", b"r%d" % record, b"b"), bulk(item(record, b"b"))
            begun = time.perf_counter()
            self.expect(request, reply)
            times.append(time.perf_counter() - begun)
        reads = (self.reads_count() - before) / len(times)
        print(f"a cold HGET among {count:,} records: {reads:.2f} reads of the disk, median {median(times) * 1e6:.0f} us", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("pbcache")
    parser.add_argument("--folder", default="/var/tmp", help="a folder on the disk to measure")
    parser.add_argument("--records", type=int, default=300_000)
    parser.add_argument("--memory_mb", type=int, default=128)
    options = parser.parse_args()
    count = options.records
    file_mb = 64 + int(count * sum(ITEM_BYTES.values()) / 0.7) // (1 << 20)
    os.environ.setdefault("RUST_LOG", "error")
    with ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory(dir=options.folder))
        words = [options.pbcache, "--admin_port=0", "--cores=2", f"-m{options.memory_mb}", "--database=0=keep", "--node_id=records",
                 "--durability=everysec", f"--data_dir={folder}", f"--flash={file_mb}m"]
        node = Node(words, stack)
        for records in (range(count // 10), range(count // 10, count)):
            begun = time.monotonic()
            node.fill(records)
            print(f"stored {len(records):,} records in {time.monotonic() - begun:.1f} s", flush=True)
            node.expect(array(b"WAITAOF", b"1", b"0", b"0"), b"*2\r\n:1\r\n:0\r\n")
            node.measure(records.stop)
        peak_mb, begun = node.peak_mb(), time.monotonic()
        node.process.kill()
        node.process.wait()
        node = Node(words, stack)
        print(f"from kill -9 until it answers: {time.monotonic() - begun:.2f} s", flush=True)
        node.compare(range(count))
        print(f"all {count:,} records are whole; most resident memory: {peak_mb} MB before the kill, {node.peak_mb()} MB after it")


if __name__ == "__main__":
    main()
