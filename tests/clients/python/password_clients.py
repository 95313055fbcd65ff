"""Clients log in as the users of `users.acl`, and get the rights of their user in every protocol."""

import os
import subprocess
from pathlib import Path

import bmemcached
import pymemcache
import redis
from application import APP_PORT, IS_PBCACHE, PATIENCE_S, WORKER_PORT
from cases import case, run, same

PASSWORDS = {"default": "the-main-password", "jobs": "the-password-of-jobs", "reader": "the-password-of-readers"}


def connect(user, port=APP_PORT, **options):
    return redis.Redis("127.0.0.1", port, username=user, password=PASSWORDS.get(user), retry=None, **options)


def refusal(function, *arguments):
    try:
        return f"allowed: {function(*arguments)}"
    except (redis.RedisError, pymemcache.MemcacheError, bmemcached.exceptions.MemcachedException) as error:
        return type(error).__name__


def output(*words, **environment):
    done = subprocess.run(words, env=os.environ | environment, stdout=subprocess.PIPE, text=True, timeout=2 * PATIENCE_S, check=False)
    return done.stdout.strip()


@case
def redis_py_needs_the_password():
    for protocol in (2, 3):
        same(redis.Redis.from_url(f"redis://:{PASSWORDS['default']}@127.0.0.1:{APP_PORT}", protocol=protocol).get("private"), b"secret")
        same(refusal(connect(None, protocol=protocol).get, "private"), "AuthenticationError")
        same(refusal(redis.Redis("127.0.0.1", APP_PORT, password="wrong", protocol=protocol, retry=None).ping), "AuthenticationError")


@case
def a_reader_reads_its_keys_alone():
    reader = connect("reader", WORKER_PORT)
    same(reader.get("public:a"), b"open")
    same([refusal(reader.get, "private"), refusal(reader.set, "public:a", "changed")], ["NoPermissionError"] * 2)


@case
def a_script_has_the_rights_of_its_user():
    jobs, script = connect("jobs", WORKER_PORT), "return redis.call('incr', ARGV[1])"
    for number in range(8):
        same(jobs.eval(script, 0, f"bull:{number}"), 1)
        same(refusal(jobs.eval, script, 1, f"bull:{number}", f"foreign:{number}"), "ResponseError")
    same(connect("default").keys("foreign:*"), [])


@case
def redis_cli_logs_in():
    same(output("redis-cli", "-p", str(APP_PORT), "--user", "reader", "get", "public:a", REDISCLI_AUTH=PASSWORDS["reader"]), "open")


@case
def bullmq_and_node_redis_log_in():
    same(output("node", Path(__file__).parents[1] / "node/password.js", PASSWORD=PASSWORDS["jobs"]).split(), ["42", "jobs"])


if IS_PBCACHE:

    @case
    def pymemcache_logs_in_by_a_set():
        same(refusal(pymemcache.Client(("127.0.0.1", APP_PORT)).get, "public:a"), "MemcacheClientError")
        client = pymemcache.Client(("127.0.0.1", APP_PORT), default_noreply=False)
        same(client.set("login", f"reader {PASSWORDS['reader']}"), True)
        same(client.get_many(["public:a", "private"]), {"public:a": b"open"})
        same(refusal(client.set, "public:a", "changed"), "MemcacheClientError")

    @case
    def bmemcached_logs_in_by_sasl():
        def client(password):
            return bmemcached.Client(f"127.0.0.1:{APP_PORT}", "reader", password, socket_timeout=PATIENCE_S)

        same(client(PASSWORDS["reader"]).get("public:a"), "open")
        same(refusal(client("wrong").get, "public:a"), "MemcachedException")

    @case
    def curl_logs_in_by_basic_and_bearer():
        def get(key, *options):
            return output("curl", "--silent", "--noproxy", "*", "--write-out", " %{http_code}", *options, f"127.0.0.1:{APP_PORT}/{key}")

        basic = ["--user", f"reader:{PASSWORDS['reader']}"]
        same([get("public:a", *basic), get("private", "--oauth2-bearer", PASSWORDS["default"])], ["open 200", "secret 200"])
        same([get("public:a")[-3:], get("private", *basic)[-3:], get("public:a", *basic, "--request", "DELETE")[-3:]], ["401", "403", "403"])


if __name__ == "__main__":
    connect("default").mset({"public:a": "open", "private": "secret"})
    run()
