"""The libraries of scripts: values through cjson, cmsgpack, struct and bit, and damaged bytes into their decoders."""

import json
import struct

from . import Command

# The text of an error without its place, or the results as texts: answers cut fractions off.
SHOWN = """
local function show(value)
  if type(value) == 'number' then return value ~= value and 'nan' or string.format('%%.17g', value) end
  if type(value) ~= 'table' then return type(value) == 'userdata' and 'null' or tostring(value) end
  local parts = {}
  for key, part in pairs(value) do parts[#parts + 1] = show(key) .. '=' .. show(part) end
  table.sort(parts)
  return '{' .. table.concat(parts, ',') .. '}'
end
local results = {pcall(function() return %s end)}
return results[1] and show(results) or (results[2]:gsub('^.-:%%d+: ', ''))
"""


def number(draw):
    small = draw.choice([draw.randint(-200, 70_000), draw.uniform(-5, 5), draw.randint(-8, 8) / 4])
    return draw.choice([small, small, small * 10.0 ** draw.randint(-20, 25), draw.choice(draw.NUMBERS[:-2])])


def value(draw, depth=0):
    way = draw.randint(0, 6 if depth < 3 else 4)
    if way == 5:
        return [value(draw, depth + 1) for _ in range(draw.choice([0, 1, 3, 17]))]
    if way == 6:
        return {draw.choice("abc"): value(draw, depth + 1) for _ in range(draw.randint(0, 3))}
    text = "".join(draw.choices('ab/"\\\n\x01\x7fé€😀', k=draw.choice([0, 1, 4, 40, 300])))
    return [None, draw.often(0.5), number(draw), number(draw), text][way]


def damaged(draw, text, letters):
    text = bytearray(text)
    for _ in range(draw.choice([0, 1, 1, 2])):
        at = draw.randint(0, len(text))
        text[at : at + draw.randint(0, 1)] = bytes(draw.choices(letters, k=draw.randint(0, 1)))
    return bytes(text)


def packed(draw):
    atoms = [b"\x01", b"\xff", b"\xc0", b"\xc3", b"\xa2ab", b"\x92", b"\x81", b"\xdc\0\1", b"\xd9\x01x", b"\xcc\xf0", b"\xd1\xff\x01"]
    atoms += [b"\xcb" + struct.pack(">d", number(draw)), b"\xca" + struct.pack(">f", 1.5), b"\xd3" + draw.randbytes(8)]
    return damaged(draw, b"".join(draw.choices(atoms, k=draw.randint(0, 6))), range(256))


def fields(draw):
    letters = ["b", "B", "h", "H", "l", "L", "T", "i", "I3", "i7", "f", "d", "x", "c2", "Bc0", "s", ">", "<", "!4", "!", " "]
    return "".join(draw.choices(letters, k=draw.randint(0, 5))) + draw.choice([""] * 30 + ["?", "!3", "i33"])


def command(draw):
    text = json.dumps(value(draw), ensure_ascii=draw.often(0.5)).encode()
    words = ", ".join(repr(draw.randint(-(2**33), 2**33) if draw.often(0.5) else draw.randint(-40, 40)) for _ in range(2))
    bit = draw.choice("tobit bnot bswap band bor bxor lshift rshift arshift rol ror tohex".split())
    rows = [
        ("cjson.decode(ARGV[1])", damaged(draw, text, b'{}[],:"\\u0-e. \0')),
        ("cjson.encode(cjson.decode(ARGV[1]))", text),
        (f"cjson.encode({{[{draw.randint(0, 14)}] = 1, [{draw.choice(['1', '2.5', 'true'])}] = {draw.choice(['2', '1/0', 'type'])}}})",),
        ("cmsgpack.pack(cjson.decode(ARGV[1]), 1)", text),
        ("cmsgpack.unpack(cmsgpack.pack(cjson.decode(ARGV[1])))", text),
        ("cmsgpack.unpack(ARGV[1])", packed(draw)),
        (f"cmsgpack.unpack_one(ARGV[1], {draw.randint(-1, 4)})", packed(draw)),
        (f"cmsgpack.unpack_limit(ARGV[1], {draw.randint(0, 3)}, {draw.randint(0, 2)})", packed(draw)),
        (f"struct.pack(ARGV[1], {words}, 3, 1000, -7, '12', {words})", fields(draw)),
        (f"struct.unpack(ARGV[1], ARGV[2], {draw.randint(0, 3)})", fields(draw), bytes(draw.choices([0, 1, 3, 200], k=24))),
        ("struct.size(ARGV[1])", fields(draw).replace("?", "")),
        (f"bit.{bit}({words})",),
    ]
    expression, *arguments = draw.choice(rows)
    return Command("EVAL", SHOWN % expression, 0, *arguments)
