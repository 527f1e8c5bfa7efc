// The entry point of a worker process, which makes the copy of this package in weir's binary importable.
//
// weir passes the modules' source and the role's settings in the variable WEIR_RUNNER, and imports this file from a data
// URL. Its resolve hook turns the other files into data URLs too. An import of weir-sdk finds those, unless the package is
// installed. There is no load hook, because some releases of Node give CommonJS a reduced require as soon as one exists.

import module from "node:module";
import { resolve as resolvePath } from "node:path";

// Stack traces show the embedded files below this URL.
const BASE_URL = "weir:/sdk/";
const DATA_URL_PREFIX = "data:text/javascript,/*weir*/";

/** @typedef {{sources: Record<string, string>, isInstalled: boolean}} Embedded */
/** @type {Embedded} */
let embedded = { sources: {}, isInstalled: false };

/** @param {Embedded} data */
export function initialize(data) {
  embedded = data;
}

/** @type {import("node:module").ResolveHookSync} */
export function resolve(specifier, context, next) {
  if (specifier === "weir-sdk" && !embedded.isInstalled) {
    return { url: dataURLOf("index.js"), shortCircuit: true };
  }
  if (specifier.startsWith("./") && context.parentURL?.startsWith(DATA_URL_PREFIX)) {
    return { url: dataURLOf(specifier.slice("./".length)), shortCircuit: true };
  }
  return next(specifier, context);
}

/** @param {string} name */
function dataURLOf(name) {
  return DATA_URL_PREFIX + encodeURIComponent(`${embedded.sources[name]}\n//# sourceURL=${BASE_URL}${name}`);
}

/** @param {{sources: Record<string, string>, settings: import("./calls.js").Settings}} payload */
export async function start({ sources, settings }) {
  removeTracesOfEval();
  initialize({ sources, isInstalled: isInstalledFor(settings.file) });
  if (module.registerHooks) module.registerHooks({ resolve });
  else module.register(import.meta.url, { data: embedded });
  /** @type {typeof import("./runner.js")} */
  const runner = await import(dataURLOf("runner.js"));
  await runner.main(settings);
}

/** Makes the process look as if Node had started it with a file. */
function removeTracesOfEval() {
  delete process.env.WEIR_RUNNER;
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
