"""Suites of clients of memcached, and of those that speak HTTP. Each is given the command of a server like the one that listens on PORT."""

import os
import re
import shutil
import tempfile
from pathlib import Path

from packages import NODE_PATH, WORK, source
from programs import lines, node, pytest, python, run
from servers import PORT, Server


def memccapable(_):
    cases = {}
    for flag in ("-a", "-b"):
        text = run(["memccapable", "-h", "127.0.0.1", "-p", str(PORT), flag, "-t", "5"])
        for name, verdict in re.findall(r"^(.*?)\s*\[(pass|FAIL)\]", text, re.MULTILINE):
            cases[f"{flag} {name.strip()}"] = "" if verdict == "pass" else "failed"
    return cases


def pymemcache(_):
    arguments = ["pymemcache/test/test_integration.py", "-m", "integration", "--server=127.0.0.1", f"--port={PORT}", "--no-cov"]
    return pytest(source("pymemcache"), arguments)


def pylibmc(_):
    # Run the tests of the source against the installed wheel.
    with tempfile.TemporaryDirectory() as scratch:
        shutil.copytree(source("pylibmc") / "tests", Path(scratch) / "tests")
        # These test a script of the package, or start a memcached of their own.
        others = [f"--ignore=tests/test_{name}.py" for name in ("changelog_script", "udp", "unix_socket")]
        return pytest(scratch, ["tests", *others], {"MEMCACHED_HOST": "127.0.0.1", "MEMCACHED_PORT": str(PORT)})


CAPTURED_STDERR = """
import contextlib, io

@contextlib.contextmanager
def captured_stderr():
    with contextlib.redirect_stderr(io.StringIO()) as text:
        yield text
"""


def python_memcached(_):
    with tempfile.TemporaryDirectory() as scratch:
        shutil.copytree(source("python-memcached") / "tests", Path(scratch) / "tests")
        # The archive lacks the marks of a package and one small helper.
        (Path(scratch) / "tests" / "__init__.py").touch()
        (Path(scratch) / "tests" / "utils.py").write_text(CAPTURED_STDERR)
        return pytest(scratch, ["tests"])


def bmemcached(command):
    with tempfile.TemporaryDirectory() as scratch:
        shutil.copytree(source("python-binary-memcached") / "test", Path(scratch) / "test")
        path = "/tmp/memcached.sock"
        Path(path).unlink(missing_ok=True)
        with Server(command, PORT + 1), Server(command, PORT + 2), Server(command, PORT + 3, path):
            # The archive lacks the part that starts servers, which the IPv6 and TLS tests want.
            arguments = ["test", "--ignore=test/test_ipv6.py", "--ignore=test/test_tls.py"]
            # One case deletes 65,534 keys one by one.
            arguments.append("--timeout=150")
            return pytest(scratch, arguments, {"MEMCACHED_HOST": "127.0.0.1"})


def rust(command):
    with tempfile.TemporaryDirectory() as scratch:
        os.chmod(scratch, 0o777)  # the original has given up its privileges when it binds
        path = f"{scratch}/socket"
        with Server(command, PORT + 3, path):
            return lines(run([str(WORK / "rust" / "debug" / "pbcache-clients"), "memcached", f"127.0.0.1:{PORT}", path]))


SUITES = {
    "memccapable": memccapable, "pymemcache": pymemcache, "pylibmc": pylibmc, "python-memcached": python_memcached,
    "bmemcached": bmemcached, "rust": rust,
    # The package's own tests want three servers and differ from run to run; these are ours.
    "npm-memcached": lambda _: node("memcached.js", PORT), "memjs": lambda _: node("memjs.js", PORT),
}

# Suites of what memcached does not speak, and how many cases each has.
ALONE = {"curl": 11, "requests": 11, "httpx": 11, "fetch": 9, "wrk": 4, "h2load": 4}


def http(client):
    script = "http_load.py" if client in ("wrk", "h2load") else "http_clients.py"
    return lambda _: node("fetch.js", PORT) if client == "fetch" else python(script, client, PORT)


SUITES.update((client, http(client)) for client in ALONE)

# It starts a ring of its own.
ALONE["locks"] = 3
SUITES["locks"] = lambda command: python("locks.py", command.split()[0], extra={"NODE_PATH": str(NODE_PATH)})
