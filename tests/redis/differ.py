#!/usr/bin/env python3
"""Sends the same random commands to a server of ours and to redis-server, and compares every answer.

    tests/redis/differ.py --ours 127.0.0.1:6380                      every group, seeds 1 to 20
    tests/redis/differ.py --ours 127.0.0.1:6380 --only hash,list --seed 7 --runs 1 --length 5000 --protocol 3

      stream (seed) --the same words--> ours, redis-server --answers--> compared as the command says --> difference --> shrunk --> printed

A stream that fails is cut down for as long as it still fails, and printed as it can be typed into redis-cli. redis-server (or --program) is
started on a free port of 127.0.0.1, and ended, unless --redis names one that runs; it is flushed in either case, and so is ours.
A group with `SINCE = (8, 8)` needs that version of Redis: against an older one it is left out, unless --only names it.

Lives here: connections, comparison, shrinking. Not here: which commands there are (`streams/`, one file for each group of them).
"""

import argparse
import importlib
import itertools
import pathlib
import random
import socket
import subprocess
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).parent))
from streams import Command, Draw  # noqa: E402

# What ours says otherwise, on purpose: the remedy is an option of ours.
OTHER_WORDS = {"(max_item_size)": "(proto-max-bulk-len)"}
BATCH = 50  # commands on their way at once
SHRINK_S = 60  # how long a failing stream is cut down
EVENTS_S = 0.05  # how long the last events may take
GROUPS = sorted(path.stem for path in (pathlib.Path(__file__).parent / "streams").glob("[a-z]*.py"))


class Fail(str):
    """An error that a server has answered."""


class Server:
    """A connection that speaks RESP."""

    def __init__(self, address, protocol, database=0):
        host, port = address.rsplit(":", 1)
        self.socket = socket.create_connection((host, int(port)), timeout=20)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.input = self.socket.makefile("rb", buffering=1 << 16)
        if protocol == 3:
            self.ask([b"HELLO", b"3"])
        if database:
            self.ask([b"SELECT", b"%d" % database])

    def send(self, commands):
        parts = []
        for words in commands:
            parts.append(b"*%d\r\n" % len(words))
            parts.extend(b"$%d\r\n%b\r\n" % (len(word), word) for word in words)
        self.socket.sendall(b"".join(parts))

    def ask(self, words):
        self.send([words])
        return self.answer()

    def answer(self):
        """Bulk texts are bytes, errors `Fail`, aggregates lists; what RESP3 tells apart is a pair of its mark and that."""
        line = self.input.readline()
        if not line.endswith(b"\r\n"):
            raise ConnectionError("the server has closed the connection")
        mark, rest = line[:1], line[1:-2]
        if mark == b":":
            return int(rest)
        if mark == b"+":
            return ("+", rest)
        if mark == b"-":
            text = rest.decode("latin-1")
            for ours, theirs in OTHER_WORDS.items():
                text = text.replace(ours, theirs)
            return Fail(text)
        if mark in b"$=":
            if rest == b"-1":
                return None
            return self.input.read(int(rest) + 2)[:-2]
        if mark == b"*":
            return ("*-1", None) if rest == b"-1" else [self.answer() for _ in range(int(rest))]
        if mark == b"%":
            return ("%", [self.answer() for _ in range(2 * int(rest))])
        if mark in b"~>":
            return (mark.decode(), [self.answer() for _ in range(int(rest))])
        if mark == b",":
            return (",", float(rest))
        if mark == b"_":
            return None
        if mark == b"#":
            return ("#", rest)
        raise ConnectionError(f"no answer begins like {line!r}")


def fractions(answer):
    """Texts that are numbers as numbers: redis-server 7.0 writes 0.1 as 0.10000000000000001."""
    if isinstance(answer, list):
        return [fractions(part) for part in answer]
    if isinstance(answer, tuple) and isinstance(answer[1], list):
        return (answer[0], fractions(answer[1]))
    if isinstance(answer, bytes) and answer[-1:] and answer[-1:] in b"0123456789fn":
        try:
            number = float(answer)
        except ValueError:
            return answer
        return number if number == number else answer  # a member may be called nan
    return answer


def in_order(answer, width=1):
    """Elements, or pairs of them, in an order of ours."""
    if isinstance(answer, tuple) and isinstance(answer[1], list):
        return (answer[0], in_order(answer[1], width))
    if not isinstance(answer, list):
        return answer
    return sorted((answer[at : at + width] for at in range(0, len(answer), width)), key=repr)


def shape(answer):
    """How many there are, and of what."""
    if isinstance(answer, tuple) and isinstance(answer[1], list):
        return (answer[0], shape(answer[1]))
    if isinstance(answer, list):
        return [shape(part) for part in answer]
    return "text" if isinstance(answer, bytes) else answer if answer is None or isinstance(answer, Fail) else type(answer)


def near(answer):
    """Times that pass while the servers answer: to the half minute."""
    return round(answer / 30_000) if isinstance(answer, int) and answer > 10_000 else answer


def without_idle(answer):
    """The rows of XPENDING without the time since their delivery."""
    return [row[:2] + row[3:] for row in answer] if isinstance(answer, list) else answer


def without_lag(answer):
    """The rows of XINFO GROUPS without their last two figures, which redis-server 7.0 counts wrongly after a trim or a delete."""
    if not isinstance(answer, list):
        return answer
    return [(row[1] if isinstance(row, tuple) else row)[:-4] for row in answer]


# How answers are compared. `pop`, `walk`, `sample`, `exchange` and `transaction` are done by `Pair`.
HOW = {
    "exact": lambda answer: answer,
    "unordered": in_order,
    "pairs": lambda answer: in_order(answer, 2),
    "fractions": fractions,
    "shape": shape,
    "near": near,
    "idle": without_idle,
    "groups": without_lag,
}


def without_end(events):
    """Without `expired` at the end: when a key is found to have ended is a matter of chance, if nobody asks for it."""
    return events[:-1] if events[-1:] == [b"expired"] else events


class Listener:
    """A connection that hears what is told of keys, and of it what was told of each."""

    def __init__(self, address):
        self.server, self.speaker = Server(address, 2), Server(address, 2)
        self.speaker.ask([b"CONFIG", b"SET", b"notify-keyspace-events", b"KEA"])
        self.server.ask([b"PSUBSCRIBE", b"__keyspace@*", b"differ"])
        self.server.answer()

    def take(self):
        """What has happened to each key since this was last asked, in its order."""
        time.sleep(EVENTS_S)
        self.speaker.ask([b"PUBLISH", b"differ", b"end"])
        told = {}
        while True:
            _, _, channel, event = self.server.answer()
            if channel == b"differ":
                return {key: without_end(events) for key, events in told.items()}
            told.setdefault(channel.split(b":", 1)[1], []).append(event)


class Pair:
    """Both servers, and what is done to both."""

    def __init__(self, ours, redis, protocol, listens=False, database=0, flushes=True):
        nodes = ours.split(",")
        self.nodes = itertools.cycle([Server(node, protocol, database) for node in nodes])
        self.redis, self.flushes = Server(redis, protocol, database), flushes
        self.next_node()
        self.listeners = [Listener(address) for address in (nodes[0], redis)] if listens else []

    def next_node(self):
        """Sends the following commands to the next node of ours."""
        self.ours = next(self.nodes)
        self.servers = (self.ours, self.redis)

    def both(self, words):
        for server in self.servers:
            server.send([words])
        return [server.answer() for server in self.servers]

    def run(self, commands):
        """The first difference, as a text with the place of its command; None if there is none."""
        for server in self.servers if self.flushes else [self.redis]:
            server.ask([b"FLUSHALL"])
        for listener in self.listeners:
            listener.take()
        at = 0
        while at < len(commands):
            self.next_node()
            end = at
            while end < len(commands) and commands[end].how in HOW and end < at + BATCH:
                end += 1
            if end == at:
                found = getattr(self, commands[at].how)(commands[at])
                if found:
                    return at, found
                at += 1
                continue
            for server in self.servers:
                server.send([command.words for command in commands[at:end]])
            answers = [[server.answer() for _ in range(at, end)] for server in self.servers]
            for place, ours, redis in zip(range(at, end), *answers):
                found = self.compare(HOW[commands[place].how], ours, redis)
                if found:
                    return place, found
            at = end
        if self.listeners:
            ours, redis = (listener.take() for listener in self.listeners)
            # Ours was given what redis-server has chosen: see `pop`.
            popped = {command.words[1] for command in commands if command.how == "pop"}
            for key in sorted((set(ours) | set(redis)) - popped):
                if ours.get(key, []) != redis.get(key, []):
                    return len(commands) - 1, f"events of {key}\nours:  {ours.get(key)}\nredis: {redis.get(key)}"
        found = self.audit({word for command in commands for one in (command, *command.among) for word in one.words[1:] if Draw.is_key(word)})
        return (len(commands) - 1, found) if found else None

    @staticmethod
    def compare(how, ours, redis):
        if how(ours) == how(redis):
            return None
        are_times = how is near and all(isinstance(answer, int) and answer > 0 for answer in (ours, redis))
        note = "the times differ\n" if are_times else ""
        return f"{note}ours:  {str(ours)[:2000]}\nredis: {str(redis)[:2000]}"

    def sample(self, command):
        """Random members: as many, and of those that there are; `command.whole` asks for these."""
        ours, redis = self.both(command.words)
        if shape(ours) != shape(redis):
            return self.compare(shape, ours, redis)
        whole = flat(self.ours.ask(command.whole)) if command.whole else None
        strange = [part for part in flat(ours) if isinstance(part, bytes) and whole is not None and part not in whole]
        return f"not in the collection: {strange}" if strange else None

    def pop(self, command):
        """Random members that are gone afterwards: ours gets its own back, and loses those that redis-server has chosen."""
        ours, redis = self.both(command.words)
        if shape(ours) != shape(redis):
            return self.compare(shape, ours, redis)
        taken = [[part for part in flat(answer) if isinstance(part, bytes)] for answer in (ours, redis)]
        key = command.words[1]
        left = self.ours.ask([b"SMISMEMBER", key, *taken[0]]) if taken[0] else []
        if any(left):
            return f"still there: {taken[0]} {left}"
        if sorted(taken[0]) != sorted(taken[1]):
            self.ours.ask([b"SADD", key, *taken[0]])
            self.ours.ask([b"SREM", key, *taken[1]])
        return None

    def transaction(self, command):
        """Commands that take effect together: each answer is compared as it would be alone."""
        words = [command.words, *(one.words for one in command.among), [b"EXEC"]]
        for server in self.servers:
            server.send(words)
        answers = [[server.answer() for _ in words] for server in self.servers]
        found = self.compare(HOW["exact"], *(queued[:-1] for queued in answers))
        ours, redis = (queued[-1] for queued in answers)
        if found or not isinstance(ours, list) or not isinstance(redis, list):
            return found or self.compare(HOW["exact"], ours, redis)
        found = [self.compare(HOW[one.how], *pair) for one, *pair in zip(command.among, ours, redis)]
        return next((f"{typed(one.words)}\n{text}" for one, text in zip(command.among, found) if text), None)

    def exchange(self, command):
        """DUMP: what one server has written, the other one restores in the place of its own."""
        ours, redis = self.both(command.words)
        if (ours is None) != (redis is None) or isinstance(ours, Fail):
            return f"ours:  {ours}\nredis: {redis}"
        for server, dump in ((self.redis, ours), (self.ours, redis)):
            answer = dump and server.ask([b"RESTORE", command.words[1], b"0", dump, b"REPLACE"])
            if dump and answer != ("+", b"OK"):
                return f"{'redis' if server is self.redis else 'ours'} does not take {dump}: {answer}"
        return None

    def walk(self, command):
        """A whole iteration with a cursor, which stands where the words have `CURSOR`."""
        found = []
        for server in self.servers:
            cursor, parts = b"0", []
            for _ in range(100_000):
                answer = server.ask([cursor if word == b"CURSOR" else word for word in command.words])
                if not isinstance(answer, list):
                    parts = answer
                    break
                cursor = answer[0]
                name, elements = command.words[0].upper(), answer[1]
                if name == b"ZSCAN":
                    elements[1::2] = fractions(elements[1::2])
                width = 2 if name in (b"HSCAN", b"ZSCAN") else 1
                parts.extend(tuple(elements[at : at + width]) for at in range(0, len(elements), width))
                if int(cursor) >= 1 << 53:
                    return f"a cursor that JavaScript cannot hold: {cursor}"
                if cursor == b"0":
                    break
            else:
                return "an iteration without an end"
            found.append(sorted(set(parts), key=repr) if isinstance(parts, list) else parts)
        return self.compare(HOW["exact"], *found)

    def audit(self, keys):
        """Everything that the keys have."""
        whole = {
            b"string": ([b"GET"], [], "exact"),
            b"hash": ([b"HGETALL"], [], "pairs"),
            b"list": ([b"LRANGE"], [b"0", b"-1"], "exact"),
            b"set": ([b"SMEMBERS"], [], "unordered"),
            b"zset": ([b"ZRANGE"], [b"0", b"-1", b"WITHSCORES"], "fractions"),
            b"stream": ([b"XRANGE"], [b"-", b"+"], "exact"),
        }
        for key in sorted(keys):
            kind = self.redis.ask([b"TYPE", key])[1]
            if kind == b"none":
                lengths = [self.ours.ask([name, key]) for name in (b"HLEN", b"LLEN", b"SCARD", b"ZCARD", b"XLEN")]
                if any(length != 0 and "unknown command" not in str(length) for length in lengths):
                    return f"{key} is there, and not on redis-server"
                continue
            before, after, how = whole[kind]
            found = self.compare(HOW[how], *self.both([*before, key, *after]))
            found = found or self.compare(near, *self.both([b"PTTL", key]))
            if found and "unknown command" not in found:
                return f"{key}, a {kind.decode()}, is not the same at the end\n{found}"
        return None


def flat(answer):
    if isinstance(answer, tuple):
        answer = answer[1]
    if not isinstance(answer, list):
        return [answer]
    return [part for nested in answer for part in flat(nested)]


def shrink(run, commands):
    """A shorter stream that fails as well: pieces are left out, from halves down to single commands."""
    deadline, size = time.monotonic() + SHRINK_S, max(1, len(commands) // 2)
    while time.monotonic() < deadline:
        at, smaller = 0, False
        while at < len(commands) and time.monotonic() < deadline:
            rest = commands[:at] + commands[at + size :]
            found = run(rest) if rest else None
            if found:
                commands, smaller = rest[: found[0] + 1], True
            else:
                at += size
        if size == 1 and not smaller:
            break
        size = max(1, size // 2)
    return commands


def typed(words):
    """A command as redis-cli takes it."""

    def quoted(word):
        if word and all(33 <= byte < 127 and byte not in b"\"'\\" for byte in word):
            return word.decode()
        return '"' + "".join(chr(b) if 32 <= b < 127 and b not in b'"\\' else f"\\x{b:02x}" for b in word) + '"'

    return " ".join(quoted(word) for word in words)


def free_port():
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        return listener.getsockname()[1]


def start_redis(program):
    port = free_port()
    process = subprocess.Popen(
        [program, "--port", str(port), "--bind", "127.0.0.1", "--save", "", "--appendonly", "no"],
        stdout=subprocess.DEVNULL,
    )
    for _ in range(100):
        try:
            socket.create_connection(("127.0.0.1", port), timeout=1).close()
            return process, f"127.0.0.1:{port}"
        except OSError:
            time.sleep(0.05)
    process.terminate()
    sys.exit(f"{program} does not start")


def version_of(address):
    """The `redis_version` of a server, as a tuple of numbers."""
    info = Server(address, 2).ask([b"INFO", b"server"]).decode()
    return tuple(int(part) for part in info.split("redis_version:")[1].split()[0].split("."))


def groups_for(only, address):
    """The groups that --only names, or all whose commands the reference server has."""
    groups = [importlib.import_module(f"streams.{name}") for name in (only.split(",") if only else GROUPS)]
    version = version_of(address)
    return [group for group in groups if only or getattr(group, "SINCE", ()) <= version]


def options():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--ours", required=True, metavar="HOST:PORT", help="the server that is tested, or nodes of a ring with commas between them")
    parser.add_argument("--no-flush", action="store_true", help="ours keeps its other keys; for one run, which is not shrunk")
    parser.add_argument("--redis", metavar="HOST:PORT", help="a redis-server that runs; started if not given")
    parser.add_argument("--program", default="redis-server", help="the redis-server or valkey-server that is started (redis-server)")
    parser.add_argument("--only", metavar="GROUPS", help=f"some of {','.join(GROUPS)}")
    parser.add_argument("--seed", type=int, default=1, help="of the first stream (1)")
    parser.add_argument("--runs", type=int, default=20, help="streams (20)")
    parser.add_argument("--length", type=int, default=2000, help="commands of a stream (2000)")
    parser.add_argument("--large", action="store_true", help="collections of thousands of elements")
    parser.add_argument("--protocol", type=int, default=2, choices=(2, 3), help="RESP2 or RESP3 (2)")
    parser.add_argument("--database", type=int, default=0, help="which one the commands are for (0)")
    parser.add_argument("--events", action="store_true", help="compare what is told of the keys, too")
    parser.add_argument("--commands", default="", metavar="NAMES", help="only these commands, beside those that write")
    wanted = parser.parse_args()
    if wanted.no_flush and wanted.runs != 1:
        parser.error("--no-flush needs --runs 1, because a run leaves its keys")
    return wanted


def main():
    wanted = options()
    process, address = (None, wanted.redis) if wanted.redis else start_redis(wanted.program)
    names = {name.upper().encode() for name in wanted.commands.split(",") if name}
    pair = None

    def run(commands):
        nonlocal pair
        try:
            pair = pair or Pair(wanted.ours, address, wanted.protocol, wanted.events, wanted.database, not wanted.no_flush)
            return pair.run(commands)
        except OSError as error:  # a server that has gone, or is silent
            pair = None
            return len(commands) - 1, f"{type(error).__name__}: {error}"

    try:
        groups = groups_for(wanted.only, address)
        for seed in range(wanted.seed, wanted.seed + wanted.runs):
            draw = Draw(seed)
            draw.is_large, draw.database = wanted.large, wanted.database
            commands = [draw.choice(groups).command(draw) for _ in range(wanted.length)]
            if names:
                commands = [one for one in commands if one.words[0].upper() in names or one.is_filling]
            found = run(commands)
            if found and wanted.no_flush:
                sys.exit(f"seed {seed}: command {found[0]} differs: {typed(commands[found[0]].words)[:500]}\n{found[1]}")
            if found:
                print(f"seed {seed}: command {found[0]} of {len(commands)} differs; shrinking ..", flush=True)
                commands = shrink(run, commands[: found[0] + 1])
                again = run(commands) or found
                shown = [one.words for command in commands for one in (command, *command.among)]
                print("\n".join(typed(words)[:500] for words in shown))
                sys.exit(f"{again[1]}\n(seed {seed}, RESP{wanted.protocol})")
            print(f"seed {seed}: {len(commands)} commands, all answers equal", flush=True)
    finally:
        if process:
            process.terminate()


if __name__ == "__main__":
    main()
