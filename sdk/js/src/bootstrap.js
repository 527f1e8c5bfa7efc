// The entry point of a worker process, which makes the copy of this package in weir's binary importable.
//
// weir passes the modules' source and the role's settings in two variables, and imports this file from a data
// URL. Its resolve hook turns the other files into data URLs too. An import of weir-sdk finds those, unless the package is
// installed.

import { createHash } from "node:crypto";
import { readFileSync } from "node:fs";
import module from "node:module";
import { relative, resolve as resolvePath } from "node:path";
import { fileURLToPath } from "node:url";

// Stack traces show the embedded files below this URL.
const BASE_URL = "weir:/sdk/";
const DATA_URL_PREFIX = "data:text/javascript,/*weir*/";

/**
 * The state of the hook.
 * @typedef {object} Embedded
 * @property {Record<string, string>} sources
 * @property {boolean} isInstalled
 * @property {import("./imports.js").Import[]} [imports] Gets the user's modules, if weir wants to know them.
 */
/** @type {Embedded} */
let embedded = { sources: {}, isInstalled: false };
const projectDirectory = process.cwd();
/** @type {Set<string>} */
const seenPaths = new Set();

/** @type {import("node:module").ResolveHookSync} */
function resolve(specifier, context, next) {
  if (specifier === "weir-sdk" && !embedded.isInstalled) {
    return { url: dataURLOf("index.js"), shortCircuit: true };
  }
  if (specifier.startsWith("./") && context.parentURL?.startsWith(DATA_URL_PREFIX)) {
    return { url: dataURLOf(specifier.slice("./".length)), shortCircuit: true };
  }
  const resolved = next(specifier, context);
  if (!embedded.imports) return resolved;
  if (resolved.url.startsWith("file:")) recordImport(fileURLToPath(resolved.url));
  // Node has resolved any link on the way, which may get another target later.
  if (specifier.startsWith(".") && context.parentURL?.startsWith("file:")) {
    recordImport(resolvePath(fileURLToPath(context.parentURL), "..", specifier));
  }
  return resolved;
}

/**
 * Records the hash of a file that Node is about to load, unless it is part of an installed package. If the file is edited in
 * between, the hash is that of the older text, so weir still finds that the file has changed.
 * @param {string} file
 */
function recordImport(file) {
  if (seenPaths.has(file)) return;
  seenPaths.add(file);
  const path = relative(projectDirectory, file);
  if (path.split("/").includes("node_modules")) return;
  try {
    embedded.imports?.push({ path, sha256: createHash("sha256").update(readFileSync(file)).digest("hex") });
  } catch {
    seenPaths.delete(file); // Node reports a file that it cannot read.
  }
}

/** @param {string} name */
function dataURLOf(name) {
  return DATA_URL_PREFIX + encodeURIComponent(`${embedded.sources[name]}\n//# sourceURL=${BASE_URL}${name}`);
}

/** @param {Record<string, string>} sources */
export async function start(sources) {
  /** @type {import("./calls.js").Settings} */
  const settings = JSON.parse(String(process.env.WEIR_RUNNER_SETTINGS)).settings;
  removeTracesOfEval();
  embedded = {
    sources,
    isInstalled: isInstalledFor(settings.file),
    imports: settings.reports_imports ? [] : undefined,
  };
  module.registerHooks({ resolve });
  /** @type {typeof import("./runner.js")} */
  const runner = await import(dataURLOf("runner.js"));
  if (process.env.WEIR_RUNNER_READS) {
    delete process.env.WEIR_RUNNER_READS;
    /** @type {typeof import("./reads.js")} */
    const reads = await import(dataURLOf("reads.js"));
    reads.watchReads();
  }
  await runner.main(settings, embedded.imports ?? []);
}

/** Makes the process look as if Node had started it with a file. */
function removeTracesOfEval() {
  delete process.env.WEIR_RUNNER;
  delete process.env.WEIR_RUNNER_SETTINGS;
  // A module resolves this path to find out whether it is the main one, so the path must exist, and must not be its own.
  process.argv[1] = process.execPath;
  // A library would take an ES module for CommonJS by these globals.
  for (const name of ["module", "exports", "require", "__filename", "__dirname"]) {
    Reflect.deleteProperty(globalThis, name);
  }
  // The last two arguments are -e and its script, which a child with a copy of them would run instead of its own file.
  process.execArgv.splice(-2);
  Reflect.deleteProperty(process, "_eval");
}

/** @param {string} file */
function isInstalledFor(file) {
  try {
    module.createRequire(resolvePath(file)).resolve("weir-sdk");
    return true;
  } catch {
    return false;
  }
}
