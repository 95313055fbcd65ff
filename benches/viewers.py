#!/usr/bin/env python3
"""Who looks at a node while something else is measured: pages that are open, and a scraper.

    benches/viewers.py ADMIN_PORT [--pages 8] [--scrapes 1] [--seconds 60]      they look at a node that runs
    benches/viewers.py --measure FOLDER [--rounds 8] [--rate 20000]             a node of its own, with them and without

FOLDER has pbcache and loadgen. The node has one core and the first CPU; the client, an open loop, and those who look have the second: what
looking costs is then what the node's admin thread takes from its core. Rounds of 5 s with and without them take turns, each second pair the
other way round. What would change our mind: a median of the p99 that differs by more than the rounds of one kind do.

Each page is a stream of events, read as it comes; a scrape is one GET of /metrics a second, over a connection of its own. At the end it
prints how many events and scrapes there were, and what the longest scrape took, so that it can be seen that somebody looked.
The question that it serves: does the p99 of data change?
"""

import argparse
import http.client
import json
import os
import pathlib
import socket
import statistics
import subprocess
import tempfile
import threading
import time


def watch(port, end, events):
    """Reads one stream of events until the end."""
    with socket.create_connection(("127.0.0.1", port), timeout=5) as stream:
        stream.sendall(b"GET /api/v1/events HTTP/1.0\r\nHost: localhost\r\n\r\n")
        count = 0
        while time.monotonic() < end:
            piece = stream.recv(65536)
            if not piece:
                break
            count += piece.count(b"event: figures")
        events.append(count)


def scrape(port, end, period, took):
    """Asks for /metrics once a period until the end."""
    due = time.monotonic()
    while due < end:
        time.sleep(max(0.0, due - time.monotonic()))
        started = time.monotonic()
        connection = http.client.HTTPConnection("127.0.0.1", port, timeout=5)
        try:
            connection.request("GET", "/metrics")
            connection.getresponse().read()
        except OSError:
            # The node has ended: what was measured is over.
            return
        finally:
            connection.close()
        took.append(time.monotonic() - started)
        due += period


def look(port, pages, scrapes, seconds):
    """All of them for so long; a sentence about what they saw."""
    end, events, took = time.monotonic() + seconds, [], []
    threads = [threading.Thread(target=watch, args=(port, end, events)) for _ in range(pages)]
    if scrapes > 0:
        threads.append(threading.Thread(target=scrape, args=(port, end, 1 / scrapes, took)))
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    return f"{sum(events)} events to {len(events)} pages, {len(took)} scrapes, the longest {max(took, default=0) * 1e3:.1f} ms"


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as server:
        return server.getsockname()[1]


def measure(options):
    """Rounds with and without those who look, at one node; prints every round and the medians."""
    os.sched_setaffinity(0, {1})
    port, admin, seconds = free_port(), free_port(), 5
    words = f"--cores 1 --ip 127.0.0.1 --port {port} --admin_port {admin} --disable_tuning_hint".split()
    node = subprocess.Popen(["taskset", "--cpu-list", "0", options.measure / "pbcache", *words], stdout=subprocess.PIPE)
    node.stdout.readline()
    client = [options.measure / "loadgen", "run", "--target", f"127.0.0.1:{port}", "--client_cpus", "1", "--keys", "20000"]
    client += ["--rate", str(options.rate), "--duration", str(seconds), "--warm_up", "0.5", "--spin"]
    found = {True: [], False: []}
    try:
        for number in range(options.rounds):
            for looked_at in (True, False) if number % 2 else (False, True):
                with tempfile.NamedTemporaryFile() as report:
                    running = subprocess.Popen([*client, "--json", report.name], stdout=subprocess.DEVNULL)
                    seen = look(admin, options.pages, options.scrapes, seconds + 0.5) if looked_at else "nobody looks"
                    running.wait()
                    quantiles = json.load(open(report.name))["all"]["quantiles"]
                found[looked_at].append(quantiles)
                print(" ".join(f"{name} {quantiles[name]:8.1f}" for name in ("p50", "p99", "p999", "max")), seen, flush=True)
    finally:
        node.kill()
        node.wait()
    for name in ("p50", "p99", "p999"):
        with_them, without = (statistics.median(each[name] for each in found[looked_at]) for looked_at in (True, False))
        print(f"{name}: {with_them:.1f} us with, {without:.1f} us without, {with_them / without:.3f}")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("port", type=int, nargs="?")
    parser.add_argument("--pages", type=int, default=8)
    parser.add_argument("--scrapes", type=float, default=1.0, help="a second")
    parser.add_argument("--seconds", type=float, default=60.0)
    parser.add_argument("--measure", type=pathlib.Path, metavar="FOLDER")
    parser.add_argument("--rounds", type=int, default=8)
    parser.add_argument("--rate", type=int, default=20_000, help="requests a second")
    options = parser.parse_args()
    if options.measure:
        measure(options)
    elif options.port:
        print(look(options.port, options.pages, options.scrapes, options.seconds))
    else:
        parser.error("ADMIN_PORT or --measure FOLDER is wanted")


if __name__ == "__main__":
    main()
