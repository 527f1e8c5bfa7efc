// Tells weir which interpreter has started, and rejects one that is too old. This is a script for `node --eval`, and
// Node.js 10 must be able to run it.

/* global require */
{
  const MIN_MAJOR_VERSION = 26;
  const INPUT_FD = 3;
  const OUTPUT_FD = 4;
  const EXIT_NOT_LOADABLE = 78;
  const { fstatSync, writeSync } = require("fs");
  const isPipe = (/** @type {number} */ fd) => {
    try {
      return fstatSync(fd).isFIFO() || fstatSync(fd).isSocket();
    } catch {
      return false;
    }
  };
  if (!isPipe(INPUT_FD) || !isPipe(OUTPUT_FD)) {
    const remedy = "name node itself, as in interpreter: [node, --import, tsx]";
    writeSync(2, `the interpreter is a launcher that does not pass descriptors 3 and 4 on: ${remedy}\n`);
    process.exit(EXIT_NOT_LOADABLE);
  }
  const version = `Node.js ${process.versions.node}`;
  // A launcher may have printed half a line.
  writeSync(OUTPUT_FD, `\n${JSON.stringify({ runner: "started", interpreter: process.execPath, version })}\n`);
  if (parseInt(process.versions.node) < MIN_MAJOR_VERSION) {
    const error = `${version} is too old: a function needs Node.js ${MIN_MAJOR_VERSION} or later`;
    writeSync(OUTPUT_FD, `${JSON.stringify({ runner: "failed", error })}\n`);
    process.exit(EXIT_NOT_LOADABLE);
  }
}
