// Tests the client against the node that internal/systemtest/testdata/script/sdk_client.txtar starts.

import assert from "node:assert/strict";
import { once } from "node:events";
import http from "node:http";
import { text } from "node:stream/consumers";
import test from "node:test";

import { Client, JobFailed, RequestRejected, ResultGone, TimeoutError, Unreachable } from "weir-sdk";

const client = new Client();
const address = process.env.TEST_HTTP_ADDR;

test("result", async () => {
  const doc = { n: 2n ** 70n, text: "é" };
  const job = await client.submit("echo", doc, { id: "..+js", priority: 3 });
  assert.deepEqual([await job.result(), await job.done(), await job.cancel()], [doc, true, false]);
  await assert.rejects(client.submit("echo", "another", { id: job.id }), RequestRejected);
});

test("failure", async () => {
  await assert.rejects((await client.submit("echo", "bad")).result(), /JobFailed: .* in role work: .*no such user/s);
  const results = client.map("echo", [1, "bad", "bad"]);
  assert.equal((await results.next()).value, 1);
  await assert.rejects(results.next(), JobFailed);
});

test("timeout and cancel", async () => {
  const job = await client.submit("echo", 1, { delay: 3_600_000 });
  await assert.rejects(job.result({ timeout: 10 }), TimeoutError);
  assert.deepEqual([await job.done(), await job.cancel()], [false, true]);
  await assert.rejects(job.result(), { state: "cancelled" });
});

test("a job is fetched by its ID", async () => {
  await client.submit("echo", 7, { id: "fetched-1.js" });
  assert.equal(await (await client.job("echo", "fetched-1.js")).result(), 7);
  await assert.rejects(client.job("echo", "never-submitted"), { status: 404 });
  await assert.rejects(client.job("echo", ""), { name: "RequestRejected" });
});

test("map outlasts the history", async () => {
  const early = await client.submit("echo", 1, { delay: 3_600_000 });
  await (await client.submit("echo", 1, { id: early.id })).cancel();
  const docs = [...Array(80).keys()];
  const results = [];
  for await (const result of client.map("echo", docs)) results.push(result);
  assert.deepEqual(results, docs);
  await assert.rejects(early.result(), ResultGone);
});

test("map is bounded", async () => {
  let taken = 0;
  function* count() {
    for (;;) yield taken++;
  }
  const results = client.map("echo", count(), { bufferSize: 3 });
  assert.deepEqual([(await results.next()).value, taken], [0, 3]);
  await results.return();
});

test("addresses and tokens", async () => {
  const job = await new Client({ addr: ["unix:absent", address] }).submit("echo", 1);
  assert.equal(await job.result(), 1);
  await assert.rejects(new Client({ addr: address, token: "" }).submit("echo", 1), { status: 401 });
  await assert.rejects(client.submit("echo/jobs?x=", 1), RequestRejected);
  await assert.rejects(new Client({ addr: "unix:absent" }).submit("echo", 1), Unreachable);
  assert.throws(() => new Client({ addr: "ftp://host" }), TypeError);
});

test("a failed node is tried last", async (t) => {
  const requests = [];
  const node = http.createServer(async (request, response) => {
    if (requests.push(await text(request)) > 1) response.destroy();
    else response.writeHead(200, { Connection: "close" }).end('{"id": "another", "state": "done"}');
  });
  await once(node.listen(0, "127.0.0.1"), "listening");
  t.after(() => node.close());
  const twoNodes = new Client({ addr: [`127.0.0.1:${node.address().port}`, address] });
  await assert.rejects(twoNodes.submit("echo", 1), /about another job/);
  assert.equal(await (await twoNodes.submit("echo", 2)).result(), 2);
  assert.deepEqual(requests, ["1", "2"]);
});

test("a lost response repeats the ID", async (t) => {
  const ids = [];
  const proxy = http.createServer(async (request, response) => {
    const forwarded = http.request(`http://${address}${request.url}`, { method: "POST", headers: request.headers });
    const body = await text((await once(request.pipe(forwarded), "response"))[0]);
    ids.push(JSON.parse(body).id);
    if (ids.length === 1) response.destroy();
    else response.writeHead(ids.length === 2 ? 503 : 200, { Connection: "close" }).end(body);
  });
  await once(proxy.listen(0, "127.0.0.1"), "listening");
  t.after(() => proxy.close());
  const job = await new Client({ addr: `127.0.0.1:${proxy.address().port}` }).submit("echo", 1);
  assert.deepEqual(ids, [job.id, job.id, job.id]);
});
