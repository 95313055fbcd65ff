#!/usr/bin/env python3
"""Celery with the server as broker and as result backend: a worker of its own, and what applications ask of it."""

import os
import subprocess
import sys
import time

import celery
import kombu.transport.redis

from application import APP_URL, PATIENCE_S as SECONDS, WORKER_URL

# The worker imports this file.
URL = f"{APP_URL if __name__ == '__main__' else WORKER_URL}/1"
app = celery.Celery("celery_jobs", broker=URL, backend=URL)
app.conf.update(
    broker_connection_retry_on_startup=True, result_expires=60, task_track_started=True, result_extended=True,
    broker_transport_options={"priority_steps": [0, 5, 9]}, worker_hijack_root_logger=False,
)


@app.task
def add(one, two):
    return one + two


@app.task(bind=True, max_retries=3)
def third_time(self):
    if self.request.retries < 2:
        raise self.retry(countdown=0.1)
    return self.request.retries


@app.task
def fail():
    raise ValueError("as asked")


@app.task(bind=True)
def steps(self):
    self.update_state(state="PROGRESS", meta={"done": 50})
    time.sleep(1)
    return "all"


def main():
    from cases import case, run, same

    @case
    def the_lock_of_a_worker():
        with app.connection() as connection:
            client = connection.default_channel.client
            with kombu.transport.redis.Mutex(client, "mutex", 3600):
                same(client.exists("mutex"), 1)
            same(client.exists("mutex"), 0)

    @case
    def a_result():
        same(add.delay(1, 2).get(timeout=SECONDS), 3)

    @case
    def many_results():
        jobs = [add.delay(number, 1) for number in range(200)]
        same([job.get(timeout=SECONDS) for job in jobs], list(range(1, 201)))

    @case
    def a_group():
        same(celery.group(add.s(number, number) for number in range(20)).delay().get(timeout=SECONDS), list(range(0, 40, 2)))

    @case
    def a_chain():
        same((add.s(1, 2) | add.s(3) | add.s(4)).delay().get(timeout=SECONDS), 10)

    @case
    def a_chord():
        same(celery.chord([add.s(1, 1), add.s(2, 2)], summed.s()).delay().get(timeout=SECONDS), 6)

    @case
    def later():
        begin = time.monotonic()
        same(add.apply_async((1, 1), countdown=1).get(timeout=SECONDS), 2)
        assert time.monotonic() - begin > 0.9

    @case
    def tries_again():
        same(third_time.delay().get(timeout=SECONDS), 2)

    @case
    def an_error_comes_back():
        try:
            fail.delay().get(timeout=SECONDS)
        except ValueError as error:
            return same(str(error), "as asked")
        raise AssertionError("no error")

    @case
    def a_state_on_the_way():
        job, seen = steps.delay(), []
        job.get(timeout=SECONDS, on_message=lambda message: seen.append(message["status"]))
        assert "PROGRESS" in seen, seen

    @case
    def priorities():
        jobs = [add.apply_async((number, 0), priority=number % 10) for number in range(30)]
        same([job.get(timeout=SECONDS) for job in jobs], list(range(30)))

    @case
    def a_result_is_forgotten():
        job = add.delay(1, 2)
        job.get(timeout=SECONDS)
        job.forget()
        same(app.AsyncResult(job.id).state, "PENDING")

    @case
    def workers_are_asked():
        same([list(answer.values())[0] for answer in app.control.ping(timeout=SECONDS, limit=1)], [{"ok": "pong"}])
        assert "celery_jobs.add" in list(app.control.inspect(timeout=SECONDS, limit=1).registered().values())[0]

    @case
    def a_job_that_is_revoked():
        app.control.revoke("revoked", reply=True, timeout=SECONDS, limit=1)
        job = add.apply_async((1, 1), task_id="revoked")
        try:
            job.get(timeout=SECONDS)
        except celery.exceptions.TaskRevokedError:
            return
        raise AssertionError("it ran")

    app.connection().default_channel.client.flushdb()
    words = [sys.executable, "-m", "celery", "--app", "celery_jobs", "worker", "--concurrency", "2", "--loglevel", "ERROR", "--without-mingle"]
    folder = os.path.dirname(os.path.abspath(__file__))
    worker = subprocess.Popen(words, cwd=folder, env=dict(os.environ, PYTHONDONTWRITEBYTECODE="1", C_FORCE_ROOT="1"))
    try:
        run()
    finally:
        worker.terminate()
        worker.wait(20)


@app.task
def summed(numbers):
    return sum(numbers)


if __name__ == "__main__":
    main()
