"""Places. Searches stay away from the poles and below 3,000 km, beyond which redis-server misses members."""

from . import Command

TOWNS = [(13.4, 38.1), (-74.0, 40.7), (179.99, -17.0), (0.0, 0.0), (25.0, 67.0)]


def place(draw):
    if draw.often(0.01):
        return [draw.choice(["181", "x", "0"]), draw.choice(["86", "", "-85.1"])]
    longitude, latitude = draw.choice(TOWNS)
    reach = draw.choice([0.001, 0.1, 3])
    return [(longitude + draw.uniform(-reach, reach) + 180) % 360 - 180, latitude + draw.uniform(-reach, reach)]


def member(draw):
    return draw.choice([b"%d", b"m%d"]) % draw.randint(0, 400 if draw.is_large else 15)


def size(draw):
    return draw.choice([0, 0.3, 5, 50, 400, 1500]) if draw.often(0.98) else draw.choice(["-1", "x"])


def unit(draw):
    return draw.choice(["m", "KM", "km", "mi", "ft"]) if draw.often(0.98) else "yards"


def options(draw, share=0.3):
    details = [word for word in ("WITHDIST", "WITHHASH", "WITHCOORD") if draw.often(share)]
    order = draw.choice([["ASC"], ["DESC"], ["COUNT", draw.randint(0, 5)], ["COUNT", 3, "DESC"], []])
    return details + order + ["ANY"] * (not order and draw.often(0.1))


def area(draw):
    centre = draw.choice([["FROMMEMBER", member(draw)], ["FROMLONLAT", *place(draw)]])
    shape = draw.choice([["BYRADIUS", size(draw), unit(draw)], ["BYBOX", size(draw), size(draw), unit(draw)]])
    return centre + shape if draw.often(0.96) else draw.choice([centre, shape]) * 2


def command(draw):
    key, target = b"z%d" % draw.randint(1, 2), b"z3"
    adding = [word for word in ("NX", "XX", "CH") if draw.often(0.1)]
    places = [word for _ in range(draw.randint(1, 40 if draw.is_large else 3)) for word in (*place(draw), member(draw))]
    around = draw.choice([["GEORADIUS", key, *place(draw)], ["GEORADIUSBYMEMBER", key, member(draw)]]) + [size(draw), unit(draw)]
    rows = [
        (10, lambda: Command("GEOADD", key, *adding, *places, is_filling=True)),
        (3, lambda: Command(draw.choice(["GEOPOS", "GEOHASH"]), key, member(draw), member(draw))),
        (3, lambda: Command("GEODIST", key, member(draw), member(draw), *[unit(draw)] * draw.randint(0, 2))),
        (10, lambda: Command("GEOSEARCH", key, *area(draw), *options(draw), how="unordered")),
        (3, lambda: Command("GEOSEARCH", key, *area(draw), "ASC", "WITHDIST")),
        (3, lambda: Command("GEOSEARCHSTORE", target, key, *area(draw), *options(draw, 0.02), *["STOREDIST"] * draw.randint(0, 1))),
        (5, lambda: Command(around[0] + draw.choice(["", "_RO"]), *around[1:], *options(draw), how="unordered")),
        (3, lambda: Command(*around, *options(draw, 0.02), draw.choice(["STORE", "STOREDIST"]), target)),
        (3, lambda: Command("ZRANGE", target, 0, -1)),
        (1, lambda: Command("ZREM", key, member(draw))),
        (0.1, lambda: Command("DEL", key)),
    ]
    return draw.choices([row[1] for row in rows], [row[0] for row in rows])[0]()
