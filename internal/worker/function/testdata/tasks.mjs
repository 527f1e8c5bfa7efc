// The functions of TestConversations. tasks.py has the same ones.

import { execSync } from "node:child_process";
import { setImmediate, setTimeout } from "node:timers/promises";

import { BadDocument, DROP, Retry } from "weir-sdk";

console.log("a banner");
setInterval(() => {}, 1000); // An open handle must not keep the runner alive.

export function act(doc) {
  if (doc === "bad") throw new BadDocument("no such user");
  if (doc === "foreign") throw new (class extends class BadDocument extends Error {} {})("from another version");
  if (doc === "retry") throw new Retry("later");
  if (doc === "fail") throw new Error("broken");
  if (doc === "verbose") throw new Error("\ud83dé".repeat(5000));
  if (doc === "memory") process.exit(1);
  if (doc === "print") {
    console.log("from print");
    execSync("echo from a child; cat", { stdio: "inherit" });
  }
  if (doc === "values") return [NaN, -Infinity, new Float32Array([0.5]), new Date("2030-01-02"), 2n ** 70n];
  if (doc === "unencodable") return { field: Promise.resolve() };
  if (doc === "function") return { field: doc.trim };
  if (doc === "nested drop") return { field: DROP };
  if (doc === "opaque") return { list: [{}, { field: new (class Opaque {})() }] };
  if (doc === "exception") return { field: Object.assign(new Error("broken"), { code: 1 }) };
  if (doc === "retry group") throw new AggregateError([new Retry("later"), new AggregateError([new Retry("later")])]);
  if (doc === "mixed group") throw new AggregateError([new Retry("later"), new Error("broken")]);
  if (doc === "iterator") return new Set([1, 2]).values();
  if (doc === "large") return "é".repeat(600);
  return doc === "drop" ? DROP : doc;
}

export function* generate(docs) {
  for (const doc of docs) yield act(doc);
}

export async function* generate_async(docs) {
  for (const doc of docs) yield act(await setImmediate(doc));
}

export const act_on_all = (docs) => docs.filter((doc) => doc !== "skip").map(act);

let release;
export async function overlap(doc) {
  if (doc === "first") await new Promise((resolve) => (release = resolve));
  else setImmediate().then(release);
  return doc;
}

export const describe = (doc, context) => [context.attempt, context.key, context.headers, context.jobId];
export const describe_all = (docs, context) => context.batch.map((item) => [context.attempt, item.key]);
export const optional = (doc, second = "unset") => second;

const contexts = [];
export function beat(doc, context) {
  contexts.push(context);
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 30); // Heartbeats are at least 20 ms apart.
  for (const each of contexts) each.heartbeat();
}

let calls = 0;
export const Counter = async () => ++calls;
Counter.close = async () => console.log(`counted ${await setTimeout(0, calls)}`);

export const close = () => console.log("module closed");
export const constant = 1;
