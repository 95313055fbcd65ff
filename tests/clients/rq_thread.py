"""A worker of rq 3.1 waits at its end for a thread of redis-py, which may just have gone to sleep for a minute. With Redis too."""

from redis.client import PubSub


def shorten_its_sleep():
    run_in_thread = PubSub.run_in_thread
    PubSub.run_in_thread = lambda self, **options: run_in_thread(self, **options | {"sleep_time": 0.1})
