#!/usr/bin/env python3
"""Queue libraries at their default URL, on a ring of `--use queue` whose nodes are killed, stopped, cut off, slowed and restarted.

    NODE_PATH=target/clients/npm/node_modules target/clients/venv/bin/python tests/clients/job_faults.py PBCACHE [--jobs N]

The libraries run one after the other, each on a new ring, behind a load balancer. Their programs (`workers/`) print a line for each job:

    queued N      the library has acknowledged it            ran N      a worker has run it
    error TEXT    the library has raised an error            retried N  the same, and the library says that this is its own retry

A job that was queued must run. An error is no failure, unless it refuses a command. With `--valkey`, the same runs on Valkey with Sentinel.
"""

import argparse
import asyncio
import collections
import contextlib
import itertools
import os
import random
import re
import sys
import tempfile
from pathlib import Path

from locks import NODES, Ring, becomes, end, spawn
from sentinel_ring import SentinelRing

WORKERS = Path(__file__).resolve().parent / "workers"
WORKERS_COUNT = 4
LIBRARIES = {
    "BullMQ": {"produce": ["node", WORKERS / "bullmq.js", "produce"], "work": ["node", WORKERS / "bullmq.js", "work"]},
    "Sidekiq": {
        "produce": ["ruby", WORKERS / "sidekiq.rb", "produce"],
        "work": ["sidekiq", "--concurrency", WORKERS_COUNT, "--require", WORKERS / "sidekiq.rb"],
    },
    "Celery": {role: [sys.executable, WORKERS / "python.py", "celery", role] for role in ("produce", "work")},
    "rq": {role: [sys.executable, WORKERS / "python.py", "rq", role] for role in ("produce", "work")},
}
FAULTS = ["kill", "stop", "cut", "slow", "cut and kill", "kill all", "rolling restart"]
REFUSAL = re.compile(r"CROSSSLOT|OOM|NOSCRIPT|EXECABORT|not allowed|unknown command")


class QueueRing(Ring):
    node_options = "--use=queue --memory_size=1g"

    async def serve(self, targets, near_reader, near_writer):
        """The load balancer: a new connection goes to the next node that accepts it."""
        with contextlib.closing(near_writer):
            for node in itertools.islice(targets, len(NODES)):
                with contextlib.suppress(OSError):
                    far_reader, far_writer = await asyncio.open_connection("127.0.0.1", self.ports[node])
                    await asyncio.gather(copy(near_reader, far_writer), copy(far_reader, near_writer))
                    return


async def copy(reader, writer):
    with contextlib.suppress(OSError), contextlib.closing(writer):
        while piece := await reader.read(1 << 16):
            writer.write(piece)
            await writer.drain()


class Tally:
    """The lines of one library."""

    def __init__(self):
        self.jobs = collections.defaultdict(collections.Counter)
        self.errors = collections.Counter()
        self.has_ended = False

    async def listen(self, process):
        async for line in process.stdout:
            word, _, rest = line.decode(errors="replace").rstrip().partition(" ")
            if word in ("queued", "ran", "retried"):
                self.jobs[word][rest] += 1
            elif word == "ended":
                self.has_ended = True
            else:
                self.errors[re.sub(r"\d+", "N", f"{word} {rest}")[:120]] += 1

    def lost(self):
        return self.jobs["queued"].keys() - self.jobs["ran"].keys() - self.jobs["retried"].keys()

    async def drain(self):
        """Waits until all jobs have run, or none has for two minutes: Celery looks for abandoned jobs every 100 s."""

        async def has_moved():
            return len(self.lost()) < before

        while (before := len(self.lost())) and (await becomes(has_moved) or await becomes(has_moved)):
            pass

    def row(self, name, faults_count):
        twice = sum(count > 1 for count in self.jobs["ran"].values())
        return f"| {name} | {faults_count} | {len(self.jobs['queued'])} | {len(self.lost())} | {twice} | {len(self.jobs['retried'])} |"


async def play(options, name):
    choices, tally, faults_count = random.Random(options.seed), Tally(), 0
    async with contextlib.AsyncExitStack() as stack:
        ring = (SentinelRing if options.valkey else QueueRing)(options, Path(stack.enter_context(tempfile.TemporaryDirectory())), has_disks=True)
        stack.push_async_callback(ring.close)
        await ring.open()
        targets = itertools.cycle(NODES)
        balancer = await asyncio.start_server(lambda *near: ring.serve(targets, *near), "127.0.0.1", 0)
        stack.callback(balancer.close)
        settings = {"PORT": balancer.sockets[0].getsockname()[1], "JOBS": options.jobs, "WORKERS": WORKERS_COUNT, "PAUSE_MS": 1, "C_FORCE_ROOT": 1}
        environment = os.environ | {key: str(value) for key, value in settings.items()}
        processes = {}
        for role, words in LIBRARIES[name].items():
            process = processes[role] = await spawn(words, env=environment, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.STDOUT)
            stack.push_async_callback(asyncio.wait, [asyncio.create_task(tally.listen(process))])
            stack.push_async_callback(end, process)
        for fault in itertools.cycle(options.faults.split(",")):
            await asyncio.sleep(choices.uniform(2, 4))
            if processes["produce"].returncode is not None:
                break
            await ring.suffer(fault, choices.choice(NODES), choices.uniform(1, 2.5))
            faults_count += 1
        await tally.drain()
        ring.check_nodes()
    print(tally.row(name, faults_count), *(f"#   {count} x {error}" for error, count in tally.errors.most_common(8)), sep="\n", flush=True)
    return tally.has_ended and tally.jobs["queued"] and not tally.lost() and not any(map(REFUSAL.search, tally.errors))


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("pbcache")
    parser.add_argument("--jobs", type=int, default=20_000)
    parser.add_argument("--only", choices=LIBRARIES, nargs="+", default=list(LIBRARIES))
    parser.add_argument("--faults", default=",".join(FAULTS), help="these, in turn")
    parser.add_argument("--seed", type=int, default=int(os.environ.get("SIMULATION_FIRST", "0")))
    parser.add_argument("--port", type=int, default=24620, help="the first of 12 free ports")
    parser.add_argument("--valkey", help="the path of valkey-server, which then replaces pbcache")
    parser.add_argument("--options", default="", help="more options for the nodes")
    options = parser.parse_args()
    print("| library | faults | jobs queued | lost | run twice | retried by the library |\n|---|---|---|---|---|---|")
    results = [asyncio.run(play(options, name)) for name in options.only]
    sys.exit(not all(results))


if __name__ == "__main__":
    main()
