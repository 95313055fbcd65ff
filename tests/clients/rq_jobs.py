#!/usr/bin/env python3
"""rq: jobs, and workers that end when nothing is left to do. Results are kept in streams."""

import datetime
import multiprocessing
import time

import redis
import rq
import rq_thread
from rq.registry import FailedJobRegistry, FinishedJobRegistry, ScheduledJobRegistry

from application import APP_URL, PATIENCE_S, WORKER_URL, becomes
from cases import case, run, same

client = redis.Redis.from_url(APP_URL, db=1, socket_timeout=2 * PATIENCE_S)


def add(one, two):
    return one + two


def fail():
    raise ValueError("as asked")


def third_time():
    tries = client.incr("tries")
    return tries if tries == 3 else fail()


def work(*queues):
    """A worker that forks for each job, as `rq worker --burst` does."""
    rq.Worker([jobs.name for jobs in queues], connection=redis.Redis.from_url(WORKER_URL, db=1)).work(burst=True, logging_level="CRITICAL")


def queue(name):
    return rq.Queue(name, connection=client)


@case
def a_result():
    jobs = queue("a")
    job = jobs.enqueue("rq_jobs.add", 1, 2)
    same((jobs.count, jobs.job_ids, job.get_status()), (1, [job.id], "queued"))
    work(jobs)
    same((job.return_value(), job.get_status(refresh=True), jobs.count), (3, "finished", 0))
    assert job.id in FinishedJobRegistry(queue=jobs)


@case
def many_at_once():
    jobs = queue("b")
    data = [rq.Queue.prepare_data("rq_jobs.add", (number, 1)) for number in range(20)]
    made = jobs.enqueue_many(data)
    work(jobs)
    same([job.return_value() for job in made], list(range(1, 21)))


@case
def an_error_is_kept():
    jobs = queue("c")
    job = jobs.enqueue("rq_jobs.fail")
    work(jobs)
    assert job.id in FailedJobRegistry(queue=jobs)
    job.refresh()
    assert "as asked" in job.latest_result().exc_string
    FailedJobRegistry(queue=jobs).requeue(job.id)
    same(jobs.job_ids, [job.id])


@case
def one_after_the_other():
    first, second = queue("d"), queue("e")
    one = first.enqueue("rq_jobs.add", 1, 2)
    two = second.enqueue("rq_jobs.add", 3, 4, depends_on=one)
    same((second.count, two.get_status()), (0, "deferred"))
    work(first, second)
    same(two.return_value(), 7)


@case
def later():
    jobs = queue("f")
    job = jobs.enqueue_in(datetime.timedelta(hours=1), "rq_jobs.add", 1, 2)
    same((ScheduledJobRegistry(queue=jobs).get_job_ids(), jobs.count), ([job.id], 0))
    job.cancel()
    same(job.get_status(refresh=True), "canceled")


@case
def a_job_is_deleted():
    jobs = queue("g")
    job = jobs.enqueue("rq_jobs.add", 1, 2)
    job.meta["who"] = "me"
    job.save_meta()
    same(rq.job.Job.fetch(job.id, connection=client).meta, {"who": "me"})
    job.delete()
    same((rq.job.Job.exists(job.id, connection=client), jobs.count), (False, 0))


@case
def a_queue_is_emptied():
    jobs = queue("i")
    jobs.enqueue("rq_jobs.add", 1, 2)
    same((jobs.empty(), jobs.count), (1, 0))


@case
def a_result_is_waited_for():
    def work_once_waited_for():
        # CLIENT LIST shows one node, and each new connection reaches another.
        becomes(lambda: any(row["cmd"] == "xread" for row in redis.Redis.from_url(APP_URL).client_list()), True)
        work(jobs)

    jobs = queue("j")
    job = jobs.enqueue("rq_jobs.add", 1, 2)
    multiprocessing.Process(target=work_once_waited_for).start()
    same(job.latest_result(timeout=PATIENCE_S).return_value, 3)


@case
def a_job_is_tried_again():
    jobs = queue("k")
    job = jobs.enqueue("rq_jobs.third_time", retry=rq.Retry(max=2))
    work(jobs)
    same([result.return_value for result in job.results()], [3])


@case
def a_unique_job_is_queued_once():
    jobs = queue("l")
    jobs.enqueue("rq_jobs.add", 1, 2, job_id="unique", unique=True)
    try:
        jobs.enqueue("rq_jobs.add", 3, 4, job_id="unique", unique=True)
    except rq.exceptions.DuplicateJobError:
        return same([job.args for job in jobs.jobs], [(1, 2)])
    raise AssertionError("it was queued twice")


@case
def a_limit_holds_jobs_back():
    jobs = queue("m")
    made = [jobs.enqueue("rq_jobs.add", number, 1, rate_limit=rq.RateLimit("m", concurrency=2)) for number in range(5)]
    same(jobs.count, 2)
    work(jobs)
    same([job.return_value() for job in made], [1, 2, 3, 4, 5])


@case
def workers_are_listed():
    worker = rq.Worker([queue("h")], connection=client, name=f"one-{time.time()}")
    worker.register_birth()
    assert worker.name in [found.name for found in rq.Worker.all(connection=client)]
    worker.register_death()


if __name__ == "__main__":
    rq_thread.shorten_its_sleep()
    client.flushdb()
    run()
