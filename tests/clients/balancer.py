"""A load balancer for TCP, as a Kubernetes Service is one: each new connection goes to the next node."""

import asyncio
import contextlib
import itertools
import threading


async def copy(reader, writer):
    with contextlib.suppress(OSError), contextlib.closing(writer):
        while chunk := await reader.read(1 << 16):
            writer.write(chunk)
            await writer.drain()


@contextlib.contextmanager
def balancer(front_ports, node_ports):
    """Listens on the front ports of loopback until the block ends."""

    async def serve(client_reader, client_writer):
        node_reader, node_writer = await asyncio.open_connection("127.0.0.1", next(targets))
        await asyncio.gather(copy(client_reader, node_writer), copy(node_reader, client_writer))

    async def main():
        servers = [await asyncio.start_server(serve, "127.0.0.1", port, backlog=1024) for port in front_ports]
        listening.set()
        await asyncio.to_thread(ended.wait)
        for server in servers:
            server.close()

    targets, listening, ended = itertools.cycle(node_ports), threading.Event(), threading.Event()
    thread = threading.Thread(target=lambda: asyncio.run(main()))
    thread.start()
    try:
        assert listening.wait(10), "the balancer does not listen"
        yield
    finally:
        ended.set()
        thread.join()
