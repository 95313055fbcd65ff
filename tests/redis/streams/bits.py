"""Commands on bits."""

from . import Command


def offset(draw):
    if draw.often(0.96):
        return draw.randint(0, 400)
    return draw.choice([2**32, 2**40, -1, b"x", b"", 2**63 - 1, 70_000, b"#1"])


def ends(draw, most):
    """Up to `most` words that name a range."""
    words = [draw.integer(-60, 60), draw.integer(-60, 60), draw.cased(draw.choice([b"BYTE", b"BIT", b"BIT"] if draw.often(0.98) else [b"x"]))]
    return words[: draw.randint(0, most)]


def kind(draw):
    if draw.often(0.97):
        return b"%b%d" % (draw.choice([b"i", b"u"]), draw.choice([1, 2, 4, 5, 8, 13, 16, 31, 32, 33, 62, 63]))
    return draw.choice([b"i64", b"u64", b"i0", b"i65", b"x8", b"u", b"I8", b""])


def number(draw):
    """None near -2**63: redis-server 7.0 saturates them to the greatest number, as its subtraction overflows."""
    return draw.randint(-300, 300) if draw.often(0.7) else draw.choice([b"x", 2**63 - 1, -(2**62), 2**31, -(2**31) - 1, 2**62, 65535])


def steps(draw, only_reads):
    words = []
    for _ in range(draw.randint(0, 4)):
        place = b"#%d" % draw.randint(0, 20) if draw.often(0.3) else offset(draw)
        way = 0 if only_reads and draw.often(0.98) else draw.random()
        if way < 0.3:
            words += [draw.cased(b"GET"), kind(draw), place]
        elif way < 0.8:
            words += [draw.cased(draw.choice([b"SET", b"INCRBY"])), kind(draw), place, number(draw)]
        else:
            words += [draw.cased(b"OVERFLOW"), draw.cased(draw.choice([b"WRAP", b"SAT", b"FAIL"] if draw.often(0.97) else [b"x"]))]
    return words if draw.often(0.98) else words[:-1]


def command(draw):
    key = draw.key("b")
    # How much of a corrupt count is looked at differs: see `counts`.
    key = b"b1" if key.startswith(b"p") else key
    rows = [
        (2, lambda: Command("SET", key, draw.text(), is_filling=True)),
        (2, lambda: Command("SET", key, draw.choice([b"\0", b"\xff"]) * draw.randint(0, 50), "EX", 1000, is_filling=True)),
        (8, lambda: Command("SETBIT", key, offset(draw), draw.choice([0, 1]) if draw.often(0.97) else draw.choice([2, -1, b"x"]))),
        (4, lambda: Command("GETBIT", key, offset(draw))),
        (5, lambda: Command("BITCOUNT", key, *ends(draw, 3))),
        (8, lambda: Command("BITPOS", key, draw.integer(0, 1), *ends(draw, 3))),
        (2, lambda: Command("BITOP", draw.cased(draw.choice([b"AND", b"OR", b"XOR"])), *(draw.key("b") for _ in range(draw.randint(2, 5))))),
        (1, lambda: Command("BITOP", draw.cased(b"NOT"), *(draw.key("b") for _ in range(draw.choice([2, 2, 2, 3]))))),
        (12, lambda: Command("BITFIELD", key, *steps(draw, False))),
        (2, lambda: Command("BITFIELD_RO", key, *steps(draw, True))),
        (1, lambda: Command("PERSIST", key)),
        (1, lambda: Command(draw.choice(["BITCOUNT", "BITPOS", "BITOP", "BITFIELD", "SETBIT"]), *draw.names(6))),
    ]
    command = draw.choices([row[1] for row in rows], [row[0] for row in rows])[0]()
    # Redis 7 ignores wrong options of an absent key; we check them, as Redis 8 does.
    if command.words[0] in (b"BITCOUNT", b"BITPOS") and not draw.is_key(command.words[1]):
        del command.words[3 if command.words[0] == b"BITPOS" else 2 :]
    # Redis 7 refuses a start without an end; we accept it.
    if command.words[0] == b"BITCOUNT" and len(command.words) == 3:
        command.words.append(b"-1")
    return command
