"""Commands of all groups between MULTI and EXEC, and those that would wait, which answer at once there."""

import importlib
import re

from . import Command, Draw

GROUPS = ("string", "hash", "list", "set", "zset", "keys", "bits", "counts")
# How the answer of one command can be compared where it stands among others.
PLAIN = ("exact", "unordered", "pairs", "fractions", "shape", "near")


def waiting(draw):
    """Two of the same: what may wait finds something, or nothing."""
    key, target = draw.key("l"), draw.key("l")
    side = draw.choice([b"LEFT", b"RIGHT"])
    return draw.choice(
        [
            Command(draw.choice(["BLPOP", "BRPOP"]), key, target, draw.choice([0, 1, 0.5, b"x", -1])),
            Command("BLMOVE", key, target, side, draw.choice([b"LEFT", b"RIGHT"]), 0),
            Command("BRPOPLPUSH", key, target, 0),
            Command("BLMPOP", 0, 2, key, target, side),
            Command(draw.choice(["BZPOPMIN", "BZPOPMAX"]), draw.key("z"), 0, how="fractions"),
            Command("BZMPOP", 0, 1, draw.key("z"), draw.choice([b"MIN", b"MAX"]), how="fractions"),
        ]
    )


def without_wrong_range(command):
    """Redis 7 ignores a wrong range of an absent key; we check it, as Redis 8 does. Here any key may be absent."""
    start = {b"BITCOUNT": 2, b"BITPOS": 3}.get(command.words[0])
    if start and not re.fullmatch(rb"(?i)((0|-?[1-9]\d{0,17})( |$)){0,2}(byte|bit)?", b" ".join(command.words[start:])):
        del command.words[start:]
    return command


def one(draw):
    while True:
        command = waiting(draw) if draw.often(0.2) else importlib.import_module(f"streams.{draw.choice(GROUPS)}").command(draw)
        if command.how in PLAIN:
            return without_wrong_range(command)


def command(draw: Draw):
    return Command("MULTI", how="transaction", among=[one(draw) for _ in range(draw.randint(1, 8))])
