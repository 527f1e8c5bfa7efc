// Reads the requests and writes the responses of `mode: frame`.
//
// Node cannot move a descriptor, so weir starts it with the protocol on two of its own. All other code has an empty
// stdin, and stderr as its stdout.

import { writeFileSync } from "node:fs";
import { Socket } from "node:net";

const INPUT_FD = 3;
const OUTPUT_FD = 4;
// Responses share a write, because a system call costs more than a small function. They are written once they
// represent this much work, and always before the next read.
const MAX_UNWRITTEN_MS = 10;
// Heartbeats are at least this far apart, so that a tight loop may ask for them.
const HEARTBEAT_MS = 20;

/**
 * A record, as weir sends it.
 * @typedef {object} Frame
 * @property {number} id
 * @property {number} attempt
 * @property {boolean} [last]
 * @property {string} [body]
 * @property {string} [key]
 * @property {Record<string, string>} [header]
 */

let unwritten = "";
let writeAt = 0;
let isConcurrent = false;

/**
 * Calls handle with each request, which is one frame or the frames of a batch. Resolves at the end of the input.
 * @param {(frames: Frame[]) => void} handle
 * @returns {Promise<void>}
 */
export function readRequests(handle) {
  const input = new Socket({ fd: INPUT_FD, readable: true, writable: false }).setEncoding("utf8");
  let partialLine = "";
  /** @type {Frame[]} */
  const batch = [];
  input.on("data", (/** @type {string} */ text) => {
    const lines = text.split("\n");
    lines[0] = partialLine + lines[0];
    partialLine = lines.pop() ?? "";
    writeAt = performance.now() + MAX_UNWRITTEN_MS;
    for (const line of lines) {
      /** @type {Frame} */
      const frame = JSON.parse(line);
      batch.push(frame);
      if (frame.last ?? true) handle(batch.splice(0));
    }
  });
  return new Promise((resolve, reject) => input.on("end", resolve).on("error", reject));
}

/**
 * Sends a response with the given fields.
 * @param {Frame} frame
 * @param {Record<string, string | boolean | undefined>} fields
 */
export function respond(frame, fields) {
  if (unwritten === "") process.nextTick(flush);
  unwritten += `${JSON.stringify({ id: frame.id, ...fields })}\n`;
  if (performance.now() >= writeAt) flush();
}

/**
 * Tells weir, once, that calls may overlap. Until then, it sends no second slow record.
 * @param {Frame} frame A record that is not complete.
 */
export function announceConcurrency(frame) {
  if (!isConcurrent) respond(frame, { concurrent: true });
  isConcurrent = true;
}

/** Writes all responses so far. */
export function flush() {
  if (unwritten !== "") writeFileSync(OUTPUT_FD, unwritten);
  unwritten = "";
  writeAt = performance.now() + MAX_UNWRITTEN_MS;
}

/** Restarts the deadline of a record until it is stopped: weir rejects a heartbeat for a completed one. */
export class Heartbeat {
  #frame;
  #dueAt = performance.now() + HEARTBEAT_MS;

  /** @param {Frame} frame */
  constructor(frame) {
    this.#frame = frame;
  }

  send() {
    if (performance.now() < this.#dueAt) return;
    this.#dueAt = performance.now() + HEARTBEAT_MS;
    respond(this.#frame, {});
    flush();
  }

  stop() {
    this.#dueAt = Infinity;
  }
}
