"""Tests the client against the node that internal/systemtest/testdata/script/sdk_client.txtar starts."""

import http.client
import http.server
import itertools
import multiprocessing
import os
import threading
import unittest
from unittest import mock

from weir_sdk import Client, JobFailed, RequestRejected, ResultGone, Unreachable, WeirError


class ClientTest(unittest.TestCase):
    def connect(self, *args, **options):
        client = Client(*args, **options)
        self.addCleanup(client.close)
        return client

    def test_result(self):
        doc = {"n": 2**70, "text": "é"}
        job = self.connect().submit("echo", doc, id="..+py", priority=3)
        self.assertEqual((job.result(), job.done(), job.cancel()), (doc, True, False))
        with self.assertRaises(RequestRejected):
            self.connect().submit("echo", "another", id=job.id)

    def test_failure(self):
        with self.assertRaisesRegex(JobFailed, "(?s)failed in role work: .*no such user"):
            self.connect().submit("echo", "bad").result()

    def test_timeout_and_cancel(self):
        job = self.connect().submit("echo", 1, delay=3600)
        self.assertRaises(TimeoutError, job.result, timeout=0.01)
        self.assertEqual((job.done(), job.cancel()), (False, True))
        self.assertRaisesRegex(JobFailed, "cancelled", job.result)

    def test_job_is_fetched_by_its_id(self):
        self.connect().submit("echo", 7, id="fetched-1.py")
        client = self.connect()
        self.assertEqual(client.job("echo", "fetched-1.py").result(), 7)
        for unknown in ("never-submitted", ""):
            with self.assertRaises(RequestRejected) as caught:
                client.job("echo", unknown)
            self.assertEqual(caught.exception.status, 404)

    def test_map_outlasts_the_history(self):
        client = self.connect()
        early = client.submit("echo", 1, delay=3600)
        client.submit("echo", 1, id=early.id).cancel()
        self.assertEqual(list(client.map("echo", range(80))), list(range(80)))
        self.assertRaisesRegex(ResultGone, "use map", early.result)

    def test_map_is_bounded(self):
        docs = itertools.count()
        self.assertEqual(next(self.connect().map("echo", docs, buffersize=3)), 0)
        self.assertEqual(next(docs), 3)

    def test_addresses_and_tokens(self):
        address = os.environ["TEST_HTTP_ADDR"]
        self.assertEqual(self.connect(["unix:absent", address]).submit("echo", 1).result(), 1)
        self.assertRaises(RequestRejected, self.connect(address, token="").submit, "echo", 1)
        self.assertRaises(RequestRejected, self.connect().submit, "echo/jobs?x=", 1)
        self.assertRaises(ValueError, Client, "ftp://host")
        with mock.patch.dict(os.environ, WEIR_ADDR="unix:absent"):
            self.assertRaises(Unreachable, self.connect().submit, "echo", 1)

    def test_forked_children_get_their_own_results(self):
        client = self.connect()
        client.submit("echo", 0).result()  # Leaves an idle connection.

        def work(first):
            for n in range(first, first + 2):
                self.assertEqual(list(client.map("echo", [n])), [n])
            self.assertNotIn(inherited, client._transport._idle[address])

        ((address, [inherited]),) = client._transport._idle.items()
        children = [multiprocessing.get_context("fork").Process(target=work, args=[first]) for first in (10, 20)]
        for child in children:
            child.start()
        for child in children:
            child.join()
        self.assertEqual([child.exitcode for child in children], [0, 0])
        self.assertEqual(client.submit("echo", 1).result(), 1)

    def test_large_document_is_rejected(self):
        with self.assertRaises(RequestRejected) as raised:
            self.connect(retry_timeout=0).submit("echo", "x" * 8_000_000)
        self.assertEqual(raised.exception.status, 413)

    def test_failed_node_is_tried_last(self):
        requests = []

        class FailingNode(http.server.BaseHTTPRequestHandler):
            def do_POST(self):
                requests.append(self.rfile.read(int(self.headers["Content-Length"])))
                if len(requests) == 1:
                    self.wfile.write(b'HTTP/1.0 200 -\r\n\r\n{"id": "another", "state": "done"}')

        with http.server.HTTPServer(("127.0.0.1", 0), FailingNode) as node:
            threading.Thread(target=node.serve_forever, args=[0.01], daemon=True).start()
            client = self.connect([f"127.0.0.1:{node.server_port}", os.environ["TEST_HTTP_ADDR"]])
            self.assertRaisesRegex(WeirError, "about another job", client.submit, "echo", 1)
            self.assertEqual(client.submit("echo", 2).result(), 2)
            node.shutdown()
        self.assertEqual(requests, [b"1", b"2"])

    def test_lost_response_repeats_the_id(self):
        paths = []

        class LosingProxy(http.server.BaseHTTPRequestHandler):
            def do_POST(self):
                node = http.client.HTTPConnection(os.environ["TEST_HTTP_ADDR"])
                node.request("POST", self.path, self.rfile.read(int(self.headers["Content-Length"])), self.headers)
                body = node.getresponse().read()
                node.close()
                paths.append(self.path)
                if len(paths) > 1:
                    self.wfile.write(b"HTTP/1.0 %d -\r\n\r\n%b" % (503 if len(paths) == 2 else 200, body))

        with http.server.HTTPServer(("127.0.0.1", 0), LosingProxy) as proxy:
            threading.Thread(target=proxy.serve_forever, args=[0.01], daemon=True).start()
            job = self.connect(f"127.0.0.1:{proxy.server_port}").submit("echo", 1)
            proxy.shutdown()
        self.assertEqual(paths, [paths[0]] * 3)
        self.assertIn("existed", job._status)


if __name__ == "__main__":
    unittest.main()
