"""Commands on lists. Those that wait are only asked not to, or for a moment."""

from . import Command


def keys(draw, most=3):
    return [draw.key("l") for _ in range(draw.randint(1, most))]


def side(draw):
    return draw.cased(draw.choice([b"LEFT", b"RIGHT"])) if draw.often(0.98) else draw.text()


def patience(draw):
    return draw.choice([b"0.001", b"0.002", b"1e-3"]) if draw.often(0.95) else draw.choice([b"-1", b"x", b"", b"inf", b"1e300"])


def lpos(draw, key):
    options = []
    for name, low, high in ((b"RANK", -3, 4), (b"COUNT", 0, 4), (b"MAXLEN", 0, 20)):
        if draw.often(0.35):
            # redis-server 7.0 takes -2**63 as a rank; 7.2 refuses it.
            options += [draw.cased(name), draw.integer(low, high).replace(b"-%d" % 2**63, b"-%d" % (2**63 - 1))]
    return Command("LPOS", key, draw.text(), *options, *([draw.text()] if draw.often(0.03) else []))


def many(draw, before, *name):
    """LMPOP and BLMPOP."""
    names = keys(draw)
    count = len(names) if draw.often(0.93) else draw.integer(-1, 5)
    tail = [draw.cased(b"COUNT"), draw.integer(1, 5)] if draw.often(0.5) else []
    return Command(*name, *before, count, *names, side(draw), *tail)


def command(draw):
    key = draw.key("l")
    rows = [
        (6, lambda: Command("LPUSH", key, *draw.texts(5, 10), is_filling=True)),
        (6, lambda: Command("RPUSH", key, *draw.texts(5, 10), is_filling=True)),
        (2, lambda: Command(draw.choice(["LPUSHX", "RPUSHX"]), key, *draw.texts(3, 10))),
        (8, lambda: Command(draw.choice(["LPOP", "RPOP"]), key)),
        (4, lambda: Command(draw.choice(["LPOP", "RPOP"]), key, draw.integer(0, 8))),
        (2, lambda: Command("LLEN", key)),
        (3, lambda: Command("LINDEX", key, draw.integer(-12, 12))),
        (4, lambda: Command("LSET", key, draw.integer(-6, 6), draw.text())),
        (5, lambda: Command("LRANGE", key, draw.integer(-20, 20), draw.integer(-20, 20))),
        (4, lambda: Command("LINSERT", key, draw.cased(draw.choice([b"BEFORE", b"AFTER"])), draw.text(10), draw.text(10))),
        (1, lambda: Command("LINSERT", key, draw.text(), draw.text(), draw.text())),
        (3, lambda: Command("LREM", key, draw.integer(-3, 3), draw.text(10))),
        (1, lambda: Command("LTRIM", key, draw.integer(-60, 5), draw.integer(-5, 300))),
        (5, lambda: lpos(draw, key)),
        (3, lambda: Command("RPOPLPUSH", key, draw.key("l"))),
        (3, lambda: Command("LMOVE", key, draw.key("l"), side(draw), side(draw))),
        (3, lambda: many(draw, [], "LMPOP")),
        (1, lambda: many(draw, [patience(draw)], "BLMPOP")),
        (1, lambda: Command(draw.choice(["BLPOP", "BRPOP"]), *keys(draw), patience(draw))),
        (1, lambda: Command("BRPOPLPUSH", key, draw.key("l"), patience(draw))),
        (1, lambda: Command("BLMOVE", key, draw.key("l"), side(draw), side(draw), patience(draw))),
        (1, lambda: Command(draw.choice(["LPUSH", "LRANGE", "LPOS", "LMPOP", "LPOP", "LMOVE"]), *draw.names(4))),
    ]
    return draw.choices([row[1] for row in rows], [row[0] for row in rows])[0]()
