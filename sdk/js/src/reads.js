// Tells weir which directories, missing files, packages and variables a function asks for, because those count as its
// code. weir's watcher sees the files that it opens, and internal/worker/readwatch decides the rest.

import fs from "node:fs";
import module from "node:module";
import { basename, dirname, join, resolve } from "node:path";
import { fileURLToPath } from "node:url";

import { reportRead } from "./imports.js";

// weir stops recording far below this number.
const MAX_QUESTIONS = 100_000;
const LISTING_FUNCTIONS = ["readdir", "opendir"];
const FINDING_FUNCTIONS = ["exists", "stat", "lstat", "access", "readFile", "open"];
const DOT_ENV_NAME = /^\.env(\.|$)/;
const PACKAGE_NAME = /^(@[^/]+\/)?[^./#][^/:]*(?=\/|$)/;
const PACKAGE_DIRECTORY = /^.*\/node_modules\/(@[^/]+\/)?[^/]+/;

const { existsSync, readdirSync } = fs;
/** @type {Set<string>} */
const asked = new Set();

/** @param {string} question */
function isNew(question) {
  return !asked.has(question) && asked.size < MAX_QUESTIONS && Boolean(asked.add(question));
}

/** Watches the process from now on. */
export function watchReads() {
  for (const name of LISTING_FUNCTIONS) observeAllForms(name, reportListing);
  for (const name of FINDING_FUNCTIONS) observeAllForms(name, reportIfMissing);
  observe(process, "loadEnvFile", reportIfMissing);
  for (const [, path] of process.execArgv.join("\0").matchAll(/--env-file(?:-if-exists)?[=\0]([^\0]+)/g)) {
    reportRead({ kind: "dotenv", name: resolve(path) });
  }
  watchVariables();
  module.syncBuiltinESMExports();
  module.registerHooks({
    resolve(specifier, context, next) {
      const resolved = next(specifier, context);
      if (resolved.url.includes("/node_modules/") && context.parentURL?.startsWith("file:")) {
        reportPackage(specifier, fileURLToPath(context.parentURL), resolved.url);
      }
      return resolved;
    },
  });
}

/** @typedef {(path: string, options: unknown) => void} Observer */

/**
 * @param {string} name The name of a function of fs that takes a callback.
 * @param {Observer} observer
 */
function observeAllForms(name, observer) {
  observe(fs, name, observer);
  observe(fs, `${name}Sync`, observer);
  observe(fs.promises, name, observer);
}

/**
 * Calls observer before each call of a function whose first argument is a path.
 * @param {object} owner
 * @param {string} name
 * @param {Observer} observer
 */
function observe(owner, name, observer) {
  const original = Reflect.get(owner, name);
  if (!original) return;
  /** @type {ProxyHandler<(...args: unknown[]) => unknown>} */
  const handler = {
    apply(target, receiver, args) {
      try {
        const [path, options] = args;
        observer(path instanceof URL ? fileURLToPath(path) : resolve(/** @type {string} */ (path)), options);
      } catch {
        // The function itself takes a descriptor, or reports the error.
      }
      return Reflect.apply(target, receiver, args);
    },
  };
  Reflect.set(owner, name, new Proxy(original, handler));
}

/** @type {Observer} */
function reportListing(path, options) {
  const isRecursive = Boolean(Object(options).recursive);
  if (!isNew(`listing ${isRecursive} ${path}`)) return;
  reportIfMissing(path, undefined);
  const below = isRecursive ? readdirSync(path, { recursive: true, withFileTypes: true }) : [];
  const directories = below.filter((entry) => entry.isDirectory()).map((entry) => join(entry.parentPath, entry.name));
  for (const name of [path, ...directories]) reportRead({ kind: "listing", name, time_ms: Date.now() });
}

/** @type {Observer} */
function reportIfMissing(path) {
  if (!isNew(`presence ${path}`)) return;
  if (DOT_ENV_NAME.test(basename(path))) reportRead({ kind: "dotenv", name: path });
  else if (!existsSync(path)) reportRead({ kind: "presence", name: path });
}

/**
 * Reports a package by the path at which Node has found it. pnpm has a link there, which an upgrade moves.
 * @param {string} specifier
 * @param {string} importer
 * @param {string} resolvedURL
 */
function reportPackage(specifier, importer, resolvedURL) {
  const name = PACKAGE_NAME.exec(specifier)?.[0];
  const isWithinPackage = !name && importer.includes("/node_modules/");
  if (isWithinPackage || !isNew(`import ${dirname(importer)} ${name ?? specifier}`)) return;
  const candidates = name
    ? module
        .createRequire(importer)
        .resolve.paths(name)
        ?.map((dir) => join(dir, name))
    : [];
  const path = candidates?.find(existsSync) ?? PACKAGE_DIRECTORY.exec(fileURLToPath(resolvedURL))?.[0];
  if (path && isNew(`package ${path}`)) reportRead({ kind: "node-package", name: path });
}

/** Reports the variables that the user's own code asks for by name. */
function watchVariables() {
  const { env } = process;
  // The names that the last iteration has produced, last first. Reading them in that order copies the environment.
  /** @type {(string | symbol)[]} */
  let listed = [];
  /** @type {(name: string | symbol, trap: (...args: never[]) => unknown) => void} */
  const report = (name, trap) => {
    if (typeof name !== "string" || asked.has(`variable ${name}`) || !isCalledByOwnCode(trap)) return;
    if (isNew(`variable ${name}`)) reportRead({ kind: "variable", name });
  };
  /** @type {Required<Pick<ProxyHandler<typeof env>, "ownKeys" | "get" | "has" | "set">>} */
  const handler = {
    ownKeys() {
      listed = Reflect.ownKeys(env).reverse();
      return listed.toReversed();
    },
    get(_, name) {
      if (listed.at(-1) === name) listed.pop();
      else report(name, handler.get);
      return Reflect.get(env, name);
    },
    has(_, name) {
      report(name, handler.has);
      return name in env;
    },
    set: (_, name, value) => Reflect.set(env, name, value),
  };
  const watched = (process.env = new Proxy(env, handler));
  // No proxy can be cloned.
  globalThis.structuredClone = new Proxy(structuredClone, {
    apply: (clone, _, args) => Reflect.apply(clone, undefined, args[0] === watched ? args.with(0, env) : args),
  });
}

/** @param {(...args: never[]) => unknown} callee */
function isCalledByOwnCode(callee) {
  const { prepareStackTrace, stackTraceLimit } = Error;
  try {
    Error.prepareStackTrace = (_, sites) => sites[0]?.getFileName();
    Error.stackTraceLimit = 1;
    const trace = { stack: "" };
    Error.captureStackTrace(trace, callee);
    return /^(file:|\/)/.test(trace.stack) && !trace.stack.includes("/node_modules/");
  } finally {
    Object.assign(Error, { prepareStackTrace, stackTraceLimit });
  }
}
