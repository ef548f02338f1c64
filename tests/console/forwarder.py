"""A tunnel between the browser and a node, which can delay or lose a response."""

import contextlib
import itertools
import socket
import threading


class Forwarder:
    """One TCP port, like `ssh -L`. With several targets, it balances the connections among them.

    `on_response(request, data)` gets each part of a response, with the first line of its request. It may block, and an
    OSError ends the connection.
    """

    def __init__(self, *ports, on_response=lambda request, data: None):
        self.targets = itertools.cycle(ports)
        self.on_response = on_response
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.host = f"localhost:{self.listener.getsockname()[1]}"
        self.url = f"http://{self.host}"
        self.connections = []
        self.is_broken = False
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        with contextlib.suppress(OSError):
            while True:
                client, _ = self.listener.accept()
                if self.is_broken:
                    client.close()
                    continue
                self.connect(client, socket.create_connection(("127.0.0.1", next(self.targets))))

    def connect(self, client, server):
        request = b""

        def note(data):
            nonlocal request
            line = data.partition(b"\r\n")[0]
            if line.endswith(b" HTTP/1.1"):
                request = line

        self.connections += [client, server]
        for way in [(client, server, note), (server, client, lambda data: self.on_response(request, data))]:
            threading.Thread(target=self.copy, args=way, daemon=True).start()

    @staticmethod
    def copy(source, sink, inspect):
        with contextlib.suppress(OSError):
            while data := source.recv(65536):
                inspect(data)
                sink.sendall(data)
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)

    def break_down(self):
        self.is_broken = True
        for connection in self.connections:
            with contextlib.suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)

    def close(self):
        self.break_down()
        self.listener.shutdown(socket.SHUT_RDWR)
        for one in [self.listener, *self.connections]:
            one.close()
