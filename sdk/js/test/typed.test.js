import assert from "node:assert/strict";
import { test } from "node:test";

import { encode } from "../src/codec.js";
import { RowCodec } from "../src/typed.js";

const PREFIX = "weir-typed:abcdefghijklmnop";
const codec = new RowCodec(PREFIX, { keeps_digits: true, drops_types: false, is_parquet: false });

/** Returns the JSON of what a function makes of a document. In both, @ stands for the prefix. */
function call(json, workerFunction) {
  const body = json.replaceAll("@", PREFIX);
  const documents = [codec.decode(body)];
  const [encodeResult = encode] = codec.restore(documents, body) ?? [];
  return encodeResult(workerFunction(documents[0])).replaceAll(PREFIX, "@");
}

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

const ROW =
  '{"day":"@Dp|2026-01-02","__proto__":["@Fq|NaN","NaN","@Nq2=9.5"],"map":{"@Lp|1":["@Up|1-2"],"@Dp|2026-01-03":"@Np|1"},' +
  '"long":"@Nq=0.100000000000000001","pair":"@Epm:C:A=[1,2]"}';

test("a function gets the JSON of typed values", () => {
  call(ROW, (row) => {
    const values = ["2026-01-02", [NaN, "NaN", 9.5], { 1: ["1-2"], "2026-01-03": "1" }];
    assert.deepEqual(Object.values(row).slice(0, 3), values);
    assert.throws(() => row.long * 2, /more digits/);
    return row;
  });
});

test("only a value that is passed on keeps its type", () => {
  for (const [row, workerFunction, want] of [
    [ROW, (row) => ({ ...row }), ROW],
    [ROW, ({ day, long }) => ({ when: day, long, year: day.slice(0, 4) }), '{"when":"@Dp|2026-01-02","long":"@Nq=0.100000000000000001","year":"2026"}'],
    ['{"a":"@Nq2=2.5","b":2.5}', ({ a, b }) => ({ a: a * 2, b, c: a }), '{"a":5,"b":2.5,"c":2.5}'],
    ['{"a":"@Np|1","b":"1"}', ({ a, b }) => ({ a, b, c: b }), '{"a":"@Np|1","b":"1","c":"1"}'],
    ['{"a":[2.0,-0.0,0.0],"b":2,"c":"2.0"}', (row) => row, '{"a":["@Fp=2","@Fp=-0","@Fp=0"],"b":2,"c":"2.0"}'],
  ]) {
    assert.equal(call(row, workerFunction), want);
  }
});
