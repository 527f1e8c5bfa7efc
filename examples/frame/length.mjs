#!/usr/bin/env node
// A worker for mode: frame that prefixes each record with its length. It handles many records concurrently,
// and responds to each when it is done, in any order.
import { createInterface } from "node:readline";
import { setTimeout } from "node:timers/promises";

const respond = (id, fields) => console.log(JSON.stringify({ id, ...fields }));

async function handle(record) {
  await setTimeout(10 * Math.random()); // stands in for a call to a service
  return `${record.body.length} ${record.body}`;
}

for await (const line of createInterface({ input: process.stdin })) {
  const record = JSON.parse(line);
  handle(record).then(
    (body) => respond(record.id, { body, done: true }),
    // An error uses up an attempt. Add retry: true to retry without using one, or poison: true if no retry can help.
    (e) => respond(record.id, { error: String(e) }),
  );
}
