// Submits jobs to a pipeline with `tap: jobs`, and waits for their results. All times are in milliseconds.

import { randomBytes } from "node:crypto";
import { setMaxListeners } from "node:events";

import { encode } from "./codec.js";
import { JobFailed, RequestRejected, ResultGone, TimeoutError, WeirError } from "./errors.js";
import { MAX_REQUESTS, POLL_MS, Transport } from "./transport.js";

const ENDED_STATES = ["done", "failed", "timed out", "cancelled"];
const STATUS_CONFLICT = 409;
const STATUS_GONE = 410;

/** @typedef {{state: string, result?: unknown, failure?: {role?: string, reason?: string}, gone?: boolean}} JobStatus */

/** A submitted job. Get one from Client.submit or Client.job. */
export class Job {
  #transport;
  #status;

  /**
   * @param {Transport} transport
   * @param {string} pipeline
   * @param {string} id
   * @param {JobStatus} status
   */
  constructor(transport, pipeline, id, status) {
    this.pipeline = pipeline;
    this.id = id;
    this.#transport = transport;
    this.#status = status;
  }

  /**
   * Waits for the job's result: an array if there are several, and null if there is none. Rejects with JobFailed if the
   * job did not succeed, and with ResultGone if the cluster has deleted its result. A timeout leaves the job running.
   * @param {{timeout?: number, signal?: AbortSignal}} [options]
   * @returns {Promise<unknown>}
   */
  async result({ timeout = Infinity, signal } = {}) {
    const deadline = performance.now() + timeout;
    while (!this.#hasEnded()) {
      const wait = formatDuration(Math.min(POLL_MS, Math.max(deadline - performance.now(), 0)));
      await this.#update({ method: "GET", deadline, signal }, { wait });
      if (!this.#hasEnded() && performance.now() >= deadline) {
        throw new TimeoutError(`job ${this.id} has not ended after ${timeout} ms`);
      }
    }
    const { state, failure, gone, result } = this.#status;
    if (state !== "done") {
      const role = failure?.role ? ` in role ${failure.role}` : "";
      const reason = failure?.reason ? `: ${failure.reason}` : "";
      throw new JobFailed(`job ${this.id} ${state}${role}${reason}`, this.id, state);
    }
    if (gone) {
      throw new ResultGone(`the result of job ${this.id} has left the history: use map, or write results to a sink`);
    }
    return result ?? null;
  }

  /** Reports whether the job has ended, without waiting. */
  async done() {
    if (!this.#hasEnded()) await this.#update({ method: "GET" });
    return this.#hasEnded();
  }

  /** Cancels the job. Resolves to false if it has already ended in another way. */
  async cancel() {
    try {
      if (!this.#hasEnded()) await this.#update({ method: "DELETE" });
    } catch (error) {
      if (!hasStatus(error, STATUS_CONFLICT) || !(await this.done())) throw error;
    }
    return this.#status.state === "cancelled";
  }

  #hasEnded() {
    return ENDED_STATES.includes(this.#status.state);
  }

  /**
   * @param {Omit<import("./transport.js").Request, "path">} request
   * @param {Record<string, string>} [query]
   */
  async #update(request, query) {
    const path = jobPath(this.pipeline, this.id, query);
    const status = await requestStatus(this.#transport, this.id, { ...request, path });
    if (!this.#hasEnded()) this.#status = status; // A concurrent request may have brought the end.
  }
}

/** A client for the jobs of one cluster. Its idle connections do not keep the process alive. */
export class Client {
  #transport;

  /**
   * @param {object} [options]
   * @param {string | string[]} [options.addr] unix:PATH or [https://]HOST:PORT, or the addresses of several nodes. The
   * default is WEIR_ADDR, and then your nodes on this machine.
   * @param {string} [options.token] The default is WEIR_TOKEN.
   * @param {number} [options.retryTimeout] How long a request is repeated while its node is lost, the cluster has no
   * leader, or the pipeline is full.
   */
  constructor(options = {}) {
    if (typeof options !== "object") throw new TypeError("Client takes an object, as in new Client({ addr })");
    const { addr = process.env.WEIR_ADDR, token = process.env.WEIR_TOKEN ?? "", retryTimeout = 60_000 } = options;
    this.#transport = new Transport([addr || []].flat(), token.trim(), retryTimeout);
  }

  /**
   * Stores a job in the cluster. It starts after its delay, and before waiting jobs of a lower priority. Submitting an
   * id again with the same document returns the existing job. The default is a random ID.
   * @param {string} pipeline
   * @param {unknown} doc
   * @param {{id?: string, delay?: number, priority?: number}} [options]
   */
  async submit(pipeline, doc, { id = "", delay = 0, priority = 0 } = {}) {
    const query = { id: String(id ?? "") || newJobId(), delay: formatDuration(delay), priority: String(priority) };
    return this.#submit(pipeline, encode(doc), query);
  }

  /**
   * Fetches the job with that ID, which another process may have submitted. Rejects with RequestRejected, with the
   * status 404, if the pipeline has no such job.
   * @param {string} pipeline
   * @param {string} id
   */
  async job(pipeline, id) {
    id = String(id);
    const status = await requestStatus(this.#transport, id, { method: "GET", path: jobPath(pipeline, id) });
    return new Job(this.#transport, pipeline, id, status);
  }

  /**
   * Yields the result of a job for each document, in order, with at most bufferSize jobs open. The first failure throws
   * JobFailed. When the iteration ends early, the open jobs continue in the cluster.
   * @param {string} pipeline
   * @param {Iterable<unknown> | AsyncIterable<unknown>} docs
   * @param {{bufferSize?: number}} [options]
   * @returns {AsyncGenerator<unknown, void, undefined>}
   */
  async *map(pipeline, docs, { bufferSize = 32 } = {}) {
    if (!(bufferSize >= 1 && bufferSize <= MAX_REQUESTS)) {
      throw new RangeError(`bufferSize must be from 1 to ${MAX_REQUESTS}`);
    }
    const abandoned = new AbortController();
    const { signal } = abandoned;
    setMaxListeners(0, signal);
    /** @type {Promise<unknown>[]} */
    const results = [];
    try {
      for await (const doc of docs) {
        // While a request waits for the job, the node keeps its result even if the history does not.
        const query = { id: newJobId(), wait: formatDuration(POLL_MS) };
        const result = this.#submit(pipeline, encode(doc), query, signal).then((job) => job.result({ signal }));
        result.catch(() => {}); // The failure is thrown when its turn comes.
        results.push(result);
        if (results.length >= bufferSize) yield results.shift();
      }
      for (const result of results) yield result;
    } finally {
      abandoned.abort();
    }
  }

  /**
   * @param {string} pipeline
   * @param {string} body
   * @param {Record<string, string> & {id: string}} query
   * @param {AbortSignal} [signal]
   */
  async #submit(pipeline, body, query, signal) {
    const path = `/v1/pipelines/${escapeName(pipeline)}/jobs?${new URLSearchParams(query)}`;
    const status = await requestStatus(this.#transport, query.id, { method: "POST", path, body, signal });
    return new Job(this.#transport, pipeline, query.id, status);
  }
}

/**
 * @param {Transport} transport
 * @param {string} id
 * @param {import("./transport.js").Request} request
 * @returns {Promise<JobStatus>}
 */
async function requestStatus(transport, id, request) {
  try {
    const status = await transport.request(request);
    if (typeof status.state !== "string") throw new WeirError("the response about a job is not that of a weir node");
    if (status.id !== id) throw new WeirError(`the response about job ${id} is about another job`);
    return /** @type {JobStatus} */ (status);
  } catch (error) {
    if (hasStatus(error, STATUS_GONE)) return { state: "done", gone: true };
    throw error;
  }
}

/**
 * @param {unknown} error
 * @param {number} status
 */
function hasStatus(error, status) {
  return error instanceof RequestRejected && error.status === status;
}

/**
 * @param {string} pipeline
 * @param {string} id
 * @param {Record<string, string>} [query]
 */
function jobPath(pipeline, id, query) {
  return `/v1/jobs/${escapeName(id)}?${new URLSearchParams({ pipeline, ...query })}`;
}

function newJobId() {
  return randomBytes(10).toString("hex");
}

/** @param {number} milliseconds */
function formatDuration(milliseconds) {
  return `${Math.ceil(milliseconds)}ms`;
}

/** @param {string} name */
function escapeName(name) {
  return encodeURIComponent(name).replaceAll(".", "%2E");
}
