// Reads the requests and writes the responses of `mode: frame`.
//
// Node cannot move a descriptor, so weir starts it with the protocol on two of its own. All other code has an empty
// stdin, and a stdout that goes to the log.

import { writeFileSync, writevSync } from "node:fs";
import { Socket } from "node:net";

import { takeNewMessages } from "./imports.js";
import { Section, SECTION_START } from "./sections.js";

const INPUT_FD = 3;
const OUTPUT_FD = 4;
// Responses share a write, because a system call costs more than a small function. They are written once they
// represent this much work, and always before the next read.
const MAX_UNWRITTEN_MS = 10;
// They are also written once their buffers have this size.
const MAX_UNWRITTEN_BYTES = 1 << 20;
// Heartbeats are at least this far apart, so that a tight loop may ask for them.
const HEARTBEAT_MS = 20;
// A request that has waited this long for synchronous calls goes back to weir, once the current call has returned.
const GIVE_BACK_MS = 100;
// internal/worker/frame explains these, in short_form.go and give_back.go.
const SHORT_REQUEST = " ";
const RESUME_LINE = "-";
const NEWLINE = 0x0a;

/**
 * A record, as weir sends it.
 * @typedef {object} Frame
 * @property {number} id
 * @property {number} attempt
 * @property {boolean} [last]
 * @property {boolean} [pinned] The record must not be given back.
 * @property {string} [body]
 * @property {string} [path] With `input: path`, instead of the body.
 * @property {string} [directory] With `output: files`.
 * @property {string} [key]
 * @property {Record<string, string>} [header]
 * @property {boolean} [isSplit] The runner adds this property if the outputs for a file are lines, and not one file.
 * @property {Section} [section] The runner adds this property if the body has buffers.
 */

/** @type {Uint8Array[]} What precedes unwritten, up to the end of the last section. */
let unwrittenParts = [];
let unwrittenBytes = 0;
let unwritten = "";
let writeAt = 0;
let isConcurrent = false;

/** Splits the input into lines and sections. */
export class LineSplitter {
  /** @type {Buffer[]} The start of a line. */
  #partial = [];
  /** @type {Section | undefined} Has missing data. */
  #section;

  /**
   * Returns the lines and sections that chunk completes.
   * @param {Buffer} chunk
   */
  split(chunk) {
    /** @type {(string | Section)[]} */
    const items = [];
    for (let offset = 0; ;) {
      if (this.#section) {
        offset = this.#section.fill(chunk, offset);
        if (!this.#section.isComplete) return items;
        items.push(this.#section);
        this.#section = undefined;
      }
      const isTable = (this.#partial[0]?.[0] ?? chunk[offset]) === SECTION_START;
      const start = isTable ? -1 : chunk.indexOf(SECTION_START, offset);
      const end = isTable ? chunk.indexOf(NEWLINE, offset) : start < 0 ? chunk.lastIndexOf(NEWLINE) : start - 1;
      if (end < offset) {
        if (offset < chunk.length) this.#partial.push(chunk.subarray(offset));
        return items;
      }
      const last = chunk.subarray(offset, end);
      const bytes = this.#partial.length > 0 ? Buffer.concat([...this.#partial.splice(0), last]) : last;
      offset = end + 1;
      if (isTable) this.#section = new Section(bytes.toString("utf8", 1));
      else for (const line of bytes.toString().split("\n")) items.push(line);
    }
  }
}

/**
 * Calls handle with each request, which is one frame or the frames of a batch, and cancel with the ID of each call that
 * weir finds overdue. Resolves at the end of the input.
 * @param {{handle: (frames: Frame[]) => void, cancel: (id: number) => void}} handlers
 * @param {boolean} givesBack Requests that wait behind a long call go back to weir.
 * @returns {Promise<void>}
 */
export function readRequests({ handle, cancel }, givesBack) {
  const input = new Socket({ fd: INPUT_FD, readable: true, writable: false });
  const splitter = new LineSplitter();
  /** @type {Frame[]} */
  const batch = [];
  /** @type {Section | undefined} */
  let section;
  let lastId = 0;
  let isDiscarding = false;
  input.on("data", (/** @type {Buffer} */ chunk) => {
    writeAt = performance.now() + MAX_UNWRITTEN_MS;
    const giveBackAt = givesBack ? performance.now() + GIVE_BACK_MS : Infinity;
    for (const line of splitter.split(chunk)) {
      if (typeof line !== "string") {
        section = line;
        continue;
      }
      if (line === RESUME_LINE) {
        isDiscarding = false;
        continue;
      }
      /** @type {Frame | {cancel: number}} */
      const frame = line[0] === SHORT_REQUEST ? { id: lastId + 1, attempt: 1, body: line.slice(1) } : JSON.parse(line);
      if ("cancel" in frame) {
        cancel(frame.cancel);
        continue;
      }
      lastId = frame.id;
      if (section) frame.section = section;
      section = undefined;
      if (!frame.pinned && !isDiscarding && !isConcurrent && performance.now() >= giveBackAt) {
        isDiscarding = true;
        report("returned", { from: frame.id });
      }
      if (isDiscarding && !frame.pinned) continue;
      batch.push(frame);
      if (frame.last ?? true) handle(batch.splice(0));
    }
  });
  return new Promise((resolve, reject) => input.on("end", resolve).on("error", reject));
}

/**
 * Sends a response with the given fields.
 * @param {Frame} frame
 * @param {Record<string, unknown>} fields
 */
export function respond(frame, fields) {
  if (unwritten === "") process.nextTick(flush);
  unwritten += `${JSON.stringify({ id: frame.id, ...fields })}\n`;
  if (performance.now() >= writeAt) flush();
}

/**
 * Sends an output.
 * @param {Frame} frame
 * @param {import("./sections.js").Body} body
 * @param {boolean} isLast
 */
export function sendOutput(frame, body, isLast) {
  if (typeof body !== "string") {
    if (unwritten !== "") unwrittenParts.push(Buffer.from(unwritten));
    for (const part of body.section()) unwrittenParts.push(part);
    unwritten = "";
    unwrittenBytes += body.size;
  }
  const header = frame.isSplit && { ...frame.header, "weir-record": undefined };
  respond(frame, { header, body: String(body), done: isLast || undefined });
  if (unwrittenBytes >= MAX_UNWRITTEN_BYTES) flush();
}

/**
 * Tells weir, once, that calls may overlap. Until then, it sends no second slow record.
 * @param {Frame} frame A record that is not complete.
 */
export function announceConcurrency(frame) {
  if (!isConcurrent) respond(frame, { concurrent: true });
  isConcurrent = true;
}

/**
 * Sends a message about the runner itself, immediately.
 * @param {string} event
 * @param {Record<string, unknown>} [fields]
 */
export function report(event, fields) {
  unwritten += `${JSON.stringify({ runner: event, ...fields })}\n`;
  flush();
}

/** Writes all responses so far, after the modules that may have produced them. */
export function flush() {
  if (unwritten !== "") {
    const lines = takeNewMessages().map((message) => `${JSON.stringify(message)}\n`);
    if (unwrittenParts.length === 0) writeFileSync(OUTPUT_FD, lines.join("") + unwritten);
    else writeAll([Buffer.from(lines.join("")), ...unwrittenParts, Buffer.from(unwritten)]);
  }
  unwrittenParts = [];
  unwrittenBytes = 0;
  unwritten = "";
  writeAt = performance.now() + MAX_UNWRITTEN_MS;
}

/** @param {Uint8Array[]} parts */
function writeAll(parts) {
  let written = writevSync(OUTPUT_FD, parts);
  for (const part of parts) {
    if (written < part.length) writeFileSync(OUTPUT_FD, part.subarray(written)); // A signal has interrupted the write.
    written = Math.max(written - part.length, 0);
  }
}

/** A call that has begun. weir rejects any response for a completed record, so a call sends none once it has ended. */
export class Call {
  isCancelled = false;
  #frame;
  #heartbeatDueAt = performance.now() + HEARTBEAT_MS;
  /** @type {AbortController | undefined} Created on demand, because it costs more than a small function. */
  #controller;

  /** @param {Frame} frame For a batch, the first. */
  constructor(frame) {
    this.#frame = frame;
  }

  get signal() {
    this.#controller ??= new AbortController();
    if (this.isCancelled) this.#controller.abort();
    return this.#controller.signal;
  }

  /** Restarts the deadline, unless the last heartbeat is very recent. */
  heartbeat() {
    if (performance.now() < this.#heartbeatDueAt) return;
    this.#heartbeatDueAt = performance.now() + HEARTBEAT_MS;
    respond(this.#frame, {});
    flush();
  }

  /** Fails the record, and then aborts the signal, whose listeners are the user's code. */
  cancel() {
    this.isCancelled = true;
    this.end();
    respond(this.#frame, { error: "cancelled" });
    flush();
    this.#controller?.abort();
  }

  end() {
    this.#heartbeatDueAt = Infinity;
  }
}
