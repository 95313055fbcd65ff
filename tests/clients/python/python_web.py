"""What web servers in Python share through Redis: sessions, cached pages, limits and channels. Each case has two servers."""

import asyncio
import queue
import threading

import flask
import flask_caching
import flask_limiter
import flask_session
import limits
import redis
import redis.asyncio
import socketio
from application import APP_URL, HOUR_S, PATIENCE_S, URLS, WORKER_URL, async_case, at_once, becomes
from cases import case, run, same
from channels_redis.core import RedisChannelLayer
from channels_redis.pubsub import RedisPubSubChannelLayer
from fastapi_cache.backends.redis import RedisBackend

client = redis.Redis.from_url(APP_URL)


@case
def flask_session_follows_its_cookie():
    def visit():
        flask.session["visits"] = flask.session.get("visits", 0) + 1
        return str(flask.session["visits"])

    def serve(url):
        app = flask.Flask("sessions")
        app.config.update(SESSION_TYPE="redis", SESSION_REDIS=redis.Redis.from_url(url))
        flask_session.Session(app)
        app.get("/")(visit)
        return app.test_client()

    one, two = map(serve, URLS)
    same(one.get("/").text, "1")
    two.set_cookie("session", one.get_cookie("session").value)
    same((two.get("/").text, one.get("/").text), ("2", "3"))


@case
def flask_caching_keeps_a_page_until_it_is_cleared():
    def serve(url):
        app = flask.Flask("pages")
        cache = flask_caching.Cache(app, config={"CACHE_TYPE": "RedisCache", "CACHE_REDIS_URL": url})
        app.get("/")(cache.cached(HOUR_S)(lambda: str(client.incr("flask:rendered"))))
        return app.test_client(), cache

    (one, cache), (two, _) = map(serve, URLS)
    same((one.get("/").text, two.get("/").text), ("1", "1"))
    cache.clear()
    same(two.get("/").text, "2")


@case
def flask_limiter_admits_three_requests():
    def serve(url):
        app = flask.Flask("limited")
        limiter = flask_limiter.Limiter(lambda: "me", app=app, storage_uri=url, default_limits=["3/hour"], swallow_errors=True)
        app.get("/")(lambda: "here")
        return app.test_client(), limiter

    servers = [serve(url) for url in URLS]
    same([servers[number % 2][0].get("/").status_code for number in range(5)], [200, 200, 200, 429, 429])


def admits_five_of_twelve(strategy):
    limiters = [strategy(limits.storage.storage_from_string(url)) for url in URLS]
    limit, name = limits.parse("5/hour"), strategy.__name__
    same(sum(at_once(lambda number: limiters[number % 2].hit(limit, name), 12)), 5)
    same(limiters[0].get_window_stats(limit, name).remaining, 0)
    assert limiters[1].storage.reset() > 0
    same(limiters[0].hit(limit, name), True)


@case
def limits_has_a_fixed_window():
    admits_five_of_twelve(limits.strategies.FixedWindowRateLimiter)


@case
def limits_has_a_moving_window():
    admits_five_of_twelve(limits.strategies.MovingWindowRateLimiter)


@case
def limits_has_a_sliding_counter():
    admits_five_of_twelve(limits.strategies.SlidingWindowCounterRateLimiter)


@async_case
async def fastapi_cache_clears_a_namespace():
    one, two = (RedisBackend(redis.asyncio.Redis.from_url(url)) for url in URLS)
    for name in [*(f"fast:users:{number}" for number in range(10)), "fast:pages:1"]:
        await one.set(name, b"value", HOUR_S)
    same(await two.get("fast:users:1"), b"value")
    await two.clear(namespace="fast:users")
    same(client.keys("fast:*"), [b"fast:pages:1"])


async def reaches_a_group(sender, receiver, subscribed):
    channels = [await receiver.new_channel() for _ in range(3)]
    for channel in channels:
        await receiver.group_add("room", channel)
    await asyncio.to_thread(becomes, subscribed, True)
    for number in range(10):
        await sender.group_send("room", {"type": "news", "number": number})
    for channel in channels:
        same([(await receiver.receive(channel))["number"] for _ in range(10)], list(range(10)))
    await receiver.flush()


def is_heard(channel):
    return redis.Redis.from_url(WORKER_URL).pubsub_numsub(channel)[0][1] > 0


@async_case
async def channels_reaches_a_group_by_sorted_sets():
    hosts = [{"address": url, "socket_timeout": PATIENCE_S} for url in URLS]
    await reaches_a_group(*(RedisChannelLayer(hosts=[host]) for host in hosts), lambda: True)
    same(client.keys("asgi*"), [])


@async_case
async def channels_reaches_a_group_by_publishing():
    await reaches_a_group(*(RedisPubSubChannelLayer(hosts=[url]) for url in URLS), lambda: is_heard("asgi__group__room"))


@case
def socketio_hears_another_server():
    heard = queue.Queue()

    class Listener(socketio.RedisManager):
        def _handle_emit(self, message):
            heard.put((message["event"], message["room"]))

    listener = Listener(WORKER_URL)
    socketio.Server(client_manager=listener, async_mode="threading")
    threading.Thread(target=listener._thread, daemon=True).start()
    becomes(lambda: is_heard("socketio"), True)
    socketio.RedisManager(APP_URL, write_only=True).emit("news", 7, room="room")
    same(heard.get(timeout=PATIENCE_S), ("news", "room"))


if __name__ == "__main__":
    run()
