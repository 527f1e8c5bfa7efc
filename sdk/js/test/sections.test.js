import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";

import { encode, setBufferCollector } from "../src/codec.js";
import { LineSplitter } from "../src/frames.js";
import { encodeWithBuffers, referTo, Section } from "../src/sections.js";

setBufferCollector(referTo);
const { prefix, valid, invalid } = JSON.parse(readFileSync(new URL("../../testdata/sections.json", import.meta.url)));

function sectionBytes(vectors) {
  const table = JSON.stringify({ prefix, buffers: vectors.map(({ descriptor }) => descriptor) });
  const data = vectors.map((vector) => Buffer.from(vector.data, "hex"));
  return Buffer.concat([Buffer.of(0xff), Buffer.from(`${table}\n`), ...data]);
}

function receive(name, references = 1) {
  const [section] = new LineSplitter().split(sectionBytes([valid.find((vector) => vector.name === name)]));
  const values = Array(references).fill(`${prefix}0`);
  section.restore(values, false);
  return values;
}

function send(value) {
  const { table, parts } = encodeWithBuffers(encode, { a: [value] });
  const [{ shape = [], ...descriptor }] = JSON.parse(table).buffers;
  return { descriptor: { ...descriptor, shape }, data: Buffer.from(parts[0].data).toString("hex") };
}

test("a value that is passed on does not change", () => {
  for (const { name, descriptor, data } of valid) {
    assert.deepEqual(send(receive(name)[0]), { descriptor: { shape: [], ...descriptor }, data }, name);
  }
});

test("invalid tables are rejected", () => {
  for (const [name, table] of Object.entries(invalid)) assert.throws(() => new Section(table), name);
});

test("values have their class and shape", () => {
  assert.deepEqual(receive("bytes"), [Buffer.of(0xff, 0x0a, 0, 0x7b)]);
  assert.deepEqual(receive("matrix"), [Object.assign(Uint8Array.of(0, 1, 2, 255, 10, 5), { shape: [2, 3] })]);
  assert.deepEqual(receive("bfloat16"), [Object.assign(Float32Array.of(1.5, -2), { shape: [2] })]);
  assert.deepEqual(receive("dates"), [["1970-01-02"]]);
  const [first, second] = receive("matrix", 2);
  first[0] = 9;
  assert.equal(second[0], 0);
});

test("new and changed values are described as they are", () => {
  const descriptor = { kind: "array", dtype: "int16", shape: [1], notation: "javascript", spelled: false, bytes: 2 };
  assert.deepEqual(send(Int16Array.of(1, 2, 3).subarray(1, 2)), { descriptor, data: "0200" });
  assert.equal(send(new ArrayBuffer(1)).descriptor.kind, "bytes");
  assert.throws(() => send(Object.assign(new Int8Array(3), { shape: [2, 2] })), /3 numbers cannot have the shape/);
  assert.equal(send(receive("bfloat16")[0].fill(0.1)).descriptor.dtype, "float32");
  assert.equal(encodeWithBuffers(encode, receive("dates")[0].fill("x")), '["x"]');
  assert.equal(JSON.stringify(Buffer.of(1)), '{"type":"Buffer","data":[1]}');
});

test("the input may arrive in any chunks", () => {
  let seed = 1;
  const random = (limit) => (seed = (seed * 48271) % 2147483647) % limit;
  for (let round = 0; round < 500; round++) {
    const items = Array.from({ length: 8 }, () => (random(2) ? "é".repeat(random(4)) : valid.slice(random(25))));
    const input = Buffer.concat(
      items.map((item) => (Array.isArray(item) ? sectionBytes(item) : Buffer.from(`${item}\n`))),
    );
    const [splitter, got] = [new LineSplitter(), []];
    for (let offset = 0; offset < input.length;) {
      got.push(...splitter.split(input.subarray(offset, (offset += 1 + random(round * 4 + 1)))));
    }
    const describe = (item, index) => {
      if (typeof item === "string") return item;
      const values = items[index].map((_, position) => prefix + position);
      item.restore(values, false);
      return values.map((value) => send(value).data);
    };
    const want = items.map((item) => (Array.isArray(item) ? item.map(({ data }) => data) : item));
    assert.deepEqual(got.map(describe), want);
  }
});
