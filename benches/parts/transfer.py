#!/usr/bin/env python3
"""How fast do import and export move keys, how far does `--follow` lag, and how long does its switch pause the writers?

    benches/parts/transfer.py PBCACHE REDIS_SERVER [--keys 1000000] [--rate 50000] [--rounds 5] [--cores 1]

The source has strings of 100 bytes, every second one with a deadline. Each round times Redis loading its own file, then an import of that
file and an export, while another client pings the node. The lag is the time from a SET at the source until a GET at the node sees it.
Takes about a minute and 1 GB of memory. Would change our mind: a figure beyond the goal beside it.
"""

import argparse
import os
import random
import signal
import socket
import subprocess
import tempfile
import threading
import time
from contextlib import ExitStack
from pathlib import Path
from statistics import median
from typing import NamedTuple

FILL = """local value = string.rep('x', 100)
for i = 0, ARGV[1] - 1 do
  if i % 2 == 0 then redis.call('set', 'key:' .. i, value, 'ex', 3600) else redis.call('set', 'key:' .. i, value) end
end"""
BATCHES_PER_S = 200
FOLLOW_S = 6
RATE_GOALS = {"import": " (goal: 300,000)"}


def frame(*words: object) -> bytes:
    parts = [str(word).encode() for word in words]
    return b"*%d\r\n" % len(parts) + b"".join(b"$%d\r\n%s\r\n" % (len(part), part) for part in parts)


class Client:
    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=120)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.replies = self.socket.makefile("rb")

    def ask(self, *words: object) -> str:
        self.socket.sendall(frame(*words))
        line = self.replies.readline().decode().strip()
        return self.replies.read(int(line[1:]) + 2)[:-2].decode() if line.startswith("$") and line != "$-1" else line


class Server:
    def __init__(self, stack: ExitStack, words: list[str]) -> None:
        with socket.create_server(("127.0.0.1", 0)) as probe:
            self.port = probe.getsockname()[1]
        self.address, begun = f"127.0.0.1:{self.port}", time.monotonic()
        process = stack.enter_context(subprocess.Popen([*words, "--port", str(self.port)], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))
        stack.callback(process.kill)
        while not self.answers():
            if process.poll() is not None:
                raise SystemExit(f"did not start: {' '.join(words)}")
            time.sleep(0.005)
        self.start_s = time.monotonic() - begun

    def answers(self) -> bool:
        try:
            self.client = Client(self.port)
        except ConnectionError:
            return False
        return self.client.ask("PING") == "+PONG"


class Run(NamedTuple):
    seconds: float
    peak_mb: float
    longest_ping_ms: float


def peak_mb(tool: subprocess.Popen[str]) -> float:
    """The tool's peak so far; 0 once it has ended. The kernel's figure at the exit would include this script's memory before the exec."""
    fields = Path(f"/proc/{tool.pid}/status").read_text().split("VmHWM:")
    return int(fields[1].split()[0]) / 1024 if len(fields) > 1 else 0


def run_tool(words: list[str], node: Server) -> Run:
    begun, peak, longest_s = time.monotonic(), 0.0, 0.0
    with subprocess.Popen(words, stdout=subprocess.DEVNULL, text=True) as tool:
        while tool.poll() is None:
            peak, sent = max(peak, peak_mb(tool)), time.monotonic()
            node.client.ask("PING")
            longest_s = max(longest_s, time.monotonic() - sent)
            time.sleep(0.005)
    if tool.returncode != 0:
        raise SystemExit(f"failed: {' '.join(words)}")
    return Run(time.monotonic() - begun, peak, 1000 * longest_s)


def spread(figures: list[float], form: str) -> str:
    return f"{median(figures):{form}} ({min(figures):{form}} to {max(figures):{form}})"


def measure_files(options: argparse.Namespace, redis: list[str], pbcache: list[str]) -> None:
    loads: list[float] = []
    runs: dict[str, list[Run]] = {"import": [], "export": []}
    for _ in range(options.rounds):
        with ExitStack() as stack:
            loads.append(Server(stack, redis).start_s)
        with ExitStack() as stack:
            node = Server(stack, pbcache)
            runs["import"].append(run_tool([options.pbcache, "import", "dump.rdb", "--node", node.address], node))
            if node.client.ask("DBSIZE") != f":{options.keys}":
                raise SystemExit("the import has lost keys")
            runs["export"].append(run_tool([options.pbcache, "export", "back.rdb", "--replace", "--node", node.address], node))
    print(f"Redis loads its file: {spread([options.keys / seconds for seconds in loads], ',.0f')} keys a second")
    for name, rounds in runs.items():
        print(f"{name}: {spread([options.keys / run.seconds for run in rounds], ',.0f')} keys a second{RATE_GOALS.get(name, '')}")
        print(f"  time over Redis' loading: {spread([run.seconds / load for run, load in zip(rounds, loads)], '.2f')}")
        print(f"  peak memory: {max(run.peak_mb for run in rounds):.0f} MB (goal: 64)")
        print(f"  another client's longest wait: {spread([run.longest_ping_ms for run in rounds], '.1f')} ms (goal: 10)")


class Writer(threading.Thread):
    """Overwrites random keys at a steady rate, until the source is gone."""

    def __init__(self, options: argparse.Namespace, source: Server) -> None:
        super().__init__(daemon=True)
        self.client, self.batch_count, choices = Client(source.port), options.rate // BATCHES_PER_S, random.Random(1)
        numbers = [choices.choices(range(options.keys), k=self.batch_count) for _ in range(1500)]
        self.batches = [b"".join(frame("SET", f"key:{number}", "y" * 100, *["EX", 3600][number % 2 * 2:]) for number in batch) for batch in numbers]
        self.turns, self.answered = 0, time.monotonic()

    def run(self) -> None:
        begun = time.monotonic()
        try:
            while True:
                self.client.socket.sendall(self.batches[self.turns % len(self.batches)])
                if not self.client.replies.read(len(b"+OK\r\n") * self.batch_count):
                    return
                self.turns, self.answered = self.turns + 1, time.monotonic()
                time.sleep(max(0, begun + self.turns / BATCHES_PER_S - time.monotonic()))
        except OSError:
            return


def measure_lags_ms(source: Server, node: Server) -> list[float]:
    end, lags = time.monotonic() + FOLLOW_S, list[float]()
    while time.monotonic() < end:
        source.client.ask("SET", "mark", len(lags))
        written = time.monotonic()
        while node.client.ask("GET", "mark") != str(len(lags)):
            if time.monotonic() > end + 60:
                raise SystemExit("the node has stopped following")
            time.sleep(0.0005)
        lags.append(1000 * (time.monotonic() - written))
        time.sleep(0.01)
    return sorted(lags)


def measure_follow(options: argparse.Namespace, source: Server, node: Server, stack: ExitStack) -> None:
    writer, words = Writer(options, source), [options.pbcache, "import", f"redis://{source.address}", "--node", node.address, "--follow"]
    tool = stack.enter_context(subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True))
    stack.callback(tool.kill)
    assert tool.stdout is not None
    if not any("type `switch`" in line for line in tool.stdout):
        raise SystemExit("the import has ended before it followed")
    writer.start()
    lags = measure_lags_ms(source, node)
    print(f"lag at {writer.turns * writer.batch_count / FOLLOW_S:,.0f} writes a second: median {median(lags):.1f} ms, longest {lags[-1]:.1f} ms (goal: 100)")
    begun, peak = time.monotonic(), 0.0
    tool.send_signal(signal.SIGUSR1)
    while tool.poll() is None:
        peak = max(peak, peak_mb(tool))
        time.sleep(0.01)
    ended, said = time.monotonic(), tool.stdout.read()
    if "Both sides are equal." not in said:
        raise SystemExit(said)
    print(f"switch: {ended - begun:.1f} s, of which the writers waited {ended - writer.answered:.2f} s (goal: 1); peak memory {peak:.0f} MB (goal: 64)")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("pbcache", type=os.path.abspath)
    parser.add_argument("redis", type=os.path.abspath)
    for name, default in {"keys": 1_000_000, "rate": 50_000, "rounds": 5, "cores": 1}.items():
        parser.add_argument(f"--{name}", type=int, default=default)
    options = parser.parse_args()
    redis = [options.redis, "--bind", "127.0.0.1", "--save", "", "--repl-diskless-sync-delay", "0"]
    pbcache = [options.pbcache, "--ip", "127.0.0.1", "--admin_port", "0", "--cores", str(options.cores), "--memory_size", "4096"]
    with ExitStack() as stack:
        os.chdir(stack.enter_context(tempfile.TemporaryDirectory()))
        source = Server(stack, redis)
        source.client.ask("EVAL", FILL, 0, options.keys)
        source.client.ask("SAVE")
        measure_files(options, redis, pbcache)
        measure_follow(options, source, Server(stack, pbcache), stack)


if __name__ == "__main__":
    main()
