// Package file declares the taps and sinks of local files. Package read below it reads them, and package write writes them.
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

// linksMax is how many symbolic links are followed, as in the kernel (path_resolution(7)).
const linksMax = 40

// IsPerProcessStream reports whether a path, such as /dev/stdin, is another stream in each process that opens it. A node that
// `weir up` started has /dev/null there, and not what the author of the file meant.
func IsPerProcessStream(path string) bool {
	path = filepath.Clean(path)
	if slices.Contains([]string{"/dev/stdin", "/dev/stdout", "/dev/stderr"}, path) {
		return true
	}
	return slices.ContainsFunc([]string{"/dev/fd/", "/proc/self/fd/", "/proc/thread-self/fd/"}, func(dir string) bool {
		return strings.HasPrefix(path, dir)
	})
}

// pathType is the path of a tap or a sink. It refuses a stream of the process, and says what to write instead.
func pathType(instead string) configkey.Type[string] {
	return configkey.Path.WithCheck(func(d *configkey.Decoder, n configkey.Node, path string) error {
		if IsPerProcessStream(path) {
			return d.Errorf(n, "file is %s, which each process has its own of: write %s", path, instead)
		}
		return nil
	})
}

// refuseStream returns an error if a path is, or links to, a stream of this process.
func refuseStream(name, instead string) error {
	path := name
	for range linksMax {
		if IsPerProcessStream(path) {
			return &stream.ConfigError{Err: fmt.Errorf("%s leads to a stream, which each process has its own of: write %s", name, instead)}
		}
		target, err := os.Readlink(path)
		if err != nil {
			break // It is no link.
		}
		if !filepath.IsAbs(target) {
			target = filepath.Join(filepath.Dir(path), target)
		}
		path = target
	}
	return nil
}
