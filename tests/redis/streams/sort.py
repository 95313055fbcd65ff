"""SORT. Left out is what redis-server leaves to chance: the order of a set, and that of equal texts under BY with ALPHA."""

from . import Command


def element(draw):
    return draw.randint(-3, 900 if draw.is_large else 12) if draw.often(0.995) else draw.choice(["x", "1.5", "", "1e3"])


def options(draw, key):
    by = [["BY", "weight:*"], ["BY", "user:*->age"], ["ALPHA"], [], []] + [["BY", "nosort"]] * (key != "m1")
    words = draw.choice(by) + draw.choice([[], ["ASC"], ["DESC"]])
    if draw.often(0.4):
        words += ["LIMIT", draw.integer(-1, 6), draw.integer(-1, 6)]
    for _ in range(draw.choice([0, 0, 1, 3])):
        words += ["GET", draw.choice(["#", "weight:*", "user:*->age", "user:*->", "user:*", "weight:1"])]
    return words + ["LIMIT"] * draw.often(0.02)


def command(draw):
    key = draw.choice(["l1", "m1", "z1"]) if draw.often(0.95) else draw.choice(["s1", "weight:1"])
    elements = [element(draw) for _ in range(draw.randint(1, 200 if draw.is_large else 3))]
    rows = [
        (2, lambda: Command("RPUSH", "l1", *elements, is_filling=True)),
        (2, lambda: Command("SADD", "m1", *elements, is_filling=True)),
        (2, lambda: Command("ZADD", "z1", *(word for one in elements for word in (draw.randint(0, 9), one)), is_filling=True)),
        (3, lambda: Command("SET", f"weight:{element(draw)}", element(draw))),
        (3, lambda: Command("HSET", f"user:{element(draw)}", "age", element(draw))),
        (10, lambda: Command(draw.choice(["SORT", "SORT_RO"]), key, *options(draw, key))),
        (4, lambda: Command(draw.choice(["SORT"] * 9 + ["SORT_RO"]), key, "STORE", "l2", *options(draw, key))),
        (2, lambda: Command("LRANGE", "l2", 0, -1)),
        (1, lambda: Command("DEL", key)),
    ]
    return draw.choices([row[1] for row in rows], [row[0] for row in rows])[0]()
