#!/usr/bin/env python3
"""Runs the `console` examples of the README and the manual as they are typed, and compares their output.

    tests/clients/manual.py PROGRAM [PAGE ...]

A page is one shell in an empty folder, with its own network and processes, so examples may use any port and leave nodes running.
In a block, `$ ` begins a command, the other lines are its standard output, and `...` stands for any lines. Each command must exit with 0.
A command that ends with `&` starts a server: its output is not compared, and the next command waits until it listens.
"""

import os
import re
import shutil
import subprocess
import sys
import tempfile
from dataclasses import dataclass, field
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
NAMESPACES = ["unshare", "--map-root-user", "--net", "--pid", "--fork", "--kill-child"]
PAGE_SECONDS_MAX = 180
# In a file, redis-cli prints other text than on the terminal that the examples show.
PRELUDE = """
ip link set lo up
redis-cli() { if [ -p /dev/fd/1 ]; then command redis-cli "$@"; else command redis-cli --no-raw "$@"; fi; }
await_server() { until grep --quiet --extended-regexp ' listens on |^Serving' "$1"; do kill -0 $! || return; sleep 0.05; done; }
"""


@dataclass
class Example:
    command: str
    output: list = field(default_factory=list)

    def starts_server(self):
        return re.search(r" &(\s+#.*)?$", self.command) is not None

    def matches(self, text):
        pattern = "".join(r"(.*\n)*" if line == "..." else re.escape(line) + "\n" for line in self.output)
        return re.fullmatch(pattern, "".join(line + "\n" for line in text.splitlines())) is not None


def examples_of(page):
    text = page.read_text()
    # The README starts its node through cargo.
    examples = [Example(f"pbcache {options.strip()} &") for options in re.findall(r"^cargo run .*--release -- ([^#\n]*)", text, re.MULTILINE)]
    examples = examples if page.name == "README.md" else []
    for block in re.findall(r"^```console\n(.*?)^```", text, re.MULTILINE | re.DOTALL):
        for line in block.splitlines():
            if line.startswith("$ "):
                examples.append(Example(line[2:]))
            else:
                examples[-1].output.append(line)
    return examples


def script_of(examples, results):
    lines = [PRELUDE]
    for index, example in enumerate(examples):
        lines += [f"exec >{results}/{index}.out 2>{results}/{index}.err", example.command]
        if example.starts_server():
            lines.append(f"await_server {results}/{index}.out")
        lines.append(f"echo $? >{results}/{index}.code")
    return "\n".join(lines)


def first_failure(examples, program):
    """Runs the examples of one page, and describes the first that fails."""
    with tempfile.TemporaryDirectory() as name:
        results = Path(name)
        for folder in ("bin", "work"):
            (results / folder).mkdir()
        (results / "bin/pbcache").symlink_to(program)
        environment = {**os.environ, "PATH": f"{results}/bin:{os.environ['PATH']}", "PYTHONUNBUFFERED": "1"}
        shell = ["timeout", "--signal=KILL", str(PAGE_SECONDS_MAX), *NAMESPACES, "bash", "-c", script_of(examples, results)]
        subprocess.run(shell, cwd=results / "work", env=environment, stdin=subprocess.DEVNULL, check=False)
        for index, example in enumerate(examples):
            files = [results / f"{index}.{ending}" for ending in ("code", "out", "err")]
            code, output, errors = (file.read_text() if file.exists() else "" for file in files)
            if code != "0\n" or not (example.starts_server() or example.matches(output)):
                return f"$ {example.command}\nexit code: {code.strip() or 'none'}\n{output}{errors}"
    return None


def main():
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    if not shutil.which("unshare") or subprocess.run([*NAMESPACES, "true"], check=False).returncode != 0:
        print("The manual's examples were skipped: they need network and process namespaces.", file=sys.stderr)
        return int("CI" in os.environ)
    program = Path(sys.argv[1]).resolve()
    pages = [Path(name) for name in sys.argv[2:]] or [ROOT / "README.md", *sorted((ROOT / "docs").glob("*.md"))]
    commands_count, failed_count = 0, 0
    for page in pages:
        examples = examples_of(page)
        commands_count += len(examples)
        if examples and (failure := first_failure(examples, program)):
            failed_count += 1
            print(f"{page.name}: {failure}", flush=True)
    print(f"the manual's examples: {commands_count} commands, {failed_count} pages failed")
    return int(failed_count > 0 or commands_count == 0)


if __name__ == "__main__":
    sys.exit(main())
