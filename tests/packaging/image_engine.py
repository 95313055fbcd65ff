"""As much of a container engine as our Containerfile needs, for machines that have none.

The last stage is interpreted into a folder. This machine's shell and C library stand in for the base image, and given files for the results
of other stages. A container is a process 1 in that folder, read-only, as the image's user. All containers share the caller's network.
An instruction that this file does not know is an error.
"""

import json
import os
import re
import shlex
import shutil
import subprocess
import time
from dataclasses import dataclass, field
from pathlib import Path

# Debian's slim image has these, and a program that needs another library would not start there.
BASE_PROGRAMS = ["sh", "install", "head", "base64", "cat", "ln"]
# The files of the packages that the stage `base` installs.
PACKAGE_PROGRAMS = {"redis-tools": "redis-cli"}
CERTIFICATES = "/etc/ssl/certs/ca-certificates.crt"
BASE_LIBRARIES = re.compile(r"libc\.|libm\.|libgcc_s\.|ld-linux")
WAIT_SECONDS_MAX = 90


@dataclass
class Stage:
    name: str
    instructions: list = field(default_factory=list)

    def arguments_of(self, keyword):
        return [rest for word, rest in self.instructions if word == keyword]


def stages_of(containerfile):
    text = re.sub(r"^#.*\n", "", containerfile.read_text(), flags=re.MULTILINE).replace("\\\n", "")
    stages = []
    for keyword, rest in (line.split(" ", 1) for line in text.splitlines() if line):
        if keyword == "FROM":
            stages.append(Stage(rest.partition(" AS ")[2]))
        elif stages:
            stages[-1].instructions.append((keyword, rest))
    return stages


def libraries_of(program):
    return re.findall(r"(/\S+) \(0x", subprocess.check_output(["ldd", program], text=True))


class Image:
    def __init__(self, stages, root, results):
        """`results` has, by stage and path, the file that stands in for a result of that stage. The build context's stage is None."""
        self.root, self.results = root, results
        self.user, self.entrypoint, self.health_check = "0:0", [], []
        self.environment = {"PATH": "/usr/local/bin:/usr/bin:/bin"}
        self.labels, self.ports, self.workdir = {}, [], "/"
        (installation,) = stages[-2].arguments_of("RUN")
        self.lay_base(installation.split())
        for keyword, rest in stages[-1].instructions:
            self.interpret(keyword, rest)

    def path(self, inside):
        return self.root / str(inside).lstrip("/")

    def copy(self, source, inside):
        self.path(inside).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(source, self.path(inside))

    def lay_base(self, packages):
        if "ca-certificates" in packages:
            self.copy(CERTIFICATES, CERTIFICATES)
        for program in map(shutil.which, BASE_PROGRAMS + [name for package, name in PACKAGE_PROGRAMS.items() if package in packages]):
            self.copy(program, f"/bin/{Path(program).name}")
            for library in libraries_of(program):
                self.copy(library, library)
        for folder in ["/etc", "/proc", "/sys", "/dev"]:
            self.path(folder).mkdir(exist_ok=True)
        self.path("/etc/nsswitch.conf").write_text("hosts: files\n")
        self.name_hosts({})

    def name_hosts(self, addresses):
        lines = [f"{address} {name}\n" for name, address in {"localhost": "127.0.0.1", **addresses}.items()]
        self.path("/etc/hosts.new").write_text("".join(lines))
        self.path("/etc/hosts.new").rename(self.path("/etc/hosts"))

    def interpret(self, keyword, rest):
        if keyword == "COPY":
            stage, source, target = [None, *rest.removeprefix("--from=").split()][-3:]
            self.copy(self.results[stage, source], target)
            if stage and os.access(self.path(target), os.X_OK):
                for library in libraries_of(self.path(target)):
                    assert BASE_LIBRARIES.match(Path(library).name), f"the base image lacks {library}"
                    self.copy(library, library)
        elif keyword == "RUN":
            subprocess.run(self.entering(["/bin/sh", "-c", rest]), env=self.environment, check=True)
        elif keyword in ("ENV", "LABEL"):
            (self.environment if keyword == "ENV" else self.labels).update(word.split("=", 1) for word in shlex.split(rest))
        elif keyword == "WORKDIR":
            self.workdir = rest
        elif keyword == "USER":
            self.user = rest
        elif keyword == "EXPOSE":
            self.ports += rest.split()
        elif keyword == "HEALTHCHECK":
            self.health_check = json.loads(rest.split(" CMD ")[1])
        else:
            assert keyword == "ENTRYPOINT", f"instruction {keyword} is unknown"
            self.entrypoint = json.loads(rest)

    def entering(self, command):
        user, group = self.user.split(":")
        return [shutil.which("unshare"), f"--root={self.root}", f"--wd={self.workdir}", f"--setuid={user}", f"--setgid={group}", *command]


@dataclass
class Volume:
    folder: Path
    target: str
    mode: str = "rw"


@dataclass
class Limits:
    cpus: float = 1
    memory_bytes: int = 512 << 20

    def files(self):
        """The files of a cgroup, of both versions."""
        quota = int(self.cpus * 100_000)
        return {
            "cgroup.controllers": "cpu memory",
            "cpu.max": f"{quota} 100000",
            "cpu/cpu.cfs_quota_us": quota,
            "cpu/cpu.cfs_period_us": 100_000,
            "memory.max": self.memory_bytes,
            "memory/memory.limit_in_bytes": self.memory_bytes,
        }


class Container:
    def __init__(self, image, command, environment=None, volumes=(), limits=None):
        self.image, self.environment = image, {**image.environment, **(environment or {})}
        steps = [["mount", "--bind", image.root, image.root], ["mount", "--types", "proc", "proc", image.path("/proc")]]
        for device in ["/dev/null", "/dev/urandom"]:
            image.path(device).touch()
            steps.append(["mount", "--bind", device, image.path(device)])
        for volume in volumes:
            self.prepare(volume)
            steps.append(["mount", "--bind", "--options", volume.mode, volume.folder, image.path(volume.target)])
        steps.append(["mount", "--types", "sysfs", "--read-only", "none", image.path("/sys")])
        steps.append(["mount", "--types", "tmpfs", "none", image.path("/sys/fs/cgroup")])
        steps.append(["mkdir", image.path("/sys/fs/cgroup/cpu"), image.path("/sys/fs/cgroup/memory")])
        for name, text in (limits or Limits()).files().items():
            steps.append(["sh", "-c", 'echo "$0" > "$1"', text, image.path(f"/sys/fs/cgroup/{name}")])
        steps.append(["mount", "--options", "remount,bind,ro", image.root])
        steps.append(["exec", *self.with_environment(image.entering(command))])
        script = "\n".join(shlex.join(map(str, step)) for step in steps)
        self.process = subprocess.Popen(["unshare", "--mount", "--cgroup", "--pid", "--fork", "sh", "-ec", script])
        while self.process.poll() is None and not self.has_entered():
            time.sleep(0.01)

    def prepare(self, volume):
        """As in Docker, a new volume gets the owner of the image's folder that it covers."""
        covered = self.image.path(volume.target)
        covered.mkdir(parents=True, exist_ok=True)
        if not volume.folder.exists():
            volume.folder.mkdir()
            os.chown(volume.folder, covered.stat().st_uid, covered.stat().st_gid)

    def with_environment(self, command):
        return ["env", "--ignore-environment", *(f"{name}={value}" for name, value in self.environment.items()), *command]

    def pid(self):
        return int(Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children").read_text())

    def has_entered(self):
        try:
            return Path(f"/proc/{self.pid()}/root").samefile(self.image.root)
        except (OSError, ValueError):
            return False

    def execute(self, command):
        """As `docker exec`."""
        assert self.process.poll() is None, f"the container has ended with {self.process.returncode}"
        user, group = self.image.user.split(":")
        nsenter = [shutil.which("nsenter"), f"--target={self.pid()}", "--mount", "--pid", "--root", "--wd"]
        words = self.with_environment([*nsenter, f"--setuid={user}", f"--setgid={group}", *command])
        return subprocess.run(words, capture_output=True, text=True, timeout=WAIT_SECONDS_MAX, check=False)

    def wait_until_passes(self, check):
        end = time.monotonic() + WAIT_SECONDS_MAX
        while (result := self.execute(check)).returncode != 0:
            assert time.monotonic() < end, f"{check} never passes: {result.stderr}"
            time.sleep(0.1)

    def stop(self, signal):
        os.kill(self.pid(), signal)
        return self.wait()

    def wait(self):
        return self.process.wait(WAIT_SECONDS_MAX)
