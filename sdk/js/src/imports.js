// Tells weir which of the user's own modules the process has loaded.
//
// bootstrap.js sees each module just before Node reads it, possibly on another thread, and posts its path and hash.

import { receiveMessageOnPort } from "node:worker_threads";

/** @typedef {{path: string, sha256: string}} Import */
/** @type {import("node:worker_threads").MessagePort[]} */
let ports = [];
/** @type {Set<string>} Both threads may post the same module. */
const reportedPaths = new Set();

/** @param {typeof ports} sources One for each thread. */
export function watchImports(sources) {
  ports = sources;
}

/** Returns the modules that have been loaded since the last call. */
export function takeNewImports() {
  /** @type {Import[]} */
  const modules = [];
  for (const port of ports) {
    for (let received = receiveMessageOnPort(port); received; received = receiveMessageOnPort(port)) {
      if (!reportedPaths.has(received.message.path)) modules.push(received.message);
      reportedPaths.add(received.message.path);
    }
  }
  return modules;
}
