"""The shape of our own scripts: functions that are cases, each told in a line, `ok NAME` or `not ok NAME` and why."""

import traceback

CASES = []


def case(function):
    CASES.append(function)
    return function


def same(got, wanted):
    assert got == wanted, f"{got!r} is not {wanted!r}"


def run():
    print(f"cases {len(CASES)}", flush=True)
    for function in CASES:
        name = function.__name__.replace("_", " ")
        try:
            function()
            print(f"ok {name}", flush=True)
        except Exception:
            print(f"not ok {name}\n{traceback.format_exc()}", flush=True)
