"""What the suites of frameworks in Python share: where the server is, and how a case waits.

Applications use the port APP_PORT and workers WORKER_PORT: two nodes of a ring, or the same lone server.
"""

import asyncio
import concurrent.futures
import functools
import os
import time

from cases import case, same

APP_PORT, WORKER_PORT = int(os.environ["APP_PORT"]), int(os.environ["WORKER_PORT"])
APP_URL, WORKER_URL = URLS = [f"redis://127.0.0.1:{port}" for port in (APP_PORT, WORKER_PORT)]
IS_PBCACHE = os.environ["SERVER"] == "pbcache"
PATIENCE_S = 30
HOUR_S = 3600


def becomes(look, wanted):
    deadline = time.monotonic() + PATIENCE_S
    while (found := look()) != wanted and time.monotonic() < deadline:
        time.sleep(0.02)
    same(found, wanted)


def async_case(function):
    @functools.wraps(function)
    def synchronous():
        asyncio.run(asyncio.wait_for(function(), 2 * PATIENCE_S))

    return case(synchronous)


def at_once(function, count):
    """The results of `function(0)` and so on, each from a thread of its own."""
    with concurrent.futures.ThreadPoolExecutor(count) as pool:
        return list(pool.map(function, range(count)))
