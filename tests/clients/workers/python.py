"""The part of Celery or rq in `job_faults.py`: `produce` queues JOBS numbers, and `work` does them."""

import os
import sys
import time

URL = f"redis://127.0.0.1:{os.environ['PORT']}"


def say(*words):
    os.write(1, (" ".join(map(str, words)).replace("\n", " ") + "\n").encode())


def note(number):
    say("ran", number)


def produce(queue):
    for number in range(int(os.environ["JOBS"])):
        try:
            queue(number)
            say("queued", number)
            time.sleep(float(os.environ["PAUSE_MS"]) / 1000)
        except Exception as error:  # noqa: BLE001
            say("error", error)
            time.sleep(0.1)
    say("ended")


def with_celery(role):
    import celery

    app = celery.Celery(broker=URL)
    app.conf.update(task_acks_late=True, broker_connection_max_retries=None, broker_transport_options={"visibility_timeout": 10})
    task = app.task(note)
    if role == "produce":
        return produce(task.delay)
    return app.worker_main(["--quiet", "worker", "--pool", "solo", "--without-mingle", "--without-gossip", "--loglevel", "CRITICAL"])


def with_rq(role):
    import redis
    import rq

    queue = rq.Queue(connection=redis.Redis.from_url(URL))
    if role == "produce":
        return produce(lambda number: queue.enqueue("__main__.note", number))
    # A worker ends at most errors, and a supervisor starts another.
    while True:
        try:
            rq.SimpleWorker([queue], connection=queue.connection, maintenance_interval=5).work(logging_level="CRITICAL")
        except redis.RedisError as error:
            say("error", error)
        time.sleep(0.1)


{"celery": with_celery, "rq": with_rq}[sys.argv[1]](sys.argv[2])
