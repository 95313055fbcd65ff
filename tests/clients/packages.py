"""The packages of the clients, in the versions below, in the folder `clients` of cargo's target directory. Only here is the network needed."""

import json
import os
import re
import shutil
import subprocess
import sys
import tarfile
from pathlib import Path

HERE = Path(__file__).resolve().parent

WHEELS = [
    "pymemcache==4.0.0", "pylibmc==1.8.0", "python-memcached==1.62", "python-binary-memcached==0.33.0",
    "pytest==9.2.0", "pytest-cov==7.1.0", "Faker==40.83.0", "gevent==26.9.0", "zstd==1.5.7.2", "mock==5.2.0",
    "setuptools==84.2.1", "wheel==0.48.0", "hatchling==1.33.0", "parameterized==0.9.0", "trustme==1.2.1", "flaky==3.8.1",
    "requests==2.34.2", "httpx==0.29.0", "redis==8.2.1", "valkey==6.2.0", "valkey-glide-sync==2.7.0",
    "Django==5.2.20", "django-redis==7.0.0",
    "msgpack==1.2.4", "lz4==4.4.5", "pyzstd==0.20.1",
    "pytest-asyncio==1.5.0", "pytest-timeout==2.4.0", "pytest-mock==3.17.0", "pytest-xdist==3.9.0",
    "celery==5.7.0", "kombu==5.7.0", "rq==3.1.0", "dramatiq==2.2.1", "huey==3.6.1", "taskiq==0.13.0", "taskiq-redis==1.2.4",
    "aiocache==0.12.3", "cashews==7.6.0", "dogpile.cache==1.5.0", "walrus==0.9.8", "pottery==3.0.1", "limits==5.8.0",
    "Flask==3.1.3", "Flask-Caching==2.5.1", "Flask-Limiter==4.1.1", "Flask-Session==0.8.0", "fastapi==0.170.12", "fastapi-cache2==0.2.2",
    "channels==4.3.2", "channels-redis==4.3.0", "python-socketio==5.20.1",
]
# The archives of sources hold the tests that the wheels lack.
SOURCES = [
    "pymemcache==4.0.0", "pylibmc==1.8.0", "python-memcached==1.62", "python-binary-memcached==0.33.0",
    "redis==8.2.1", "Django==5.2.20", "django-redis==7.0.0",
]
# What wants an older redis-py.
EARLIER = ["redis==5.2.1", "arq==0.28.0"]
NPM = [
    "memcached@2.2.2", "memjs@1.3.2", "redis@6.4.0", "ioredis@6.2.0",
    "connect-redis@11.0.0", "express-session@1.19.0", "rate-limiter-flexible@11.10.0",
    "bullmq@6.9.14", "bull@4.16.5", "bee-queue@2.0.0", "redlock@4.2.0", "node-redisson@1.0.4", "bottleneck@2.19.5",
    "express@5.3.0", "express-rate-limit@8.7.6", "rate-limit-redis@6.0.2", "fastify@5.12.10", "@fastify/rate-limit@11.3.1",
    "socket.io@4.8.4", "socket.io-client@4.8.4", "@socket.io/redis-adapter@8.3.0", "@socket.io/redis-emitter@5.1.0",
    "@socket.io/redis-streams-adapter@0.3.1",
    # cache-manager does not work with Keyv 6.
    "keyv@5.6.0", "@keyv/redis@5.1.6", "cache-manager@7.2.12",
]


def target():
    """Where cargo builds: below the repository, or where its environment or configuration says."""
    words = ["cargo", "metadata", "--format-version", "1", "--no-deps", "--offline"]
    done = subprocess.run(words, cwd=HERE.parent.parent, check=True, stdout=subprocess.PIPE, text=True)
    return Path(json.loads(done.stdout)["target_directory"])


def require(commands):
    absent = [command for command in commands if shutil.which(command) is None]
    if absent:
        sys.exit(f"tests/clients/run.py: cannot find {', '.join(absent)}; `tests/run clients` installs what is missing, or says how.")


require(["cargo"])
TARGET = target()
WORK = TARGET / "clients"
PYTHON = WORK / "venv" / "bin" / "python"
NODE_PATH = WORK / "npm" / "node_modules"


def call(words, **rest):
    return subprocess.run(words, check=True, **rest)


def unpack(folder):
    for archive in folder.glob("*.tar.gz"):
        with tarfile.open(archive) as tar:
            # Debian 12's Python knows no filter yet.
            tar.extractall(folder, **({"filter": "data"} if hasattr(tarfile, "data_filter") else {}))


def install():
    WORK.mkdir(parents=True, exist_ok=True)
    stamp = WORK / "installed.json"
    wanted = json.dumps([WHEELS, SOURCES, EARLIER, NPM])
    if not (stamp.exists() and stamp.read_text() == wanted):
        print("installing the packages of the clients", flush=True)
        call([sys.executable, "-m", "venv", "--clear", str(WORK / "venv")])
        pip = [str(PYTHON), "-m", "pip", "--quiet", "--disable-pip-version-check"]
        call(pip + ["install"] + WHEELS)
        for name in ["src", "earlier"]:
            shutil.rmtree(WORK / name, ignore_errors=True)
        # The packages of the virtual environment are not its concern, whatever pip says of them.
        call(pip + ["install", "--no-warn-conflicts", "--target", str(WORK / "earlier")] + EARLIER)
        call(pip + ["download", "--no-deps", "--no-binary", ":all:", "--no-build-isolation", "--dest", str(WORK / "src")] + SOURCES)
        unpack(WORK / "src")
        (WORK / "npm").mkdir(exist_ok=True)
        (WORK / "npm" / "package.json").write_text(json.dumps({"engines": {"node": ">=26"}}))
        call(["npm", "install", "--silent", "--no-audit", "--no-fund", "--prefix", str(WORK / "npm")] + NPM)
        stamp.write_text(wanted)
    environment = dict(os.environ, CARGO_TARGET_DIR=str(WORK / "rust"))
    call(["cargo", "build", "--quiet", "--manifest-path", str(HERE / "rust" / "Cargo.toml")], env=environment)


def source(name):
    """The folder of a package's source: archives are named with dashes or underscores, in small letters or not."""
    wanted = re.compile(name.replace("-", "[-_]") + r"-\d", re.IGNORECASE)
    return next(path for path in (WORK / "src").iterdir() if path.is_dir() and wanted.match(path.name))
