// Package file declares the connector for local files, both as a tap and as a sink: their keys in a pipeline file, their
// validation, and how they are opened. The subpackages do the actual I/O.
package file

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"weir/internal/configkey"
	"weir/stream"
)

// maxSymlinks is the longest chain of symbolic links that is followed, as in the kernel (path_resolution(7)).
const maxSymlinks = 40

// IsPerProcessStream reports whether a path, such as /dev/stdin, names a different stream in each process that opens
// it. A pipeline file must not use such a path. Its author means a stream of the weir command, but the path may be opened
// by a separate node process, such as one that `weir up` started, where it leads to /dev/null.
func IsPerProcessStream(path string) bool {
	path = filepath.Clean(path)
	if slices.Contains([]string{"/dev/stdin", "/dev/stdout", "/dev/stderr"}, path) {
		return true
	}
	return slices.ContainsFunc([]string{"/dev/fd/", "/proc/self/fd/", "/proc/thread-self/fd/"}, func(dir string) bool {
		return strings.HasPrefix(path, dir)
	})
}

// pathType returns the configkey.Type that decodes and validates the path of a tap or sink. It rejects a per-process
// stream. suggestion is what the error tells the user to write instead, such as "tap: stdin".
func pathType(suggestion string) configkey.Type[string] {
	return configkey.Path.WithCheck(func(d *configkey.Decoder, n configkey.Node, path string) error {
		if IsPerProcessStream(path) {
			return d.Errorf(n, "file is %s, which is different in each process: write %s", path, suggestion)
		}
		return nil
	})
}

// rejectPerProcessStream returns an error if givenPath is a per-process stream, or a symbolic link to one. The error
// tells the user to write suggestion instead.
func rejectPerProcessStream(givenPath, suggestion string) error {
	path := givenPath
	for range maxSymlinks {
		if IsPerProcessStream(path) {
			return &stream.ConfigError{Err: fmt.Errorf("%s leads to a stream, which is different in each process: write %s", givenPath, suggestion)}
		}
		target, err := os.Readlink(path)
		if err != nil {
			break // The path is not a link.
		}
		if !filepath.IsAbs(target) {
			target = filepath.Join(filepath.Dir(path), target)
		}
		path = target
	}
	return nil
}
