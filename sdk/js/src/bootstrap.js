// The entry point of a worker process, which makes the copy of this package in weir's binary importable.
//
// weir passes the modules' source and the role's settings in the variable WEIR_RUNNER, and imports this file from a data
// URL. Its module hooks serve the other files. An import of weir-sdk finds those too, unless the package is installed.

import module from "node:module";
import { resolve as resolvePath } from "node:path";

const BASE_URL = "weir:/sdk/";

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
    return { url: `${BASE_URL}index.js`, shortCircuit: true };
  }
  const isSibling = specifier.startsWith("./") && context.parentURL?.startsWith(BASE_URL);
  if (isSibling || specifier.startsWith(BASE_URL)) {
    return { url: new URL(specifier, BASE_URL).href, shortCircuit: true };
  }
  return next(specifier, context);
}

/** @type {import("node:module").LoadHookSync} */
export function load(url, context, next) {
  if (!url.startsWith(BASE_URL)) return next(url, context);
  return { format: "module", source: embedded.sources[url.slice(BASE_URL.length)], shortCircuit: true };
}

/** @param {{sources: Record<string, string>, settings: import("./calls.js").Settings}} payload */
export async function start({ sources, settings }) {
  delete process.env.WEIR_RUNNER;
  // `node --eval` defines these globals, by which a library would take an ES module for CommonJS.
  for (const name of ["module", "exports", "require", "__filename", "__dirname"]) {
    Reflect.deleteProperty(globalThis, name);
  }
  initialize({ sources, isInstalled: isInstalledFor(settings.file) });
  if (module.registerHooks) {
    module.registerHooks({ resolve, load });
  } else {
    module.register(import.meta.url, { data: embedded });
  }
  /** @type {typeof import("./runner.js")} */
  const runner = await import(`${BASE_URL}runner.js`);
  await runner.main(settings);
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
