#!/usr/bin/env python3
"""Suites of real clients, run against pbcache and against memcached, or redis-server where they are clients of Redis; pbcache must do no
worse, case by case. Those that speak HTTP run against pbcache alone, and every case must pass. So must every case of the
frameworks, with redis-server and with several arrangements of pbcache (`framework_suites.py`).

    tests/clients/run.py [--server CMD] [--against CMD] [--only SUITE ...]

CMD has {port}, {socket} and {cores} where they belong. Packages are installed in the folder `clients` of cargo's target directory
(`packages.py` names them with their versions); commands that are missing are named, and `tests/run clients` installs them. Each
suite runs with its servers in a network namespace of its own where that is allowed, because some insist on the ports 11211 and 6379; elsewhere
one after the other on the machine's loopback, if those are free there. Ends with a line `N passed, N failed`.
"""

import argparse
import collections
import concurrent.futures
import os
import re
import shutil
import subprocess
import sys
import time
from pathlib import Path

import framework_suites
import memcached_suites
import redis_suites
from memcached_suites import ALONE
from packages import TARGET, install, require
from servers import PORT, REDIS_PORT, Server

ORIGINAL = os.environ.get("MEMCACHED", "memcached")
PROGRAM = os.environ.get("PBCACHE_BIN", f"{TARGET}/release/pbcache")
COMMANDS = ["cargo", "curl", "h2load", ORIGINAL, "memccapable", "node", "npm", "openssl", "redis-cli", "redis-server", "wrk"]
# Some suites have it save what it has: among what is built.
REDIS = f"redis-server --bind 127.0.0.1 --port {{port}} --save '' --dir {TARGET}"
SUITES = [*memcached_suites.SUITES, *redis_suites.SUITES, *framework_suites.SUITES]
# Some cases of the suites depend on time. A suite with a failure is run twice more and must pass both times; the failure is printed, and a
# run in which more suites than this needed that fails.
REPEATED_MAX = 2
REPEATED = "failed once, then passed twice"
NAMESPACE = ["unshare", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"]
AT_A_TIME = 4


def say(text):
    print(text, flush=True)


def ask(name, command):
    """One run of a suite against one server."""
    if name in redis_suites.SUITES:
        with Server(command, REDIS_PORT, cores=1 if name in redis_suites.ON_ONE_CORE else 2):
            return redis_suites.SUITES[name]()
    with Server(command):
        return memcached_suites.SUITES[name](command)


def passed(cases):
    return [name for name, why in cases.items() if not why]


def verdict(name, options):
    """One run of a suite against both: cases of theirs, cases of ours, the cases in which ours is worse, what ours lacks."""
    if name in framework_suites.SUITES:
        return *framework_suites.verdict(name, REDIS, options.server), []
    ours = ask(name, options.server)
    if name in ALONE:
        worse = [case for case, why in ours.items() if why]
        if len(ours) != ALONE[name]:
            worse.append(f"({len(ours)} of {ALONE[name]} cases ran)")
        return {}, ours, worse, []
    theirs = ask(name, REDIS if name in redis_suites.SUITES else options.against)
    worse = [case for case in passed(theirs) if ours.get(case, "did not run")]
    lacking = {}
    if name in redis_suites.SUITES:
        lacking = {case: what for case in worse if (what := redis_suites.lacking(case, ours.get(case, "")))}
    worse = [case for case in worse if case not in lacking]
    if not passed(theirs):
        worse.append("(no case passes on the original: the suite did not run)")
    # Where the original fails much that passes here, something was wrong with its run.
    elif 10 * len(passed(theirs)) < 9 * len([case for case in passed(ours) if case in theirs]):
        worse.append("(most of what passes here fails on the original: nothing was compared)")
    return theirs, ours, worse, list(lacking.values())


def compare(options):
    passed_count = failed = repeated = 0
    regressions = []
    for name in options.only or SUITES:
        begin = time.monotonic()
        theirs, ours, worse, lacking = verdict(name, options)
        if worse and not any(verdict(name, options)[2] for _ in range(2)):
            say(f"{name}: {REPEATED}: {', '.join(worse)}")
            repeated += 1
            worse = []
        for case in worse:
            regressions.append(f"{name}: {case}")
            if options.why:
                regressions.append(ours.get(case, "")[-options.why:])
        original = "memcached" if name in memcached_suites.SUITES else "redis"
        count = lambda cases: f"{len(passed(cases))} of {len(cases)}"
        say("{:18} {:9} {:>12}   pbcache {:>12}   {:12} {:4.0f} s{}".format(
            name, original, count(theirs) if theirs else "-", count(ours), f"{len(worse)} worse" if worse else "no worse",
            time.monotonic() - begin, told(lacking)))
        failed += len(worse)
        passed_count += len(passed(ours))
    for line in regressions:
        say(f"worse than the original, or wrong: {line}")
    return conclude(passed_count, failed, repeated)


def apart(names):
    """Each suite by a process of its own, some at a time: most of their time they wait for something to expire."""
    def run(name):
        words = [sys.executable, str(Path(__file__).resolve()), "--inside", *sys.argv[1:], "--only", name]
        return subprocess.run(NAMESPACE + words, stdout=subprocess.PIPE, text=True).stdout

    passed_count = failed = repeated = 0
    with concurrent.futures.ThreadPoolExecutor(AT_A_TIME) as pool:
        for name, text in zip(names, pool.map(run, names)):
            body, _, sums = text.rstrip("\n").rpartition("\n")
            counts = re.fullmatch(r"(\d+) passed, (\d+) failed", sums)
            say(body if counts else f"{name}: was not run to its end\n{text}")
            passed_count += int(counts[1]) if counts else 0
            failed += int(counts[2]) if counts else 1
            repeated += body.count(REPEATED)
    return conclude(passed_count, failed, repeated)


def conclude(passed_count, failed, repeated):
    """Prints the closing line and gives the exit code."""
    if repeated > REPEATED_MAX:
        say(f"{repeated} suites failed once: more than {REPEATED_MAX} are no accident")
        failed += repeated
    say(f"{passed_count} passed, {failed} failed")
    return 1 if failed else 0


def told(lacking):
    """What cases want and pbcache lacks on purpose, with how many cases."""
    counts = collections.Counter(lacking).most_common()
    return "; want " + ", ".join(f"{what} {count}" for what, count in counts) if counts else ""


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--server", default=f"{PROGRAM} --cores {{cores}} --memory_size 64 --ip 127.0.0.1 --port {{port}} "
                        "--unix_socket {socket}")
    parser.add_argument("--against", default=f"{ORIGINAL} -u nobody -m 64 -l 127.0.0.1 -U 0 -p {{port}} -a 777 -s {{socket}}")
    parser.add_argument("--only", nargs="*", choices=SUITES)
    parser.add_argument("--why", type=int, default=0, metavar="CHARACTERS", help="show so much of the reason of each failure")
    parser.add_argument("--inside", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if not options.inside:
        require(COMMANDS)
        install()
        if not shutil.which("dpkg-query"):
            say("the clients in PHP and Ruby are left out: they need Debian's packages")
        if shutil.which("unshare") and subprocess.run(NAMESPACE + ["true"], stderr=subprocess.DEVNULL).returncode == 0:
            raise SystemExit(apart(options.only or SUITES))
        say("no network namespace is allowed here: the suites run on this machine's loopback")
    raise SystemExit(compare(options))


if __name__ == "__main__":
    main()
