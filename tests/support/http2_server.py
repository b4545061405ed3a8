"""A loopback HTTP/2 server that imitates an API server with slow writes."""

import socketserver
import ssl
import time
from contextlib import suppress
from select import select

from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.events import DataReceived, RequestReceived
from h2.settings import SettingCodes

MAX_STREAMS = 100
"""The requests in flight that an API server allows on one connection by default."""
POLL_S = 0.01


class Http2Server(socketserver.ThreadingTCPServer):
    """Each write takes `write_s`, and a read no time. `connections` has the address of each client connection."""

    daemon_threads = True
    request_queue_size = 256

    def __init__(self, key_pair, write_s):
        super().__init__(("127.0.0.1", 0), Http2Handler)
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.tls.load_cert_chain(key_pair)
        self.tls.set_alpn_protocols(["h2"])
        self.write_s, self.connections = write_s, []


class Http2Handler(socketserver.BaseRequestHandler):
    def handle(self):
        self.server.connections.append(self.client_address)
        self.protocol = H2Connection(H2Configuration(client_side=False))
        self.protocol.initiate_connection()
        self.protocol.update_settings({SettingCodes.MAX_CONCURRENT_STREAMS: MAX_STREAMS})
        self.due_s_by_stream = {}
        with suppress(OSError), self.server.tls.wrap_socket(self.request, server_side=True) as client:
            while self.receive_requests(client):
                self.answer_due_requests()
                client.sendall(self.protocol.data_to_send())

    def receive_requests(self, client):
        """Return False once the client has closed the connection."""
        if not client.pending() and not select([client], [], [], POLL_S)[0]:
            return True
        data = client.recv(65536)
        for event in self.protocol.receive_data(data):
            if isinstance(event, RequestReceived):
                is_write = dict(event.headers)[b":method"] != b"GET"
                self.due_s_by_stream[event.stream_id] = time.monotonic() + (self.server.write_s if is_write else 0)
            elif isinstance(event, DataReceived):
                self.protocol.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
        return bool(data)

    def answer_due_requests(self):
        for stream, due_s in list(self.due_s_by_stream.items()):
            if due_s <= time.monotonic():
                self.protocol.send_headers(stream, [(":status", "200")], end_stream=True)
                del self.due_s_by_stream[stream]
