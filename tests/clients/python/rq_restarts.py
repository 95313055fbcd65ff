#!/usr/bin/env python3
"""rq's workers are stopped and started under load, and every job is done once.

    PBCACHE_JOBS=10000 rq_restarts.py PORT

Symptom: each worker that was stopped while it waited cost the next job. Cause: the node did not notice the end of a waiting client. Cure: it
reads that client's socket like any other.

Two queues get their jobs in turn. While one is worked on, a waiting worker of the other is ended or killed, and replaced; and one job of each
round stops its own worker. No signal comes between the pop of a job and its start: rq itself drops the job then, with Redis too.
"""

import itertools
import multiprocessing
import os
import signal
import sys
import time

import redis
import rq
import rq_thread
from cases import case, run, same

PORT = int(sys.argv[1])
JOBS = int(os.environ.get("PBCACHE_JOBS", "300"))
JOBS_PER_ROUND = 50
WORKERS_PER_QUEUE = 2
PATIENCE_S = 30
NAMES = (f"worker-{number}" for number in itertools.count())


def connect(name=None):
    return redis.Redis(host="127.0.0.1", port=PORT, db=1, client_name=name)


client = connect()


def note(number, stops_worker):
    job = rq.get_current_job()
    if stops_worker:
        os.kill(os.getpid(), signal.SIGTERM)
    job.connection.rpush(f"done:{job.origin}", number)


def work(queue, name):
    rq.SimpleWorker([queue], connection=connect(name), name=name).work(logging_level="ERROR")


class Crew:
    """A queue with its workers."""

    def __init__(self, name):
        self.queue = rq.Queue(name, connection=client)
        self.numbers = []
        self.workers = []

    def replace_ended(self):
        self.workers = [worker for worker in self.workers if worker.is_alive()]
        while len(self.workers) < WORKERS_PER_QUEUE:
            name = next(NAMES)
            self.workers.append(multiprocessing.Process(target=work, args=(self.queue.name, name), name=name))
            self.workers[-1].start()

    def enqueue(self, numbers):
        for number in numbers:
            self.queue.enqueue("rq_restarts.note", number, number % JOBS_PER_ROUND == JOBS_PER_ROUND // 2, result_ttl=0)
        self.numbers += numbers

    def finish(self):
        """Waits until all jobs are done and all workers wait for more."""
        deadline = time.monotonic() + PATIENCE_S
        while True:
            self.replace_ended()
            missing = len(self.numbers) - client.llen(f"done:{self.queue.name}")
            waiting = {row["name"] for row in client.client_list() if "b" in row["flags"]}
            if missing <= 0 and all(worker.name in waiting for worker in self.workers):
                return
            assert time.monotonic() < deadline, f"{missing} jobs are not done, {self.queue.count} are queued"
            time.sleep(0.02)

    def stop_oldest(self, how):
        os.kill(self.workers[0].pid, how)
        self.workers[0].join(PATIENCE_S)
        self.replace_ended()


@case
def each_job_is_done_once():
    crews = [Crew("one"), Crew("two")]
    signals = itertools.cycle([signal.SIGTERM, signal.SIGTERM, signal.SIGKILL])
    try:
        for first, crew in zip(range(0, JOBS, JOBS_PER_ROUND), itertools.cycle(crews)):
            crew.finish()
            crew.stop_oldest(next(signals))
            crew.enqueue(range(first, min(first + JOBS_PER_ROUND, JOBS)))
        for crew in crews:
            crew.finish()
            same(sorted(map(int, client.lrange(f"done:{crew.queue.name}", 0, -1))), crew.numbers)
    finally:
        for worker in multiprocessing.active_children():
            worker.kill()


if __name__ == "__main__":
    rq_thread.shorten_its_sleep()
    client.flushdb()
    run()
