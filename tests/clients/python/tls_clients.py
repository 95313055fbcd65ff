"""Clients over TLS, which check the server's certificate against the authority in the folder FOLDER, while certificates change.

Each client counts in a key of its own, so a lost or repeated request shows. Some keep one connection, and others make one for each request.
"""

import os
import re
import signal
import ssl
import subprocess
import threading
import traceback
from pathlib import Path

import certificates
import pymemcache
import redis
from application import APP_PORT, IS_PBCACHE, PATIENCE_S, becomes
from cases import case, run, same

FOLDER = Path(os.environ["FOLDER"])
AUTHORITY = str(FOLDER / "ca.pem")
client = redis.Redis("127.0.0.1", APP_PORT, ssl=True, ssl_ca_certs=AUTHORITY, retry=None, socket_timeout=PATIENCE_S)


def output(*words, given=""):
    return subprocess.run(words, input=given, capture_output=True, text=True, timeout=PATIENCE_S, check=True).stdout


def openssl(*options, given=""):
    words = ["openssl", "s_client", "-connect", f"127.0.0.1:{APP_PORT}", "-CAfile", AUTHORITY, "-verify_return_error"]
    return output(*words, *options, given=given)


def curl(key, *options):
    return output("curl", "--fail", "--noproxy", "*", "--cacert", AUTHORITY, *options, f"https://127.0.0.1:{APP_PORT}/{key}")


def memcached():
    return pymemcache.Client(("127.0.0.1", APP_PORT), tls_context=ssl.create_default_context(cafile=AUTHORITY), default_noreply=False)


def shown_name():
    return re.search(r"^subject=CN ?= ?(.*)$", openssl(), re.MULTILINE)[1]


def reload():
    if IS_PBCACHE:
        os.kill(client.info("server")["process_id"], signal.SIGHUP)
    else:
        client.config_set("tls-cert-file", str(FOLDER / "server.pem"))


def counters(ioredis):
    """For each client a function that adds one to the key that it is given, and tells the sum."""

    def by_ioredis(key):
        print(key, file=ioredis.stdin, flush=True)
        return ioredis.stdout.readline()

    def by_curl(key):
        curl(key, "--request", "PUT", "--data", str(int(curl(key)) + 1))
        return curl(key)

    found = {
        "redis-py": client.incr,
        "ioredis": by_ioredis,
        "redis-cli": lambda key: output("redis-cli", "--tls", "--cacert", AUTHORITY, "-p", str(APP_PORT), "incr", key),
        "openssl": lambda key: openssl("-quiet", given=f"INCR {key}\r\nQUIT\r\n").split()[0][1:],
    }
    if IS_PBCACHE:
        kept = memcached()
        found |= {"pymemcache": lambda key: kept.incr(key, 1), "curl": by_curl}
    return found


@case
def openssl_speaks_both_versions():
    for option, version in ("-tls1_2", "TLSv1.2"), ("-tls1_3", "TLSv1.3"):
        assert f"New, {version}" in openssl(option)
        same(openssl(option, "-quiet", given="*1\r\n$4\r\nPING\r\n*1\r\n$4\r\nQUIT\r\n").split(), ["+PONG", "+OK"])


@case
def a_value_of_many_records_comes_back():
    value = os.urandom(400_000).hex()
    client.set("long", value)
    same(client.mget(["long"] * 5) == [value.encode()] * 5, True)
    if IS_PBCACHE:
        same((curl("long") == value, memcached().get("long") == value.encode()), (True, True))


@case
def no_request_fails_while_certificates_change():
    def count(key, add_one):
        try:
            while not is_over.wait(0.005):
                same(int(add_one(key)), sums[key] + 1)
                sums[key] += 1
        except Exception:  # noqa: BLE001 - the main thread reports it
            faults.append(f"{key}: {traceback.format_exc()}")

    def let_all_count():
        before = dict(sums)
        becomes(lambda: faults or [key for key in sums if sums[key] < before[key] + 2], [])

    words = ["node", Path(__file__).parents[1] / "node/tls.js", AUTHORITY]
    with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as ioredis:
        clients, faults, is_over = counters(ioredis), [], threading.Event()
        sums = dict.fromkeys(clients, 0)
        client.mset(sums)
        threads = [threading.Thread(target=count, args=pair, daemon=True) for pair in clients.items()]
        for thread in threads:
            thread.start()
        try:
            let_all_count()
            for name in "second", "third", "fourth":
                certificates.issue(FOLDER, name)
                reload()
                becomes(shown_name, name)
                let_all_count()
        finally:
            is_over.set()
            for thread in threads:
                thread.join(PATIENCE_S)
    same((faults, [int(value) for value in client.mget(list(sums))]), ([], list(sums.values())))


if __name__ == "__main__":
    run()
