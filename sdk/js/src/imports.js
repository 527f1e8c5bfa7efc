// Tells weir which of the user's own modules the process has loaded.
//
// bootstrap.js sees each module just before Node reads it, and records its path and hash.

/** @typedef {{path: string, sha256: string}} Import */
/** @type {Import[]} */
let unreported = [];

/** @param {Import[]} imports The list to which bootstrap.js appends. */
export function watchImports(imports) {
  unreported = imports;
}

/** Returns the modules that have been loaded since the last call. */
export function takeNewImports() {
  return unreported.splice(0);
}
