// Sends requests to a cluster, and repeats them while it has no leader or loses a node.

import http from "node:http";
import https from "node:https";
import { setTimeout as sleep } from "node:timers/promises";
import { urlToHttpOptions } from "node:url";

import { decode } from "./codec.js";
import { serviceAddresses, socketDirectory, userAddresses } from "./discovery.js";
import { RequestRejected, Unreachable, WeirError } from "./errors.js";

/** The longest time for which a node is asked to delay its response until a job has ended. */
export const POLL_MS = 10_000;
// A node that is silent for this long counts as lost.
const RESPONSE_MS = POLL_MS + 20_000;
// The time for a response that even a request at its deadline gets.
const MIN_RESPONSE_MS = 2000;
const MIN_BACKOFF_MS = 50;
const MAX_BACKOFF_MS = 1000;
// The largest response is the status of a cluster, which takes 3 MiB with 500 nodes.
const MAX_RESPONSE_CHARS = 64 << 20;
/** A node allows 768 concurrent requests for one token, so further ones wait in the client. */
export const MAX_REQUESTS = 512;
// A full queue, a cluster without a leader, and a proxy that has lost its node.
const TRANSIENT_STATUSES = [429, 502, 503, 504];

/**
 * @typedef {object} Request
 * @property {string} method
 * @property {string} path
 * @property {string} [body]
 * @property {number} [deadline] A time of performance.now.
 * @property {AbortSignal} [signal]
 */

/** The connections to one cluster. Without addresses, that is the cluster of the local nodes. */
export class Transport {
  #addresses;
  #token;
  #retryMs;
  #workingAddress = "";
  /** @type {Map<string, number>} The node whose failure is the most recent is tried last. */
  #failedAt = new Map();
  #localCluster = ""; // The ID of the first cluster found, so that a retry never goes to another.
  /** @type {Promise<string[]> | undefined} */
  #discovery; // The search in progress, which concurrent requests share.
  #hasConnected = false;
  #httpAgent = new http.Agent({ keepAlive: true, maxSockets: MAX_REQUESTS });
  #httpsAgent = new https.Agent({ keepAlive: true, maxSockets: MAX_REQUESTS });

  /**
   * @param {string[]} addresses
   * @param {string} token
   * @param {number} retryMs
   */
  constructor(addresses, token, retryMs) {
    addresses.forEach(parseAddress);
    this.#addresses = addresses;
    this.#token = token;
    this.#retryMs = retryMs;
  }

  /**
   * Returns the JSON response to a request that is safe to repeat.
   * @param {Request} request
   */
  async request(request) {
    const giveUpAt = Math.min(request.deadline ?? Infinity, performance.now() + this.#retryMs);
    for (let backoff = MIN_BACKOFF_MS; ; backoff = Math.min(2 * backoff, MAX_BACKOFF_MS)) {
      try {
        return await this.#tryNodes(request);
      } catch (error) {
        // A client that has never had a connection probably has a wrong address, so it fails immediately.
        const mayRetry = isTransient(error) && this.#hasConnected;
        if (!mayRetry || performance.now() >= giveUpAt) throw error;
      }
      await sleep(backoff, undefined, { signal: request.signal });
    }
  }

  /** @param {Request} request */
  async #tryNodes(request) {
    let addresses = this.#workingAddress ? [this.#workingAddress] : this.#addresses;
    if (addresses.length === 0) {
      this.#discovery ??= this.#findLocalNodes().finally(() => (this.#discovery = undefined));
      addresses = await this.#discovery;
    }
    const failedAt = (/** @type {string} */ address) => this.#failedAt.get(address) ?? 0;
    let failure;
    for (const address of [...addresses].sort((a, b) => failedAt(a) - failedAt(b))) {
      try {
        const response = await this.#send(address, request);
        this.#workingAddress = address;
        return response;
      } catch (error) {
        if (!isTransient(error)) throw error;
        this.#workingAddress = "";
        this.#failedAt.set(address, performance.now());
        failure = error;
      }
    }
    throw failure ?? new Unreachable(`none of your nodes has a socket in ${socketDirectory()}: set WEIR_ADDR`);
  }

  async #findLocalNodes() {
    let nodes = await this.#clustersOf(userAddresses());
    if (nodes.length === 0) nodes = await this.#clustersOf(serviceAddresses());
    if (!this.#localCluster && nodes.some((node) => node.cluster !== nodes[0].cluster)) {
      const addresses = nodes.map((node) => node.address).join(", ");
      throw new WeirError(`your nodes are in several clusters: set WEIR_ADDR to one of ${addresses}`);
    }
    this.#localCluster ||= nodes[0]?.cluster ?? "";
    return nodes.filter((node) => node.cluster === this.#localCluster).map((node) => node.address);
  }

  /**
   * Skips the nodes that are starting, stopping or dead.
   * @param {string[]} addresses
   */
  async #clustersOf(addresses) {
    const request = { method: "GET", path: "/v1/status", deadline: performance.now() + POLL_MS };
    const statuses = await Promise.allSettled(addresses.map((address) => this.#send(address, request)));
    return statuses.flatMap((outcome, index) =>
      outcome.status === "fulfilled" ? [{ address: addresses[index], cluster: String(outcome.value.cluster) }] : [],
    );
  }

  /**
   * @param {string} address
   * @param {Request} request
   */
  async #send(address, { method, path, body, deadline = Infinity, signal }) {
    const target = parseAddress(address);
    const isTLS = target.protocol === "https:";
    const request = (isTLS ? https : http).request({
      ...target,
      method,
      path: target.path + path,
      signal,
      agent: isTLS ? this.#httpsAgent : this.#httpAgent,
      timeout: Math.min(RESPONSE_MS, Math.max(deadline - performance.now(), 0) + MIN_RESPONSE_MS),
      headers: {
        "Content-Type": "application/json",
        ...(this.#token && !target.socketPath && { Authorization: `Bearer ${this.#token}` }),
      },
    });
    request.on("timeout", () => request.destroy(new Error("timed out")));
    request.on("socket", (socket) => {
      if (socket.connecting) socket.once(isTLS ? "secureConnect" : "connect", () => (this.#hasConnected = true));
    });
    /** @type {http.IncomingMessage} */
    let response;
    let text = "";
    try {
      response = await new Promise((resolve, reject) => request.on("response", resolve).on("error", reject).end(body));
      for await (const chunk of response.setEncoding("utf8")) {
        text += chunk;
        if (text.length > MAX_RESPONSE_CHARS) break;
      }
    } catch (cause) {
      signal?.throwIfAborted();
      throw new Unreachable(`no node responds at ${address}: ${cause}`, { cause });
    }
    return parseResponse(address, response.statusCode ?? 0, text);
  }
}

/** @param {unknown} error */
function isTransient(error) {
  return error instanceof RequestRejected ? TRANSIENT_STATUSES.includes(error.status) : error instanceof Unreachable;
}

/**
 * @param {string} address
 * @returns {http.RequestOptions & {path: string}}
 */
function parseAddress(address) {
  if (address.startsWith("unix:")) return { socketPath: address.slice("unix:".length), path: "" };
  const text = address.includes("://") ? address : `http://${address}`;
  if (!/^https?:\/\/[^/]/.test(text) || !URL.canParse(text)) {
    throw new TypeError(`'${address}' is not an address: write unix:PATH, HOST:PORT or https://HOST:PORT`);
  }
  const url = new URL(text);
  const { protocol, hostname, port } = urlToHttpOptions(url);
  return { protocol, hostname, port, path: url.pathname.replace(/\/$/, "") };
}

/**
 * @param {string} address
 * @param {number} status
 * @param {string} text
 */
function parseResponse(address, status, text) {
  /** @type {Record<string, unknown>} */
  let value;
  try {
    value = Object(decode(text));
  } catch {
    throw new RequestRejected(
      `the response from ${address}, with status ${status}, is not that of a weir node`,
      status,
    );
  }
  if (status >= 300) throw new RequestRejected(String(value.detail ?? `status ${status}`), status);
  return value;
}
