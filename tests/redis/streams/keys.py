"""Commands on keys of any type, and on when they end."""

import time

from . import Command


def any_key(draw):
    return draw.choice(draw.KEYS)


def some(draw):
    return [any_key(draw) for _ in range(draw.randint(1, 5))]


def moment(draw, unit_ms, is_absolute):
    """Far from now, or over, or beyond what can be told. Half minutes, which `near` rounds to."""
    if draw.often(0.06):
        return draw.choice([2**63 - 1, -(2**63), 2**63 // 1000, -(2**63) // 1000 - 1, b"x", b"", b"1.5"])
    later = draw.choice([-100, 0, 10**8] + 5 * [30 * draw.randint(4, 2_000)]) * 1_000 // unit_ms
    return later + (int(time.time() * 1_000) // unit_ms if is_absolute else 0)


def expire(draw, key):
    name, unit_ms, is_absolute = draw.choice(
        [("EXPIRE", 1_000, False), ("PEXPIRE", 1, False), ("EXPIREAT", 1_000, True), ("PEXPIREAT", 1, True)]
    )
    options = [draw.cased(draw.choice([b"NX", b"XX", b"GT", b"LT"])) for _ in range(draw.choice([0, 0, 1, 1, 2]))]
    if draw.often(0.02):
        options.append(draw.choice([b"foo", b"", b"X\r\nY"]))
    return Command(name, key, moment(draw, unit_ms, is_absolute), *options)


def restore(draw):
    """Dumps of redis-server 7.0: a number, a compressed text, and one that is not whole."""
    dump = draw.choice(
        [
            b"\x00\xc0\x07\n\x00t\xcdH\xa2\x83\xab\xce\x92",
            b"\x00\xc3\t@d\x01xx\xe0W\x00\x01xx\n\x00]\xb7\xf6c\xbb\x08b_",
            b"\x00\xc3\t@d\x01xx\xe0W\x00\x01xx\n\x00]\xb7\xf6c\xbb\x08b^",
            b"",
        ]
    )
    options = []
    for _ in range(draw.choice([0, 1, 1, 2, 3])):
        options += draw.choice(
            [[b"REPLACE"], [b"REPLACE"], [b"ABSTTL"], [b"IDLETIME", draw.integer(-1, 9)], [b"FREQ", draw.integer(-1, 256)], [b"x"]]
        )
    return Command("RESTORE", draw.key("s"), draw.choice([0, 0, 100_000, 2 * 10**12, -1, b"x"]), dump, *map(draw.cased, options))


def copy(draw):
    options = [draw.cased(b"REPLACE")] if draw.often(0.5) else []
    if draw.often(0.2):
        options += [b"DB", draw.choice([*[draw.database] * 3, -1, 99, b"x"])]
    return Command("COPY", any_key(draw), any_key(draw), *options, *([b"x"] if draw.often(0.03) else []))


def command(draw):
    key = any_key(draw)
    rows = [
        (5, lambda: Command("SET", draw.key("s"), draw.text(), is_filling=True)),
        (2, lambda: Command("DEL", *some(draw))),
        (1, lambda: Command("UNLINK", *some(draw))),
        (2, lambda: Command("EXISTS", *some(draw))),
        (1, lambda: Command("TOUCH", *some(draw))),
        (2, lambda: Command("TYPE", key)),
        (10, lambda: expire(draw, key)),
        (3, lambda: Command("PERSIST", key)),
        (5, lambda: Command(draw.choice(["TTL", "PTTL", "EXPIRETIME", "PEXPIRETIME"]), key, how="near")),
        (3, lambda: Command("RENAME", key, any_key(draw))),
        (3, lambda: Command("RENAMENX", key, any_key(draw))),
        (6, lambda: copy(draw)),
        (3, lambda: Command("DUMP", key, how="exchange")),
        (3, lambda: restore(draw)),
        (2, lambda: Command("OBJECT", draw.cased(b"REFCOUNT"), key, how="shape")),
        (1, lambda: Command("OBJECT", draw.cased(b"IDLETIME"), key, how="shape")),
        (2, lambda: Command("MEMORY", draw.cased(b"USAGE"), key, *draw.choice([[], [b"SAMPLES", 0], [b"samples", -1], [b"x"]]), how="shape")),
        (1, lambda: Command(draw.choice(["COPY", "RENAME", "TTL"]), *draw.names(4), how="shape")),
        (1, lambda: Command(draw.choice(["OBJECT", "MEMORY"]), *draw.choice([[], [b"foo"], [b"Usage"], [b"ENCODING", b"a", b"b"]]))),
    ]
    return draw.choices([row[1] for row in rows], [row[0] for row in rows])[0]()
