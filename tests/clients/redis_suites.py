"""Suites of clients of Redis and of what is built on them: their own tests where the archives of their sources have them, else scripts of
ours. The server listens on REDIS_PORT.

What wants a command that pbcache does not have is left out there, and counted by its refusal; so a command that goes missing is noticed.
What is otherwise on purpose is listed below, with the reason, and must stay so. valkey-py's own tests insist on Valkey: it runs ours.
"""

import re

from packages import HERE, PYTHON, WORK, source
from programs import lines, node, pytest, python, run, unittest
from servers import REDIS_PORT

# The refusals of functions, of modules, and of what a primary with replicas does.
LACKING = re.compile(r"(function|migration|replication)s? (?:is|are) not supported|(module)s cannot be loaded|(SHUTDOWN) is disabled")

# Cases that fail on purpose, and why. Their verdicts do not name the command.
DIFFERENT = {
    "test_bgsave": "snapshots without --data_dir",
    "test_lastsave": "snapshots without --data_dir",
    "test_config_set_multi_params": "maxmemory below 8 MB",
    "test_slowlog_get": "SLOWLOG of what is about no key",
    "test_expiretime": "exptime after 2106",
    "test_pexpiretime": "exptime after 2106",
    # Redis keeps none unless it is told from how long on; here a busy machine is enough.
    "test_latency_history": "LATENCY without a threshold",
    "test_latency_latest": "LATENCY without a threshold",
    "test_latency_reset": "LATENCY without a threshold",
    "test_info_with_non_utf8_errorstat": "codes of errors that are no capital letters",
    # Redis 8.2.2 has corrected this, and the suite expects the correction only of a server that reports that version.
    "test_xgroup_setid": "a negative lag of a group",
    "test_command_list": "300 commands",
    "test_large_responses": "values of 5 MB",
}


def lacking(case, why):
    """What pbcache does not have on purpose, if that made a case fail."""
    found = LACKING.search(why)
    return found[found.lastindex].upper() if found else DIFFERENT.get(case.rpartition(".")[2])


def redis_py(protocol):
    """The tests that came with it, but for those that want other servers: clusters, modules, TLS."""
    marks = " and ".join(f"not {mark}" for mark in ["onlycluster", "redismod", "ssl", "replica", "cp_integration", "multidb_integration"])
    files = ["test_commands", "test_pipeline", "test_pubsub", "test_encoding", "test_lock", "test_connection_pool", "test_scripting", "test_monitor"]
    arguments = [f"tests/{name}.py" for name in files]
    arguments += ["-m", marks, f"--protocol={protocol}", f"--redis-url=redis://127.0.0.1:{REDIS_PORT}/0"]
    return lambda: pytest(source("redis"), arguments)


def django():
    """The tests of Django's own backend, and of sessions that are kept in it."""
    folder = source("Django") / "tests"
    words = ["runtests.py", "--settings", "django_settings", "--verbosity", "2", "--parallel", "1", "cache.tests.RedisCacheTests"]
    extra = {"PYTHONPATH": str(HERE), "REDIS_URL": f"redis://127.0.0.1:{REDIS_PORT}"}
    return unittest(run([str(PYTHON), *words], cwd=folder, extra=extra))


def django_redis():
    """Its own tests with one of their settings: a process can have no more."""
    return pytest(source("django-redis"), ["tests", "-o", "pythonpath=tests", "-k", "[sqlite]"])


def earlier(script):
    return lambda: python(script, REDIS_PORT, extra={"PYTHONPATH": str(WORK / "earlier")})


def crates(name):
    return lambda: lines(run([str(WORK / "rust" / "debug" / "pbcache-clients"), name, f"127.0.0.1:{REDIS_PORT}"]))


SUITES = {
    "redis-py": lambda: python("redis_clients.py", REDIS_PORT, "redis"),
    "redis-py 2": redis_py(2),
    "redis-py 3": redis_py(3),
    "valkey-py": lambda: python("redis_clients.py", REDIS_PORT, "valkey"),
    "django": django,
    "django-redis": django_redis,
    "arq": earlier("arq_jobs.py"),
    "rq restarts": lambda: python("python/rq_restarts.py", REDIS_PORT, extra={"PYTHONPATH": str(HERE)}),
    "node-redis": lambda: node("redis.js", REDIS_PORT),
    "ioredis": lambda: node("ioredis.js", REDIS_PORT),
    "connect-redis": lambda: node("connect-redis.js", REDIS_PORT),
    "rate-limiter": lambda: node("rate-limiter.js", REDIS_PORT),
    "redis-rs": crates("redis"),
    "fred": crates("fred"),
}

# Suites that are run against one core; the others have two.
ON_ONE_CORE = ["redis-py 2", "valkey-py"]
