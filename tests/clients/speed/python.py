"""The part of Celery or rq in `benches/parts/jobs.py`: queues JOBS numbers, and prints the seconds from the first job to the last, and their sum.

Neither worker forks, so that the server has the largest share in a job's time.
"""

import os
import sys
import time

JOBS, URL = int(os.environ["JOBS"]), f"redis://127.0.0.1:{os.environ['PORT']}"
done = []


def add(number):
    done.append((time.perf_counter(), number))
    if len(done) == JOBS:
        print(done[-1][0] - done[0][0], sum(number for _, number in done), file=sys.__stdout__, flush=True)
        os._exit(0)
    return number


def with_celery():
    import celery

    app = celery.Celery(broker=URL, backend=URL)
    task = app.task(add)
    for number in range(1, JOBS + 1):
        task.delay(number)
    app.worker_main(["--quiet", "worker", "--pool", "solo", "--without-mingle", "--loglevel", "ERROR"])


def with_rq():
    import redis
    import rq

    queue = rq.Queue(connection=redis.Redis.from_url(URL))
    queue.enqueue_many([queue.prepare_data("__main__.add", (number,)) for number in range(1, JOBS + 1)])
    rq.SimpleWorker([queue], connection=queue.connection).work(burst=True, logging_level="ERROR")


{"celery": with_celery, "rq": with_rq}[sys.argv[1]]()
