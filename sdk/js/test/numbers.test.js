import assert from "node:assert/strict";
import { test } from "node:test";

import { encode } from "../src/codec.js";
import { RowCodec } from "../src/numbers.js";

const codec = new RowCodec({ type: { m: ["map", null, "float"] }, keeps_digits: true, problem: "" });

test("a decimal is a number unless that would round it", () => {
  for (const text of [
    "19.99",
    "0.30000000000000004",
    "2.500000000000000000",
    "0.000000000000000000",
    "9.999999999999999e+22",
  ]) {
    assert.equal(codec.decode(text), Number(text));
  }
  for (const text of ["0.100000000000000001", "-9007199254740993.00", "1e400", "1e-400"]) {
    const row = `{"a":[${text}],"text":"\\"${text}"}`;
    assert.equal(encode(codec.decode(row)), row);
    assert.throws(() => codec.decode(text) > 0, /more digits/);
    assert.throws(() => structuredClone(codec.decode(row)), { name: "DataCloneError" });
  }
});

test("only floats become NaN", () => {
  const text = '{"m":{"__proto__":"NaN","b":null},"constructor":"NaN"}';
  const row = codec.decode(text);
  assert.deepEqual([Object.values(row.m), row.constructor], [[NaN, null], "NaN"]);
  assert.equal(codec.encoderFor(row)(row), text);
});
