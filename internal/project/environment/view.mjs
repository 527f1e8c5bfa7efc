// Makes Node.js resolve the imports of a read-only project from its view. view.go explains why.

import { realpathSync } from "node:fs";
import Module from "node:module";
import { dirname } from "node:path";
import { fileURLToPath, pathToFileURL } from "node:url";

const view = dirname(fileURLToPath(import.meta.url));
const folder = realpathSync(process.env.WEIR_PROJECT ?? view);

/**
 * Returns the place of a path in the view, or undefined for one outside the project.
 * @param {string | undefined} path
 */
function inView(path) {
  return path?.startsWith(`${folder}/`) && !path.startsWith(`${view}/`) ? view + path.slice(folder.length) : undefined;
}

/**
 * Returns the URL from which the imports of a module are resolved first.
 * @param {string | undefined} parentURL
 */
function parentInView(parentURL) {
  const path = parentURL?.startsWith("file:") && inView(fileURLToPath(parentURL));
  return path ? pathToFileURL(path).href : parentURL;
}

// Each hook repeats a failed resolution without the view, so that the error names the user's own file.

/** @type {import("node:module").ResolveHookSync} */
function resolve(specifier, context, next) {
  const { parentURL } = context;
  try {
    return next(specifier, { ...context, parentURL: parentInView(parentURL) });
  } catch {
    return next(specifier, { ...context, parentURL });
  }
}

function hookRequire() {
  const resolveFilename = Reflect.get(Module, "_resolveFilename");
  /** @type {(request: string, parent?: Module, isMain?: boolean, options?: { paths?: string[] }) => string} */
  const resolveInView = (request, parent, isMain, options) => {
    const file = inView(parent?.filename);
    try {
      if (file && !options?.paths) {
        return resolveFilename.call(Module, request, parent, isMain, { ...options, paths: [dirname(file)] });
      }
    } catch {
      // The next call reports the error.
    }
    return resolveFilename.call(Module, request, parent, isMain, options);
  };
  Reflect.set(Module, "_resolveFilename", resolveInView);
}

hookRequire();
Module.registerHooks({ resolve });
