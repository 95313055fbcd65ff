"""Dramatiq, huey and taskiq: jobs, results, delays and retries, with their own workers."""

import asyncio
import contextlib
import logging
import signal
import time

import dramatiq
import huey
import redis
import taskiq.api
import taskiq_redis
from application import APP_URL, PATIENCE_S, URLS, WORKER_URL, async_case, becomes
from cases import case, run, same
from dramatiq.brokers.redis import RedisBroker
from dramatiq.rate_limits import ConcurrentRateLimiter
from dramatiq.rate_limits.backends import RedisBackend as LimitsBackend
from dramatiq.results import Results
from dramatiq.results.backends import RedisBackend as ResultsBackend

client = redis.Redis.from_url(APP_URL)


def add(one, two):
    return one + two


def clock():
    return time.time()


def third_time(name):
    tries = client.incr(name)
    if tries < 3:
        raise ValueError("as asked")
    return tries


@contextlib.contextmanager
def actor(function, **options):
    """The function as an actor of the application, while a worker of another broker runs it."""
    actors = []
    for url in URLS:
        # By default one call in a thousand does the upkeep, which would leave its test to chance.
        broker = RedisBroker(url=url, maintenance_chance=1_000_000 if function is third_time else 0)
        broker.add_middleware(Results(backend=ResultsBackend(url=url)))
        actors.append(dramatiq.actor(function, broker=broker, queue_name=function.__name__, store_results=True, **options))
    worker = dramatiq.Worker(actors[1].broker, worker_threads=2, worker_timeout=50)
    worker.start()
    try:
        yield actors[0]
    finally:
        worker.stop()


def result(message):
    return message.get_result(backend=ResultsBackend(url=APP_URL), block=True, timeout=1000 * PATIENCE_S)


@case
def dramatiq_does_and_acknowledges_jobs():
    with actor(add) as adds:
        messages = [adds.send(number, 1) for number in range(40)]
        same([result(message) for message in messages], list(range(1, 41)))
        becomes(lambda: adds.broker.do_qsize("add"), 0)


@case
def dramatiq_delays_a_job():
    with actor(clock) as clocks:
        begin = time.time()
        assert result(clocks.send_with_options(delay=300)) > begin + 0.29


@case
def dramatiq_tries_again_and_keeps_dead_letters():
    with actor(third_time, min_backoff=10, max_backoff=20) as tries:
        same(result(tries.send("dramatiq:lucky")), 3)
        tries.send_with_options(args=("dramatiq:doomed",), max_retries=1)
        becomes(lambda: client.zcard("dramatiq:third_time.XQ"), 1)
        same(client.get("dramatiq:doomed"), b"2")


@case
def dramatiq_limits_concurrency():
    one, two = (ConcurrentRateLimiter(LimitsBackend(url=url), "dramatiq:mutex", limit=1) for url in URLS)
    with one.acquire(), two.acquire(raise_on_failure=False) as second:
        same(second, False)
    with two.acquire(raise_on_failure=False) as second:
        same(second, True)


@contextlib.contextmanager
def task(function, kind=huey.RedisHuey, **options):
    """The function as a task of the application, while a consumer runs it."""
    queues = [kind(function.__name__, url=url, read_timeout=0.1) for url in URLS]
    tasks = [queue.task(**options)(function) for queue in queues]
    consumer = queues[1].create_consumer(workers=2, periodic=False)
    consumer.start()
    # The consumer has taken the signals that end this program.
    for number in signal.SIGINT, signal.SIGTERM:
        signal.signal(number, signal.SIG_DFL)
    try:
        yield tasks[0]
    finally:
        consumer.stop(graceful=True)


@case
def huey_does_jobs():
    with task(add, huey.PriorityRedisHuey) as adds:
        results = [adds(number, 1, priority=number % 3) for number in range(40)]
        same([result.get(blocking=True, timeout=PATIENCE_S) for result in results], list(range(1, 41)))


@case
def huey_delays_a_job():
    with task(clock) as clocks:
        begin = time.time()
        clocks.schedule(delay=3600)
        assert clocks.schedule(delay=1).get(blocking=True, timeout=PATIENCE_S) > begin + 0.9
        becomes(clocks.huey.scheduled_count, 1)


@case
def huey_tries_again():
    with task(third_time, retries=2, retry_delay=0.1) as tries:
        tries("huey:tries")
        becomes(lambda: client.get("huey:tries"), b"3")


async def taskiq_adds(kind, name, **options):
    brokers = [kind(url, queue_name=name, **options).with_result_backend(taskiq_redis.RedisAsyncResultBackend(url)) for url in URLS]
    adds, _ = (broker.register_task(add, "add") for broker in brokers)
    for broker in brokers:
        await broker.startup()
    worker = asyncio.create_task(taskiq.api.run_receiver_task(brokers[1]))
    jobs = [await adds.kiq(number, 1) for number in range(40)]
    same([(await job.wait_result(check_interval=0.02, timeout=PATIENCE_S)).return_value for job in jobs], list(range(1, 41)))
    return worker


@async_case
async def taskiq_does_jobs_from_a_list():
    await taskiq_adds(taskiq_redis.ListQueueBroker, "taskiq:list")


@async_case
async def taskiq_does_and_acknowledges_jobs_from_a_stream():
    worker = await taskiq_adds(taskiq_redis.RedisStreamBroker, "taskiq:stream", maxlen=1000)
    await asyncio.to_thread(becomes, lambda: client.xpending("taskiq:stream", "taskiq")["pending"], 0)
    same((client.xlen("taskiq:stream"), worker.done()), (40, False))


@case
def a_group_of_redis_py_takes_over_from_a_dead_consumer():
    worker = redis.Redis.from_url(WORKER_URL)
    client.xgroup_create("orders", "billing", mkstream=True)
    ids = [client.xadd("orders", {"number": number}) for number in range(10)]
    worker.xreadgroup("billing", "dead", {"orders": ">"}, count=4)
    same(client.xpending("orders", "billing")["consumers"], [{"name": b"dead", "pending": 4}])
    same([id for id, _ in worker.xautoclaim("orders", "billing", "alive", 0)[1]], ids[:4])
    same(worker.xack("orders", "billing", *ids), 4)
    same([(group["pending"], group["lag"]) for group in client.xinfo_groups("orders")], [(0, 6)])


if __name__ == "__main__":
    logging.disable(logging.ERROR)
    run()
