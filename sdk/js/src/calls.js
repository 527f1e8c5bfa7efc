// Calls the user's function for a record or a batch, and responds with its results.
//
// A record gets no output until all of its calls have succeeded, so that weir can retry it, or split it into lines. Only
// outputs that are too large to wait in memory are sent earlier.

import { isDeepStrictEqual } from "node:util";

import { decode, encode as encodePlain, isTypedArray, setBufferCollector } from "./codec.js";
import { formatError, hasErrorName, isBug } from "./failures.js";
import { announceConcurrency, Call, flush, respond, sendOutput } from "./frames.js";
import { checkOrder } from "./order.js";
import { BufferedText, encodeWithBuffers, joinLines, MAX_DOCUMENT_BYTES, referTo, rowsOf } from "./sections.js";
import { RowCodec } from "./typed.js";
import { BadDocument, DROP } from "./worker.js";

// The outputs of a block are joined into records of about this length, whose frames fit any record-max.
const BLOCK_CHARS = 1 << 14;
// Such a record also ends once it has this much data in buffers.
const BLOCK_BUFFER_BYTES = 1 << 20;
// The outputs of a record wait until it is complete, or until they have this size. From then on, they flow in small steps.
const MAX_HELD_BYTES = 64 << 20;
const FLOWING_BYTES = 1 << 20;
// The results for a batch wait in memory, so an endless generator must fail. No batch has so many lines.
const MAX_BATCH_RESULTS = 1 << 20;
// weir rejects a line that is longer than this many times record-max.
const MAX_LINE_FACTOR = 3;
// With the setting aligns_results, these mark the lines of a block's response.
const NO_RESULT = "=";
const DROPPED_RESULT = "!";
const FURTHER_RESULT = "+";
const ONE_FILE_ERROR =
  `the results for a file have more than ${MAX_HELD_BYTES >> 20} MiB, and a later role needs them as one file: ` +
  "write it with output: files";

/** @typedef {import("./frames.js").Frame} Frame */
/** @typedef {import("./worker.js").Context} Context */
/** @typedef {(...parameters: unknown[]) => unknown} WorkerFunction */
/** @typedef {(result: unknown) => string} Encoder */
/** @typedef {import("./sections.js").Body} Body */
/** @typedef {Body | typeof DROP | undefined} Output The JSON of a result, or the reason why there is none. */
/**
 * The role's settings. internal/worker/function defines them.
 * @typedef {object} Settings
 * @property {string} file
 * @property {string} name
 * @property {number} record_max
 * @property {boolean} one_call
 * @property {boolean} tombstones
 * @property {string} missing_file_hint
 * @property {string} args
 * @property {boolean} stops_at_bug
 * @property {boolean} output_files
 * @property {boolean} has_result_port
 * @property {boolean} reports_imports
 * @property {boolean} aligns_results
 * @property {boolean} merges
 * @property {boolean} gives_back
 * @property {boolean} splits_files
 * @property {string} typed_prefix
 */

/** The outputs of a record that wait for its end. Once they are too large, all but the last are sent. */
class Backlog {
  /** @type {Body[]} */
  bodies = [];
  hasDropped = false;
  #frame;
  #isBlock;
  #isAligned;
  #splitsFiles;
  #callHasResult = false;
  #callHasDropped = false;
  #freeBytes = MAX_HELD_BYTES;

  /**
   * @param {Frame} frame
   * @param {boolean} isBlock
   * @param {Settings} settings
   */
  constructor(frame, isBlock, settings) {
    this.#frame = frame;
    this.#isBlock = isBlock;
    this.#isAligned = isBlock && settings.aligns_results;
    this.#splitsFiles = settings.splits_files;
  }

  /** @param {Output} output Of the current call. */
  add(output) {
    if (output === DROP) this.hasDropped = this.#callHasDropped = true;
    if (!isBody(output)) return;
    const body = this.#isAligned && this.#callHasResult ? markAsFurther(output) : output;
    this.#callHasResult = true;
    this.#freeBytes -= typeof body === "string" ? body.length + 1 : body.text.length + 1 + body.size;
    if (this.#freeBytes < 0) {
      const earlier = this.bodies.splice(0);
      if (earlier.length > 0 && isFile(this.#frame)) {
        if (!this.#splitsFiles) throw new BadDocument(ONE_FILE_ERROR);
        this.#frame.isSplit = true;
      }
      for (const body of this.#isBlock ? joinIntoBlocks(earlier) : earlier) sendOutput(this.#frame, body, false);
      flush();
      this.#freeBytes = FLOWING_BYTES;
    }
    this.bodies.push(body);
  }

  endCall() {
    if (this.#isAligned && !this.#callHasResult) this.bodies.push(this.#callHasDropped ? DROPPED_RESULT : NO_RESULT);
    this.#callHasResult = this.#callHasDropped = false;
  }
}

/** Handles the requests of one process. */
export class Caller {
  #function;
  #settings;
  #codec;
  #args;
  #takesContext;
  /** @type {Map<number, Call>} The calls that weir may cancel, by the ID of their record. */
  #suspended = new Map();
  /** @type {Set<Frame[]>} The batches whose calls have not ended. */
  #openBatches = new Set();

  /**
   * @param {WorkerFunction} workerFunction
   * @param {Settings} settings
   * @param {import("./typed.js").Columns | null} columns
   */
  constructor(workerFunction, settings, columns) {
    setBufferCollector(referTo);
    this.#function = workerFunction;
    this.#settings = settings;
    this.#codec = new RowCodec(settings.typed_prefix, columns);
    this.#args = /** @type {Context["args"]} */ (decode(settings.args || "{}"));
    // length does not count a parameter with a default, as in (doc, { args } = {}).
    this.#takesContext = workerFunction.length > (settings.output_files ? 2 : 1) || settings.args !== "";
  }

  /**
   * Completes or fails each frame of a request.
   * @param {Frame[]} frames
   */
  handle(frames) {
    return frames[0].last === undefined ? this.#handleRecord(frames[0]) : this.#handleBatch(frames);
  }

  /**
   * Cancels the call for a record, and reports whether it was still open.
   * @param {number} id
   */
  cancel(id) {
    this.#suspended.get(id)?.cancel();
    return this.#suspended.delete(id);
  }

  /**
   * Stops the run if an error that ends the process, as from a timer, is a bug. Any open record can carry that.
   * @param {unknown} error
   */
  reportUncaught(error) {
    const id = [...this.#suspended.keys()][0] ?? [...this.#openBatches][0]?.[0].id;
    if (id !== undefined && isBug(error) && this.#settings.stops_at_bug) this.#fail([{ id, attempt: 0 }], error);
  }

  /** @param {Frame} frame */
  async #handleRecord(frame) {
    const call = new Call(frame);
    let hasSuspended = false;
    try {
      const { documents, encoders } = this.#parse(frame);
      if (documents.length > 1 && this.#settings.one_call) {
        throw new BadDocument("the record has several documents, and idempotent: false allows only one call for it");
      }
      const context = new CallContext(frame, call, this.#args);
      const backlog = new Backlog(frame, documents.length > 1, this.#settings);
      /** @type {unknown[] | undefined} */
      let originals;
      for (const [index, document] of documents.entries()) {
        const encode = encoders?.[index] ?? encodePlain;
        let result = this.#call(document, context, frame.directory);
        if (!hasSuspended && (isThenable(result) || isAsyncIterable(result))) {
          hasSuspended = true;
          this.#suspended.set(frame.id, call);
          announceConcurrency(frame);
        }
        // Without an await, a synchronous function finishes one record before it starts the next.
        if (isThenable(result)) result = await result;
        if (call.isCancelled) return;
        // Each item is encoded immediately, since a generator may reuse it.
        if (isAsyncIterable(result)) {
          for await (const item of result) {
            if (call.isCancelled) break;
            backlog.add(this.#toOutput(item, encode));
            call.heartbeat();
          }
        } else if (isIterator(result)) {
          for (const item of result) {
            backlog.add(this.#toOutput(item, encode));
            call.heartbeat();
          }
        } else if (this.#settings.merges && (result === undefined || result === null)) {
          originals ??= this.#parse(frame).documents;
          backlog.add(this.#changesOf(document, originals[index], encode));
        } else {
          backlog.add(this.#toOutput(result, encode));
        }
        if (call.isCancelled) return;
        backlog.endCall();
        call.heartbeat();
      }
      this.#complete(frame, backlog.bodies, backlog.hasDropped, documents.length);
    } catch (error) {
      if (!call.isCancelled) this.#fail([frame], error);
    } finally {
      call.end();
      if (hasSuspended) this.#suspended.delete(frame.id);
    }
  }

  /** @param {Frame} frame */
  #parse(frame) {
    const documents = parseRecord(frame, this.#codec);
    const encoders = this.#codec.restore(documents, frame.body ?? "");
    frame.section?.restore(documents, this.#settings.merges); // A merge may need the arrays as they were before the call.
    return { documents, encoders };
  }

  /** @param {Frame[]} received */
  async #handleBatch(received) {
    /** @type {Frame[]} */
    const frames = [];
    /** @type {unknown[]} */
    const documents = [];
    /** @type {Encoder[]} */
    const encoders = [];
    for (const frame of received) {
      try {
        const { documents: parsed, encoders: own } = this.#parse(frame);
        if (parsed.length > 1) throw new BadDocument("the record has several documents, but is one item of a batch");
        if (parsed.length === 0) this.#complete(frame, [], false, 0);
        else frames.push(frame);
        documents.push(...parsed);
        encoders.push(...(own ?? parsed.map(() => encodePlain)));
      } catch (error) {
        this.#fail([frame], error);
      }
    }
    if (frames.length === 0) return;
    this.#openBatches.add(frames);
    try {
      const outputs = await this.#callBatch(frames, documents, encoders);
      for (const [index, frame] of this.#settings.merges ? frames.entries() : []) {
        outputs[index] ??= this.#changesOf(documents[index], this.#parse(frame).documents[0], encoders[index]);
      }
      outputs.forEach((each, index) => this.#complete(frames[index], isBody(each) ? [each] : [], each === DROP, 1));
    } catch (error) {
      this.#fail(frames, error);
    } finally {
      this.#openBatches.delete(frames);
    }
  }

  /**
   * @param {Frame[]} frames
   * @param {unknown[]} documents
   * @param {Encoder[]} encoders One for each document.
   */
  async #callBatch(frames, documents, encoders) {
    const call = new Call(frames[0]);
    const batch = frames.map((frame) => new CallContext(frame, call, this.#args));
    const attempt = Math.max(...frames.map((frame) => frame.attempt));
    /** @type {Output[]} */
    const outputs = [];
    const nextEncoder = () => encoders[outputs.length] ?? encoders[0]; // A surplus result fails the batch.
    try {
      // The function may change its list.
      const result = await this.#call([...documents], new CallContext({ attempt }, call, this.#args, batch));
      if (isAsyncIterable(result) || isIterator(result)) {
        for await (const item of result) {
          if (outputs.push(this.#toOutput(item, nextEncoder())) > MAX_BATCH_RESULTS) {
            throw new BadDocument(`the generator yielded more than ${MAX_BATCH_RESULTS} results for a batch`);
          }
          call.heartbeat();
        }
      } else if (Array.isArray(result) || isTypedArray(result)) {
        const items = await Promise.all(rowsOf(result));
        if (this.#settings.merges) checkOrder(documents, items);
        for (const item of items) outputs.push(this.#toOutput(item, nextEncoder()));
      } else {
        throw new TypeError(`with batch, the function must return a list, not ${typeof result}`);
      }
    } finally {
      call.end();
    }
    if (outputs.length !== frames.length) {
      throw new RangeError(`the function returned ${outputs.length} results for a batch of ${frames.length}`);
    }
    return outputs;
  }

  /**
   * @param {unknown} input
   * @param {Context} context
   * @param {string} [directory]
   */
  #call(input, context, directory) {
    const workerFunction = this.#function; // A call as a method would pass this object on.
    if (directory === undefined) return this.#takesContext ? workerFunction(input, context) : workerFunction(input);
    return this.#takesContext ? workerFunction(input, directory, context) : workerFunction(input, directory);
  }

  /**
   * @param {unknown} result
   * @param {Encoder} encode
   * @returns {Output}
   */
  #toOutput(result, encode) {
    if (result === undefined || result === null) return undefined;
    if (this.#settings.output_files && !this.#settings.has_result_port) return undefined; // Only the files count.
    if (result === DROP) return DROP;
    let text;
    try {
      text = encodeWithBuffers(encode, result);
    } catch (cause) {
      // The call has been carried out, so a retry would only repeat its effects.
      throw new BadDocument("the result cannot be encoded", { cause });
    }
    this.#checkSize(text);
    return text;
  }

  /**
   * Returns what `output: merge` takes for the output of a function that has returned nothing, given its argument.
   * @param {unknown} argument
   * @param {unknown} original
   * @param {Encoder} encode
   * @returns {Output}
   */
  #changesOf(argument, original, encode) {
    if (isDeepStrictEqual(argument, original)) return undefined;
    if (Array.isArray(argument)) return this.#toOutput(argument, encode);
    const before = new Map(Object.entries(Object(original)));
    const after = new Map(Object.entries(Object(argument)));
    for (const name of before.keys()) {
      if (after.get(name) !== undefined) continue;
      const advice = "use output: replace, and return the document";
      throw new BadDocument(`output: merge cannot remove the field '${name}': ${advice}`);
    }
    const changes = [...after].filter(([name, value]) => !isDeepStrictEqual(value, before.get(name)));
    return this.#toOutput(Object.fromEntries(changes), encode);
  }

  /** @param {Body} body */
  #checkSize(body) {
    const limit = this.#settings.record_max;
    const withoutTypes = () => String(body).replace(new RegExp(this.#settings.typed_prefix + "[^|=]*.", "g"), "");
    if (Buffer.byteLength(String(body)) > limit && Buffer.byteLength(withoutTypes()) > limit) {
      throw new BadDocument(`the result has more than ${limit} bytes: raise record-max`);
    }
    if (typeof body === "string") return;
    if (body.size > MAX_DOCUMENT_BYTES) {
      const problem = `the result has more than ${MAX_DOCUMENT_BYTES >> 20} MiB of bytes and arrays`;
      throw new BadDocument(`${problem}: yield it in parts`);
    }
    if (Buffer.byteLength(body.table) > MAX_LINE_FACTOR * limit) {
      throw new BadDocument("the result has too many arrays, or too many dates or strings in them: raise record-max");
    }
  }

  /**
   * @param {Frame} frame
   * @param {Body[]} bodies
   * @param {boolean} hasDropped
   * @param {number} documentCount
   */
  #complete(frame, bodies, hasDropped, documentCount) {
    if (this.#settings.tombstones && isTombstone(frame)) {
      bodies = [""];
    } else if (bodies.length === 0) {
      respond(frame, { done: true, drop: hasDropped || undefined });
    } else if (bodies.length > 1 && isFile(frame) && !frame.isSplit) {
      bodies = this.#joinIntoFile(frame, bodies);
    } else if (documentCount > 1) {
      bodies = [...joinIntoBlocks(bodies)];
    }
    bodies.forEach((body, index) => sendOutput(frame, body, index === bodies.length - 1));
  }

  /**
   * Files of one name would replace each other. Results that are too large for one become lines, if they may.
   * @param {Frame} frame
   * @param {Body[]} bodies
   */
  #joinIntoFile(frame, bodies) {
    const file = joinLines(bodies, "\n");
    try {
      this.#checkSize(file);
    } catch (error) {
      if (!this.#settings.splits_files) throw error;
      frame.isSplit = true;
      return bodies;
    }
    return [file];
  }

  /**
   * @param {Frame[]} frames
   * @param {unknown} error
   */
  #fail(frames, error) {
    /** @type {Record<string, string | boolean>} */
    const fields = { error: formatError(error, this.#settings.missing_file_hint) };
    if (hasErrorName(error, "Retry")) fields.retry = true;
    else if (isBug(error) && this.#settings.stops_at_bug) fields.bug = true;
    else if (frames.length > 1) fields.split = true;
    else if (hasErrorName(error, "BadDocument")) fields.poison = true;
    for (const frame of frames) respond(frame, fields);
  }
}

/**
 * Returns the documents of a record: its path, or its body if that is one JSON value, or else its lines.
 * @param {Frame} frame
 * @param {RowCodec} codec
 */
function parseRecord({ body, path }, codec) {
  if (path !== undefined) return [path];
  if (body === undefined)
    throw new BadDocument("not a JSON document: the record is not UTF-8: set encoding on the tap");
  try {
    return [codec.decode(body)];
  } catch {
    const lines = body.split("\n").filter((line) => /[^ \t\r\ufeff]/.test(line));
    try {
      return lines.map((line) => codec.decode(line));
    } catch (cause) {
      throw new BadDocument("not a JSON document (plain text needs a parse step first)", { cause });
    }
  }
}

/**
 * @param {Output} output
 * @returns {output is Body}
 */
function isBody(output) {
  return output !== undefined && output !== DROP;
}

/** @param {Body} body */
function markAsFurther(body) {
  return typeof body === "string" ? FURTHER_RESULT + body : new BufferedText(FURTHER_RESULT + body.text, body.parts);
}

/** @param {Frame} frame */
function isFile({ header }) {
  return header?.["weir-record"] === "file";
}

/** @param {Frame} frame */
function isTombstone({ body, header }) {
  return body === "" && header?.["weir-value"] === "null";
}

/** @implements {Context} */
class CallContext {
  #call;

  /**
   * @param {Omit<Frame, "id">} frame
   * @param {Call} call
   * @param {Context["args"]} args
   * @param {Context[]} batch
   */
  constructor({ attempt, key, header = {} }, call, args, batch = []) {
    this.#call = call;
    this.args = args;
    this.attempt = attempt;
    this.key = key ?? null;
    this.headers = header;
    this.jobId = header["weir-job"] ?? null;
    this.heartbeat = () => call.heartbeat();
    this.batch = batch;
  }

  get signal() {
    return this.#call.signal;
  }
}

/** @param {unknown} value */
function isThenable(value) {
  return typeof Object(value).then === "function";
}

/**
 * @param {unknown} value
 * @returns {value is AsyncIterable<unknown>}
 */
function isAsyncIterable(value) {
  return Symbol.asyncIterator in Object(value);
}

/**
 * Reports whether a value is a generator or another iterator, as opposed to a collection.
 * @param {unknown} value
 * @returns {value is Iterable<unknown>}
 */
function isIterator(value) {
  return typeof Object(value).next === "function" && Symbol.iterator in Object(value);
}

/** @param {Body[]} lines */
function* joinIntoBlocks(lines) {
  let [start, chars, size] = [0, 0, 0];
  for (let index = 0; index < lines.length; index++) {
    const line = lines[index];
    const ownChars = typeof line === "string" ? line.length : line.text.length + line.table.length;
    const ownSize = typeof line === "string" ? 0 : line.size;
    if (index > start && (chars + ownChars > BLOCK_CHARS || size + ownSize > BLOCK_BUFFER_BYTES)) {
      yield joinLines(lines.slice(start, index));
      [start, chars, size] = [index, 0, 0];
    }
    chars += ownChars;
    size += ownSize;
  }
  if (start < lines.length) yield joinLines(lines.slice(start));
}
