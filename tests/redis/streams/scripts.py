"""Small scripts: commands of other groups within them, values on their way out, and Lua's patterns."""

import importlib

from . import Command, Draw

GROUPS = ("string", "hash", "list", "set", "zset", "keys")
# A script gives the answer of such a command in a form that is compared in the same way.
PLAIN = ("exact", "unordered", "pairs", "fractions", "shape", "near")
# Commands about databases, and those that may wait, which redis-server 7.0 refuses to scripts.
LEFT_OUT = (b"MOVE", b"COPY", b"SWAPDB", b"FLUSH", b"SELECT", b"BL", b"BR", b"BZ")
ITEMS = "a b . %a %d %s %W %% %. [ab] [^a] [%d-] []] [a-c] ( ) () ( ) %1 %b() %f[%w] ^ $ * + - ? * + - ? % [".split()


def quoted(word):
    return "'" + "".join(chr(byte) if chr(byte).isalnum() and byte < 128 else f"\\{byte:03d}" for byte in word) + "'"


def inner(draw, hows):
    while True:
        one = importlib.import_module(f"streams.{draw.choice(GROUPS)}").command(draw)
        if one.how in hows and not one.words[0].upper().startswith(LEFT_OUT) and len(one.words) < 100:
            return one


class Script:
    """Calls whose keys come from KEYS, or are built from ARGV where nobody can foresee them."""

    def __init__(self, draw):
        self.builds_keys, self.keys = draw.often(0.5), []

    def call(self, words, function="pcall"):
        return f"redis.{function}({', '.join(self.word(word) for word in words)})"

    def word(self, word):
        if not Draw.is_key(word):
            return quoted(word)
        self.keys.append(word)
        return f"'' .. ARGV[{len(self.keys)}]" if self.builds_keys else f"KEYS[{len(self.keys)}]"

    def command(self, text, how="exact"):
        return Command("EVAL", text, 0 if self.builds_keys else len(self.keys), *self.keys, how=how)


def one_call(draw):
    script, one = Script(draw), inner(draw, PLAIN)
    return script.command(f"return {script.call(one.words)}", one.how)


def several_calls(draw):
    """A call that fails ends the script, and the writes before it stay."""
    script = Script(draw)
    calls = [script.call(inner(draw, ("exact",)).words, draw.choice(["call", "pcall"])) for _ in range(draw.randint(2, 5))]
    lines = [f"if {draw.choice(['true', 'true', 'all[#all]', 'not all[1]'])} then all[#all + 1] = {call} end" for call in calls]
    return script.command("\n".join(["local all = {}", *lines, "return all"]))


def value(draw, depth=0):
    if depth < 3 and draw.often(0.35):
        return "{" + ", ".join(value(draw, depth + 1) for _ in range(draw.randint(0, 4))) + "}"
    if depth < 3 and draw.often(0.15):
        return draw.choice(["{map = {a = %s}}", "{set = {b = true}, %s}", "{double = 2.5, %s}", "{ok = 'fine', %s}"]) % value(draw, 3)
    numbers = [str(draw.randint(-5, 5)), repr(draw.uniform(-1e6, 1e6)), "2^53", "-2^63", "1e300"]
    others = ["nil", "true", "false", "{err = 'BAD thing'}", "redis.status_reply('A')", "pairs"]
    return draw.choice([*numbers, *others, quoted(draw.text()), quoted(draw.text())])


def conversion(draw):
    return Command("EVAL", f"redis.setresp({draw.randint(2, 3)}) return {value(draw)}", 0)


def pattern(draw):
    text = "".join(draw.choices("aab1 ()%.]", k=draw.randint(0, 10)))
    items = "".join(draw.choices(ITEMS, k=draw.randint(0, 5)))
    call = draw.choice(
        [
            f"s:find(p, {draw.randint(-12, 12)})",
            "s:find(p, 1, true)",
            "s:match(p)",
            f"s:gsub(p, '{draw.choice(['', '<%0>', '%1%1', '%2', '%%'])}', {draw.choice(['nil', 'nil', 0, 2])})",
            "s:gsub(p, {a = 'A', b = false, [1] = 1})",
            "s:gsub(p, function(...) return select('#', ...) .. tostring((...)) end)",
            "(function() local all = {} for a, b in s:gmatch(p) do all[#all + 1] = {a, b} end return all end)()",
        ]
    )
    return Command("EVAL", f"local s, p = ARGV[1], ARGV[2] return {{pcall(function() return {call} end)}}", 0, text, items)


def command(draw: Draw):
    return draw.choice([one_call, one_call, several_calls, conversion, pattern])(draw)
