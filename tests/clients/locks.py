#!/usr/bin/env python3
"""The lock recipes of client libraries, in an ordered database whose nodes are killed, stopped and cut off: no lock has two owners.

    NODE_PATH=target/clients/npm/node_modules target/clients/venv/bin/python tests/clients/locks.py PBCACHE [--seconds N]

The libraries are redis-py's Lock, redlock, and node-redisson, a port of Redisson's RLock with its scripts. All run at once, each with
locks of its own. Their holders (`python/lock_holders.py`, `node/lock-holders.js`) print a line for each tenure, by the machine's monotonic clock:

    asked ...... granted |======= tenure =======| about to release, or the end of the lease, counted from `asked`

Tenures of one lock must not overlap. An error is no failure, unless it refuses a command; after the faults each library must work again.
A long run has a new ring every five minutes, with and without disks in turn.
With `--options='--ordered_ack leader'` it finds two owners.
"""

import argparse
import asyncio
import collections
import contextlib
import ctypes
import itertools
import os
import random
import re
import secrets
import signal
import sys
import tempfile
import time
from pathlib import Path

HERE = Path(__file__).resolve().parent
HOLDERS = {
    "redis-py": [sys.executable, HERE / "python" / "lock_holders.py"],
    "redlock": ["node", HERE / "node" / "lock-holders.js", "redlock"],
    "node-redisson": ["node", HERE / "node" / "lock-holders.js", "redisson"],
}
NODES = range(3)
ROUND_S = 300
PATIENCE_S = 60
# The delay of each piece from or to a slow node.
SLOW_S = 0.2
# A server's clock counts whole milliseconds and may be slewed. Redlock's own allowance is the same: 1% of the lease, and 2 ms.
LEASE_MS, DRIFT_MS = 3000, 32
REFUSAL = re.compile(r"^ResponseError|^ClusterCrossSlotError|^ReplyError: (ERR|CROSSSLOT)")
PR_SET_PDEATHSIG = 1


async def spawn(words, **streams):
    """The child ends with this process, whatever ends it."""
    prctl = ctypes.CDLL(None).prctl
    return await asyncio.create_subprocess_exec(*map(str, words), preexec_fn=lambda: prctl(PR_SET_PDEATHSIG, signal.SIGKILL), **streams)


async def end(process):
    with contextlib.suppress(ProcessLookupError):
        process.kill()
    await process.wait()


async def becomes(condition):
    deadline = time.monotonic() + PATIENCE_S
    while not await condition():
        if time.monotonic() > deadline:
            return False
        await asyncio.sleep(0.1)
    return True


class Ring:
    """Three nodes that reach each other through proxies. A way that is cut holds its bytes, and nobody is told."""

    node_options = "--memory_size=32 --database=2=ordered"

    def __init__(self, options, folder, has_disks):
        self.options, self.folder, self.has_disks = options, folder, has_disks
        self.ports = [options.port + node for node in NODES]
        self.ways = {way: asyncio.Event() for way in itertools.permutations(NODES, 2)}
        self.nodes, self.proxies, self.connections, self.slow_node = {}, [], set(), None

    def port(self, source, target):
        return self.ports[target] + (0 if source == target else len(NODES) * (1 + source))

    async def open(self):
        (self.folder / "secret").touch(0o600)
        (self.folder / "secret").write_text(secrets.token_hex())
        self.heal()
        for way in self.ways:
            self.proxies.append(await asyncio.start_server(lambda *near, way=way: self.join(*way, *near), "127.0.0.1", self.port(*way)))
        for node in NODES:
            await self.start(node)
        await self.wait_until_whole()

    async def close(self):
        self.heal()
        for proxy in self.proxies:
            proxy.close()
        for process in self.nodes.values():
            await end(process)
        await asyncio.gather(*self.connections)

    async def join(self, source, target, near_reader, near_writer):
        await self.relay((source, target), ("127.0.0.1", self.ports[target]), near_reader, near_writer)

    async def relay(self, way, far, near_reader, near_writer):
        """Passes a connection on to the address `far`. Faults reach it only if it goes one of the `ways`."""

        async def copy(reader, writer, is_open):
            with contextlib.suppress(OSError), contextlib.closing(writer):
                while (piece := await reader.read(1 << 16), is_open and await is_open.wait())[0]:
                    if is_open and self.slow_node in way:
                        await asyncio.sleep(SLOW_S)
                    writer.write(piece)
                    await writer.drain()

        self.connections.add(asyncio.current_task())
        with contextlib.suppress(OSError), contextlib.closing(near_writer):
            far_reader, far_writer = await asyncio.open_connection(*far)
            there, back = self.ways.get(way), self.ways.get(way and way[::-1])
            await asyncio.gather(copy(near_reader, far_writer, there), copy(far_reader, near_writer, back))
        self.connections.remove(asyncio.current_task())

    def heal(self):
        self.slow_node = None
        for way in self.ways.values():
            way.set()

    async def start(self, node):
        fixed = f"--ip=127.0.0.1 --admin_port=0 --cores=1 {self.node_options} {self.options.options}"
        words = [self.options.pbcache, *fixed.split(), f"--port={self.ports[node]}", f"--node_id=n{node}"]
        words += [f"--ringnode=127.0.0.1:{self.port(node, other)}/id=n{other}" for other in NODES]
        words += [f"--cluster_secret_file={self.folder / 'secret'}", *([f"--data_dir={self.folder / str(node)}"] if self.has_disks else [])]
        with (self.folder / "log").open("a") as log:
            self.nodes[node] = await spawn(words, stdout=log, stderr=log)

    def check(self, holds, what):
        if not holds:
            raise SystemExit(f"{(self.folder / 'log').read_text()[-4000:]}\n{what}")

    def check_nodes(self):
        self.check(all(process.returncode is None for process in self.nodes.values()), "a node has ended by itself")

    async def wait_until_whole(self):
        async def is_whole_at(port):
            with contextlib.suppress(OSError, asyncio.IncompleteReadError):
                reader, writer = await asyncio.open_connection("127.0.0.1", port)
                with contextlib.closing(writer):
                    writer.write(b"stats ordered\r\n")
                    return b"groups_settled 64" in await asyncio.wait_for(reader.readuntil(b"END\r\n"), PATIENCE_S)

        async def is_whole():
            self.check_nodes()
            return all(await asyncio.gather(*map(is_whole_at, self.ports)))

        self.check(await becomes(is_whole), "the groups do not settle")

    async def suffer(self, fault, node, seconds):
        """Without disks, only a whole ring may lose a node."""
        self.check_nodes()
        if "kill" in fault and not self.has_disks:
            await self.wait_until_whole()
        if "cut" in fault:
            for way in filter(lambda way: node in way, self.ways):
                self.ways[way].clear()
            await asyncio.sleep(seconds)
        if fault == "slow":
            self.slow_node = node
            await asyncio.sleep(2 * seconds)
        if fault == "rolling restart":
            for victim in NODES:
                await self.wait_until_whole()
                self.nodes[victim].send_signal(signal.SIGTERM)
                await self.nodes[victim].wait()
                await self.start(victim)
        if fault == "stop":
            self.nodes[node].send_signal(signal.SIGSTOP)
            await asyncio.sleep(seconds)
            self.nodes[node].send_signal(signal.SIGCONT)
        if "kill" in fault:
            victims = NODES if fault == "kill all" else [node]
            await asyncio.gather(*(end(self.nodes[victim]) for victim in victims))
            await asyncio.sleep(seconds if fault == "kill" else 0)
            for victim in victims:
                await self.start(victim)
        self.heal()


class Library:
    """What the holders of one library have told."""

    def __init__(self):
        self.tenures = collections.defaultdict(list)
        self.counts, self.errors = collections.Counter(), collections.Counter()
        self.failures = []

    async def listen(self, process):
        async for line in process.stdout:
            word, _, rest = line.decode(errors="replace").rstrip().partition(" ")
            if word == "held":
                name, *times = rest.split()
                since, until, lease_end = map(int, times)
                self.tenures[name].append((since, min(until, lease_end - DRIFT_MS * 1_000_000)))
            elif word == "error":
                self.errors[re.sub(r"[0-9a-f-]{36}|\d+", "N", rest)[:100]] += 1
            elif word not in ("released", "extended"):
                self.failures.append(f"the holders say: {word} {rest}")
            self.counts[word] += 1

    async def releases_again(self):
        async def has_released():
            return self.counts["released"] > before

        before = self.counts["released"]
        if not await becomes(has_released):
            self.failures.append(f"no lock was taken and released in {PATIENCE_S} s without faults")

    def judge(self, begun_ns):
        for name, tenures in self.tenures.items():
            held_until = 0
            for since, until in sorted(tenure for tenure in tenures if tenure[0] < tenure[1]):
                if since < held_until:
                    overlap_ms = (min(until, held_until) - since) / 1e6
                    self.failures.append(f"{name} had two owners at {(since - begun_ns) / 1e9:.3f} s, for {overlap_ms:.1f} ms")
                held_until = max(held_until, until)
        self.tenures.clear()


async def play(options, seed, seconds, libraries):
    """One ring, from its start to its end."""
    choices = random.Random(seed)
    async with contextlib.AsyncExitStack() as stack:
        ring = Ring(options, Path(stack.enter_context(tempfile.TemporaryDirectory())), has_disks=seed % 2 == 0)
        stack.push_async_callback(ring.close)
        await ring.open()
        for name, library in libraries.items():
            holders = await spawn([*HOLDERS[name], LEASE_MS, *ring.ports], stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.STDOUT)
            stack.push_async_callback(asyncio.wait, [asyncio.create_task(library.listen(holders))])
            stack.push_async_callback(end, holders)
        await asyncio.gather(*(library.releases_again() for library in libraries.values()))
        faults = ["kill", "stop", "cut", "cut and kill", *(["kill all"] if ring.has_disks else [])]
        begun_ns, story, deck = time.monotonic_ns(), [], []
        while (at := (time.monotonic_ns() - begun_ns) / 1e9) < seconds:
            deck = deck or choices.sample(faults, len(faults))
            fault, node = deck.pop(), choices.choice(NODES)
            story.append(f"{at:.1f} s {fault} {node}")
            await ring.suffer(fault, node, choices.uniform(1, 2.5))
            await asyncio.sleep(choices.uniform(0.2, 2))
        await asyncio.gather(*(library.releases_again() for library in libraries.values()))
        ring.check_nodes()
    for library in libraries.values():
        library.judge(begun_ns)
    has_failed = any(library.failures for library in libraries.values())
    title = f"# seed {seed}, {'with' if ring.has_disks else 'without'} disks: {len(story)} faults"
    print(title, *(story if has_failed else []), sep="; ", flush=True)
    return not has_failed


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("pbcache")
    parser.add_argument("--seconds", type=int, default=8, help="how long faults go on")
    parser.add_argument("--seed", type=int, default=int(os.environ.get("SIMULATION_FIRST", "0")), help="an even one begins with disks")
    parser.add_argument("--port", type=int, default=24600, help="the first of 12 free ports")
    parser.add_argument("--options", default="", help="more options for the nodes")
    options = parser.parse_args()
    libraries = {name: Library() for name in HOLDERS}
    for seed, done in enumerate(range(0, options.seconds, ROUND_S), options.seed):
        if not asyncio.run(play(options, seed, min(ROUND_S, options.seconds - done), libraries)):
            break
    for name, library in libraries.items():
        library.failures += [f"refused: {error}" for error in library.errors if REFUSAL.search(error)]
        print(f"# {name}: {dict(library.counts)}", *(f"#   {count} x {error}" for error, count in library.errors.most_common()), sep="\n")
    print(f"cases {len(libraries)}")
    for name, library in libraries.items():
        print(f"{'not ok' if library.failures else 'ok'} no lock of {name} has two owners", *library.failures[:20], sep="\n")
    sys.exit(any(library.failures for library in libraries.values()))


if __name__ == "__main__":
    main()
