"""Random commands, group by group.

A group is a file with a function `command(draw)` that gives one `Command`. Few keys and few elements, so that commands meet.

Lives here: what the groups have in common. Not here: how answers are compared (`differ.py`).
"""

import random


class Command:
    """Words, and how their answers are compared.

    `how`: exact, unordered (elements in any order), pairs (the same of pairs), fractions (0.1 is 0.10000000000000001), shape (only how many,
    of which type), near (times), idle (rows of XPENDING without their times) · sample (random members: of those that `whole` answers) · pop (the same, gone afterwards) · walk (a whole
    iteration: the cursor is written `CURSOR`) · exchange (a DUMP, which the other server restores) · transaction (`among` stands before EXEC).
    """

    def __init__(self, *words, how="exact", whole=None, is_filling=False, among=()):
        self.words = [encoded(word) for word in words]
        self.how, self.is_filling, self.among = how, is_filling, among
        self.whole = whole and [encoded(word) for word in whole]


def encoded(word):
    return word if isinstance(word, bytes) else str(word).encode()


class Draw(random.Random):
    """Random words. `is_large`: so many elements that collections outgrow their packed forms, here and there. `database`: the one
    that the commands are for."""

    is_large = False
    database = 0
    stream_ms = 0  # of the id that a stream has got last

    # Three keys of each type, which are also met by commands of other types now and then.
    KEYS = [b"%b%d" % (kind, number) for kind in (b"s", b"h", b"l", b"m", b"z", b"b", b"p", b"x") for number in (1, 2, 3)]
    # The longest names that we take, and lengths at which some place of ours writes them otherwise. The empty one is a key as well.
    NAMES_BYTES = [0, 250, 251, 254, 255, 256, 2048, 2056, 20000, 65536]
    # A sorted set whose scores are all the same: of others, ranges of texts mean nothing. No other group writes it.
    EQUALS = b"equals"
    # What is at a border somewhere: of an encoding, a width, a parser.
    NUMBERS = [0, 1, -1, 2, 5, 9, 10, 45, 46, 127, 128, 255, 256, 65535, 65536, -129, 2**31, 2**32, 2**53, 2**63 - 1, -(2**63)]
    # Not "1 ": INCR takes that here, since decr of memcached leaves spaces behind a counter.
    NO_NUMBERS = [b"", b"x", b"+1", b"01", b"-0", b" 1", b"1\t", b"1.0", b"9223372036854775808", b"nan", b"1e5"]

    def often(self, part):
        """True in this part of all cases."""
        return self.random() < part

    def key(self, kind):
        """A key of a group: `s`tring, `h`ash, `l`ist, `m`embers of a set, `z`set, `b`its, `p`robabilistic count, `x` for a stream."""
        if self.often(0.03):
            return kind.encode() * self.choice(self.NAMES_BYTES)
        return self.choice(self.KEYS) if self.often(0.01) else b"%b%d" % (kind.encode(), self.randint(1, 3))

    @classmethod
    def is_key(cls, word):
        """Whether it is one of the names that `key` gives."""
        kinds = {key[:1] for key in cls.KEYS}
        is_long = len(word) in cls.NAMES_BYTES and any(word == kind * len(word) for kind in kinds)
        return is_long or word in cls.KEYS or word == cls.EQUALS

    def text(self, variety=40):
        """An element. Numbers, short texts, and some that are long."""
        variety = max(variety, 1500 * self.is_large)
        way = self.random()
        if way < 0.35:
            return b"%d" % self.randint(0, variety)
        if way < 0.4:
            return b"%d" % self.choice(self.NUMBERS)
        if way < 0.9:
            return b"e%d" % self.randint(0, variety)
        if way < 0.93:
            return self.choice(self.NO_NUMBERS)
        if way < 0.95:
            return bytes(self.choices(range(256), k=self.randint(1, 4)))
        return b"%b%d" % (b"x" * self.choice([10, 62, 63, 64, 126, 127, 128, 300, 1000]), self.randint(0, 3))

    def texts(self, most, variety=40):
        """One or more elements, and seldom very many."""
        count = self.randint(1, most) if self.often(0.7 if self.is_large else 0.98) else self.randint(100, 700)
        return [self.text(variety if count <= most else 2000) for _ in range(count)]

    def names(self, most):
        """Elements in the place of keys."""
        return self.texts(most)

    def integer(self, low=-10, high=10):
        """A number within bounds; sometimes one at a border, or none at all."""
        way = self.random()
        if way < 0.94:
            return b"%d" % (self.randint(low, high) * (self.choice([1, 1, 60]) if self.is_large else 1))
        return b"%d" % self.choice(self.NUMBERS) if way < 0.98 else self.choice(self.NO_NUMBERS)

    def fraction(self):
        """A score or an increment."""
        way = self.random()
        if way < 0.6:
            return b"%d" % self.randint(-5, 20)
        if way < 0.9:
            return b"%g" % (self.randint(-50, 200) / 8)
        if way < 0.97:
            return self.choice([b"inf", b"-inf", b"+inf", b"1e10", b"-0", b"0.1", b"3.14159", b"1e300", b"+5", b".5", b"17179869184"])
        return self.choice([b"nan", b"x", b"", b"1.5x", b" 1"])

    def cased(self, word):
        """An option, in capitals or not."""
        return word if self.often(0.8) else word.lower()
