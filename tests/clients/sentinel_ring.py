"""The peer of `job_faults.py`: a Valkey master and two replicas with `appendfsync always`, each beside a sentinel.

Machine N has the address 127.0.0.(N + 2), and announces the ports of proxies, which know a connection's source by that address.
The load balancer follows the majority of the sentinels, and closes its connections to a former master.
"""

import asyncio
import collections
import contextlib

from locks import NODES, Ring, becomes, end, spawn

DOWN_AFTER_MS = 1000


class Machine:
    """A server and its sentinel, which suffer each fault together."""

    def __init__(self, processes):
        self.processes = processes

    @property
    def returncode(self):
        return next((process.returncode for process in self.processes if process.returncode is not None), None)

    def send_signal(self, number):
        for process in self.processes:
            process.send_signal(number)

    def kill(self):
        for process in self.processes:
            with contextlib.suppress(ProcessLookupError):
                process.kill()

    async def wait(self):
        await asyncio.gather(*(process.wait() for process in self.processes))


def address(node):
    return f"127.0.0.{node + 2}"


class SentinelRing(Ring):
    def __init__(self, options, folder, has_disks):
        super().__init__(options, folder, has_disks)
        self.master, self.clients, self.watch = 0, set(), None
        self.server_port, self.sentinel_port, self.server_proxy, self.sentinel_proxy = range(options.port, options.port + 4)

    async def open(self):
        self.heal()
        for node in NODES:
            for proxy, port in (self.server_proxy, self.server_port), (self.sentinel_proxy, self.sentinel_port):
                self.proxies.append(await asyncio.start_server(lambda *near, to=(node, port): self.pass_on(*to, *near), address(node), proxy))
            self.configure(node)
            await self.start(node)
        await self.wait_until_whole()
        self.watch = asyncio.create_task(self.follow())

    def configure(self, node):
        folder = self.folder / str(node)
        folder.mkdir()
        common = f"bind {address(node)}\nbind-source-addr {address(node)}\nprotected-mode no\ndir {folder}\n"
        server = f"port {self.server_port}\nreplica-announce-ip {address(node)}\nreplica-announce-port {self.server_proxy}\n"
        server += 'save ""\nappendonly yes\nappendfsync always\nrepl-diskless-sync-delay 0\n'
        (folder / "server.conf").write_text(common + server + (f"replicaof {address(0)} {self.server_proxy}\n" if node else ""))
        rules = [f"monitor m {address(0)} {self.server_proxy} 2", f"down-after-milliseconds m {DOWN_AFTER_MS}", "failover-timeout m 3000"]
        rules += [f"announce-ip {address(node)}", f"announce-port {self.sentinel_proxy}"]
        (folder / "sentinel.conf").write_text(common + f"port {self.sentinel_port}\n" + "".join(f"sentinel {rule}\n" for rule in rules))

    async def start(self, node):
        folder = self.folder / str(node)
        lines = [[folder / "server.conf"], [folder / "sentinel.conf", "--sentinel"]]
        with (self.folder / "log").open("a") as log:
            self.nodes[node] = Machine([await spawn([self.options.valkey, *words], stdout=log, stderr=log) for words in lines])

    async def close(self):
        if self.watch:
            self.watch.cancel()
        await asyncio.gather(*map(end, self.nodes.values()))
        await super().close()

    async def pass_on(self, target, port, near_reader, near_writer):
        source = int(near_writer.get_extra_info("peername")[0].rpartition(".")[2]) - 2
        await self.relay((source, target), (address(target), port), near_reader, near_writer)

    async def ask(self, node, port, command):
        """The first bytes of the reply; none from a machine that does not answer."""
        with contextlib.suppress(OSError, TimeoutError):
            reader, writer = await asyncio.open_connection(address(node), port)
            with contextlib.closing(writer):
                writer.write(command + b"\r\n")
                return await asyncio.wait_for(reader.read(1 << 16), 0.2)
        return b""

    async def wait_until_whole(self):
        async def is_whole():
            views = [await self.ask(node, self.sentinel_port, b"INFO sentinel") for node in NODES]
            replicas = await self.ask(self.master, self.server_port, b"INFO replication")
            return replicas.count(b"state=online") == 2 and all(b"status=ok" in view and b"slaves=2,sentinels=3" in view for view in views)

        self.check(await becomes(is_whole), "the sentinels do not settle")

    async def follow(self):
        while True:
            replies = await asyncio.gather(*(self.ask(node, self.sentinel_port, b"SENTINEL GET-MASTER-ADDR-BY-NAME m") for node in NODES))
            votes = collections.Counter(node for reply in replies for node in NODES if address(node).encode() in reply)
            for master in [node for node, count in votes.items() if count >= 2 and node != self.master]:
                self.master = master
                for client in list(self.clients):
                    client.close()
            await asyncio.sleep(0.1)

    async def serve(self, _, near_reader, near_writer):
        self.clients.add(near_writer)
        await self.relay(None, (address(self.master), self.server_port), near_reader, near_writer)
        self.clients.remove(near_writer)
