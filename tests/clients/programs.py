"""How the program of a suite is run, and what its cases say: {name: why it failed}, which is empty for a case that passed."""

import os
import re
import subprocess
import tempfile
import xml.etree.ElementTree
from pathlib import Path

from packages import HERE, NODE_PATH, PYTHON

# A long run of `rq_restarts.py` gets a tenth of a second for each job.
SUITE_SECONDS_MAX = 240 + int(os.environ.get("PBCACHE_JOBS", "0")) // 10
CASE_SECONDS_MAX = 30


def run(words, cwd=None, extra=None):
    environment = dict(os.environ, PYTHONDONTWRITEBYTECODE="1", **(extra or {}))
    try:
        done = subprocess.run(
            words, cwd=cwd, env=environment, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
            timeout=SUITE_SECONDS_MAX, text=True, errors="replace",
        )
        return done.stdout
    except subprocess.TimeoutExpired as late:
        return (late.stdout or b"").decode(errors="replace") if isinstance(late.stdout, bytes) else (late.stdout or "")


def pytest(folder, arguments, extra=None):
    with tempfile.TemporaryDirectory() as scratch:
        report = Path(scratch) / "report.xml"
        # Python's own tracebacks: pytest's read the whole source of a client again for each case that fails, and take longer than the cases.
        options = ["-q", "--tb=native", f"--timeout={CASE_SECONDS_MAX}", "-p", "no:cacheprovider", f"--junitxml={report}"]
        words = [str(PYTHON), "-m", "pytest", *options, *arguments]
        text = run(words, cwd=folder, extra=extra)
        if not report.exists():
            print(text[-2000:], flush=True)
            return {}
        cases = {}
        for case in xml.etree.ElementTree.parse(report).getroot().iter("testcase"):
            if case.find("skipped") is None:
                name = f"{case.get('classname')}.{case.get('name')}"
                faults = [found for kind in ("failure", "error") for found in case.findall(kind)]
                cases[name] = "\n".join(f"{found.get('message')}\n{found.text}" for found in faults)
        return cases


def lines(text):
    """The verdicts of our own scripts: `ok NAME`, or `not ok NAME` and then why. Some begin with `cases N`."""
    found = re.findall(r"^(ok|not ok) (.*)\n((?:(?!ok |not ok ).*\n)*)", text + "\n", re.MULTILINE)
    cases = {name: "" if verdict == "ok" else why or "failed" for verdict, name, why in found}
    planned = re.search(r"^cases (\d+)$", text, re.MULTILINE)
    if not cases or (planned and int(planned[1]) != len(cases)):
        cases["(the script did not reach its end)"] = text or "it said nothing"
    return cases


def unittest(text):
    """The verdicts of Python's own runner, which tells at the end why cases failed."""
    reasons = dict(re.findall(r"^(?:ERROR|FAIL): \w+ \((\S+)\)\n(.*?)(?=^=====|\Z)", text, re.MULTILINE | re.DOTALL))
    # Between the name and the verdict there may be the first line of what the case says of itself.
    found = re.findall(r"^\w+ \((\S+)\)(?:\n.*)? \.\.\. (ok|FAIL|ERROR)$", text, re.MULTILINE)
    return {name: "" if verdict == "ok" else reasons.get(name, "failed") for name, verdict in found}


def python(script, *arguments, extra=None):
    """One of our scripts in Python."""
    return lines(run([str(PYTHON), str(HERE / script), *map(str, arguments)], extra=extra))


def node(script, port):
    """One of our scripts in JavaScript."""
    return lines(run(["node", str(HERE / "node" / script), str(port)], extra={"NODE_PATH": str(NODE_PATH)}))
