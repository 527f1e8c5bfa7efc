// Package stablejson encodes values whose JSON is hashed or compared with what an earlier run has stored.
//
// The bytes must not depend on the Go release that built weir. For each byte of invalid UTF-8, as in a Latin-1 path,
// Go 1.26 writes the escape \ufffd, whereas Go 1.27 writes that character itself. This package always writes the escape.
// The keys of maps must be valid UTF-8, as all keys of a pipeline file are.
package stablejson
