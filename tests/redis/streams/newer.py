"""The commands and options that Redis 8 has added for strings, bits and sorted sets, alone and between MULTI and EXEC with MOVE and COPY."""

from . import Command, Draw

SINCE = (8, 8)
# Few values, so that conditions hold. The digests are those of "1" and "2".
VALUES = [b"1", b"2", b"1.5", b"", b"x" * 300]
DIGESTS = [b"65cd25028f98f158", b"65CD25028F98F158", b"fb95a7322f5da314", b"z" * 16]


def expiry(draw: Draw) -> list[object]:
    """Never in the past: Redis 8 has other events for that than Redis 7."""
    name, number = draw.choice([("EX", 600), ("PX", 900_000), ("EXAT", 4_000_000_000), ("PXAT", 4_000_000_000_000)])
    return [draw.cased(name), number if draw.often(0.95) else draw.choice([0, -1, "x"])]


def condition(draw: Draw) -> list[object]:
    name = draw.choice(["IFEQ", "IFNE", "IFDEQ", "IFDNE"])
    return [draw.cased(name), draw.choice(DIGESTS if name.startswith("IFD") else VALUES)]


def shuffled(draw: Draw, options: list[tuple[float, list[object]]]) -> list[object]:
    """Each option with its probability, in any order. Now and then one comes twice, or the last word is missing."""
    chosen = [words for part, words in options if draw.often(part)]
    chosen += chosen[:1] if draw.often(0.03) else []
    draw.shuffle(chosen)
    words = [word for option in chosen for word in option]
    return words if draw.often(0.98) else words[:-1]


def increx(draw: Draw, key: bytes) -> Command:
    is_float = draw.often(0.4)

    def number() -> bytes:
        return draw.fraction() if is_float else draw.integer(-9, 30)

    by = (1.0 if is_float else 0.7, [draw.cased("BYFLOAT" if is_float else "BYINT"), number()])
    bounds = [(0.3, ["LBOUND", number()]), (0.4, ["UBOUND", number()]), (0.4, ["SATURATE"])]
    return Command("INCREX", key, *shuffled(draw, [by, *bounds, (0.4, expiry(draw)), (0.1, ["PERSIST"]), (0.15, ["ENX"])]))


def msetex(draw: Draw) -> Command:
    count = draw.randint(1, 4)
    pairs = [word for _ in range(count) for word in (draw.key("s"), draw.choice(VALUES))]
    options = shuffled(draw, [(0.2, ["NX"]), (0.2, ["XX"]), (0.5, expiry(draw)), (0.2, ["KEEPTTL"]), (0.02, ["GET"])])
    return Command("MSETEX", count if draw.often(0.95) else draw.choice([0, -1, 9, "x", 2**31]), *pairs, *options)


def bitop(draw: Draw) -> Command:
    name = draw.choice(["DIFF", "DIFF1", "ANDOR", "ONE", "AND", "OR", "XOR", "NOT"])
    return Command("BITOP", draw.cased(name), *(draw.key("b") for _ in range(draw.randint(2, 5))))


def counted(draw: Draw) -> Command:
    keys = [draw.key(draw.choice("zzm")) for _ in range(draw.randint(1, 3))]
    weights = ["WEIGHTS", *(draw.fraction() for _ in keys)] if draw.often(0.5) else []
    name, words = draw.choice(["ZUNION", "ZINTER"]), [len(keys), *keys, *weights, "AGGREGATE", draw.cased("COUNT")]
    if draw.often(0.3):
        return Command(name + "STORE", draw.key("z"), *words)
    return Command(name, *words, "WITHSCORES", how="fractions")


def single(draw: Draw) -> Command:
    key = draw.key("s")
    others = [(0.3, ["GET"]), (0.3, expiry(draw)), (0.2, ["KEEPTTL"])]
    rows = [
        (3, lambda: Command("SET", key, draw.choice(VALUES) if draw.often(0.8) else draw.integer(), is_filling=True)),
        (5, lambda: Command("SET", key, draw.choice(VALUES), *shuffled(draw, [(1.0, condition(draw)), *others]))),
        (4, lambda: Command("DELEX", key, *shuffled(draw, [(0.8, condition(draw)), (0.03, ["IFDEQ", "short"]), (0.03, ["IF", "1"])]))),
        (1, lambda: Command("DIGEST", key)),
        (2, lambda: Command("PTTL", key, how="near")),
        (8, lambda: increx(draw, key)),
        (4, lambda: msetex(draw)),
        (2, lambda: Command("SET", draw.key("b"), draw.randbytes(draw.randint(0, 70)), is_filling=True)),
        (3, lambda: bitop(draw)),
        (1, lambda: Command("GET", draw.key("b"))),
        (2, lambda: Command("ZADD", draw.key("z"), draw.fraction(), draw.text(8), is_filling=True)),
        (1, lambda: Command("SADD", draw.key("m"), *draw.texts(3, 8), is_filling=True)),
        (2, lambda: counted(draw)),
    ]
    return draw.choices([row[1] for row in rows], [row[0] for row in rows])[0]()


def transaction(draw: Draw) -> Command:
    """Keys go to a second database, are worked on there, and come back."""
    among, databases = [], [draw.database, draw.database + 1]
    for _ in range(draw.randint(1, 8)):
        kind, database = draw.choice("sszm"), draw.choice(databases if draw.often(0.95) else [99, "x"])
        move = Command("MOVE", draw.key(kind), database)
        copy = Command("COPY", draw.key(kind), draw.key(kind), "DB", database, *["REPLACE"][: draw.randint(0, 1)])
        among.append(draw.choice([move, move, copy, Command("SELECT", draw.choice(databases)), single(draw), single(draw)]))
    return Command("MULTI", how="transaction", among=[*among, Command("SELECT", draw.database)])


def command(draw: Draw) -> Command:
    return transaction(draw) if draw.often(0.15) else single(draw)
