"""Commands on streams, with ids of their own so that both servers have the same.

Left out is what redis-server 7.0 does otherwise than 7.2: there a read or a claim that finds nothing adds no consumer, XSETID may go below
the greatest deleted id, and XINFO tells no time of activity. Redis 8 bounds ENTRIESREAD, and sends `=` with LIMIT to its replicas, so
both are left out too; tests/support/stories/newer_streams.rs has its commands. Also left out: `~`, whose result is not promised, and names
that are no UTF-8, which our errors quote otherwise.
"""

from . import Command, Draw

GROUPS = [b"g", b"other", b""]
CONSUMERS = [b"ann", b"bob", b""]
LAST = 2**64 - 1
WRONG_IDS = [b"", b"x", b"1-", b"-1", b"1-x", b"1-2-3", b"-", b"(1", b"1-*", b"%d" % (LAST + 1), b"01-02", b"+1", b"0-0"]


def entry_id(draw: Draw) -> bytes:
    """Mostly one of the last ones that were added."""
    if draw.often(0.03):
        return draw.choice(WRONG_IDS)
    ms = max(0, draw.stream_ms - draw.randint(0, 400 if draw.is_large else 20))
    return b"%d" % ms if draw.often(0.5) else b"%d-%d" % (ms, draw.randint(0, 1))


def bound(draw: Draw, end: bytes) -> bytes:
    if draw.often(0.03):
        return draw.choice([b"(%d-%d" % (LAST, LAST), b"(0-0", b"(", b"(+", b"+", b"%d" % LAST])
    return end if draw.often(0.4) else draw.choice([b"", b"", b"("]) + entry_id(draw)


def maybe(draw: Draw, part: float, name: bytes, *words: bytes) -> list[bytes]:
    return [draw.cased(name), *words] if draw.often(part) else []


def trimming(draw: Draw) -> list[bytes]:
    length = draw.integer(500, 3000) if draw.is_large else draw.integer(0, 60)
    name, threshold = (b"MAXLEN", length) if draw.is_large or draw.often(0.6) else (b"MINID", entry_id(draw))
    if draw.often(0.3):
        return [draw.cased(name), b"=", threshold]
    return [draw.cased(name), threshold, *maybe(draw, 0.05, b"LIMIT", draw.integer(0, 3))]


def add(draw: Draw, key: bytes) -> Command:
    draw.stream_ms += draw.randint(0, 1)
    new = draw.choice([b"%d-*", b"%d-*", b"%d", b"%d-1"]) % draw.stream_ms if draw.often(0.95) else entry_id(draw)
    fields = [b"job", draw.text(), b"state", draw.text()] if draw.often(0.8) else draw.texts(6)
    options = [*maybe(draw, 0.05, b"NOMKSTREAM"), *(trimming(draw) if draw.often(0.05) else [])]
    return Command("XADD", key, *options, new, *fields, is_filling=True)


def read(draw: Draw) -> Command:
    keys = [draw.key("x") for _ in range(draw.randint(1, 3))]
    options = [*maybe(draw, 0.6, b"COUNT", draw.integer(0, 8)), *maybe(draw, 0.03, b"BLOCK", draw.choice([b"1", b"-1", b"x"]))]
    ids = [entry_id(draw) if draw.often(0.9) else draw.choice([b"$", b"$", b">"]) for _ in keys]
    return Command("XREAD", *options, draw.cased(b"STREAMS"), *keys, *ids)


def as_consumer(keys: list[bytes], group: bytes, consumer: bytes, command: Command) -> Command:
    """The command behind others that add its consumer, as 7.2 would by itself."""
    creations = [Command("XGROUP", "CREATECONSUMER", key, group, consumer) for key in keys]
    return Command("MULTI", how="transaction", among=[*creations, command])


def read_group(draw: Draw, group: bytes, consumer: bytes) -> Command:
    keys = list(dict.fromkeys(draw.key("x") for _ in range(draw.randint(1, 2))))
    options = [*maybe(draw, 0.8, b"COUNT", draw.integer(0, 8)), *maybe(draw, 0.1, b"NOACK"), *maybe(draw, 0.1, b"BLOCK", b"0")]
    ids = [b">" if draw.often(0.7) else draw.choice([b"0", b"0", b"$", entry_id(draw)]) for _ in keys]
    return as_consumer(keys, group, consumer, Command("XREADGROUP", "GROUP", group, consumer, *options, "STREAMS", *keys, *ids))


def idle(draw: Draw) -> bytes:
    """A time that every entry has been idle for, or none."""
    return draw.choice([b"0", b"0", b"0", b"-1", b"3600000", b"x"])


def claim(draw: Draw, key: bytes, group: bytes, consumer: bytes) -> Command:
    if draw.often(0.5):
        options = [*maybe(draw, 0.7, b"COUNT", b"%d" % draw.randint(0, 6)), *maybe(draw, 0.3, b"JUSTID")]
        command = Command("XAUTOCLAIM", key, group, consumer, idle(draw), bound(draw, b"-"), *options)
    else:
        options = [*maybe(draw, 0.3, b"FORCE"), *maybe(draw, 0.3, b"JUSTID"), *maybe(draw, 0.1, b"LASTID", entry_id(draw))]
        options += [*maybe(draw, 0.2, b"RETRYCOUNT", draw.integer(-1, 5)), *maybe(draw, 0.2, b"TIME", b"5")]
        command = Command("XCLAIM", key, group, consumer, idle(draw), *(entry_id(draw) for _ in range(4)), *options)
    return as_consumer([key], group, consumer, command)


def pending(draw: Draw, key: bytes, group: bytes, consumer: bytes) -> Command:
    words = [*maybe(draw, 0.3, b"IDLE", draw.choice([b"0", b"3600000", b"x"])), bound(draw, b"-"), bound(draw, b"+"), draw.integer(0, 9)]
    return Command("XPENDING", key, group, *words, *([consumer] if draw.often(0.4) else []), how="idle")


def command(draw: Draw) -> Command:
    key, group, consumer = draw.key("x"), draw.choice(GROUPS), draw.choice(CONSUMERS)
    start = entry_id(draw) if draw.often(0.5) else draw.choice([b"$", b"0"])
    count, entries_read = maybe(draw, 0.6, b"COUNT", draw.integer(0, 9)), maybe(draw, 0.2, b"ENTRIESREAD", draw.choice([b"-2", b"-1", b"0", b"x"]))
    added = maybe(draw, 0.5, b"ENTRIESADDED", b"%d" % draw.randint(-1, 900))
    rows = [
        (90 if draw.is_large else 30, lambda: add(draw, key)),
        (1, lambda: Command("XTRIM", key, *trimming(draw))),
        (3, lambda: Command("XDEL", key, *(entry_id(draw) for _ in range(draw.randint(1, 3))))),
        (1, lambda: Command("XSETID", key, b"%d-9" % draw.stream_ms, *added, *maybe(draw, 0.3, b"MAXDELETEDID", entry_id(draw)))),
        (1, lambda: Command("XLEN", key)),
        (4, lambda: Command("XRANGE", key, bound(draw, b"-"), bound(draw, b"+"), *count)),
        (4, lambda: Command("XREVRANGE", key, bound(draw, b"+"), bound(draw, b"-"), *count)),
        (4, lambda: read(draw)),
        (3, lambda: Command("XGROUP", "CREATE", key, group, start, *maybe(draw, 0.3, b"MKSTREAM"), *entries_read)),
        (1, lambda: Command("XGROUP", "SETID", key, group, start, *entries_read)),
        (0.3, lambda: Command("XGROUP", "DESTROY", key, group)),
        (1, lambda: Command("XGROUP", draw.choice(["CREATECONSUMER", "DELCONSUMER"]), key, group, consumer)),
        (10, lambda: read_group(draw, group, consumer)),
        (5, lambda: Command("XACK", key, group, *(entry_id(draw) for _ in range(draw.randint(1, 6))))),
        (5, lambda: claim(draw, key, group, consumer)),
        (2, lambda: Command("XPENDING", key, group)),
        (4, lambda: pending(draw, key, group, consumer)),
        (4, lambda: Command("XINFO", "GROUPS", key, how="groups")),
        (0.1, lambda: Command("DEL", key)),
        (1, lambda: Command(draw.choice(["XRANGE", "XTRIM", "XDEL", "XACK", "XPENDING", "XCLAIM", "XREAD"]), key, *(word for word in draw.names(5) if word.isascii()))),
    ]
    return draw.choices([row[1] for row in rows], [row[0] for row in rows])[0]()
