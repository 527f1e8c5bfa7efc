package main

import (
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"testing"
)

// Every command pays for the package-level variables of all packages, whether or not it uses them.
func TestNoPackageHasALargeInitializer(t *testing.T) {
	const maxBytes = 1 << 20
	child := exec.Command(os.Args[0], "-test.run=^$")
	child.Env = append(os.Environ(), "GODEBUG=inittrace=1")
	trace, err := child.CombinedOutput()
	packages := regexp.MustCompile(`init (weir/\S+) .* (\d+) bytes`).FindAllStringSubmatch(string(trace), -1)
	if err != nil || len(packages) == 0 {
		t.Fatalf("got no trace: %v\n%s", err, trace)
	}
	for _, match := range packages {
		if size, _ := strconv.Atoi(match[2]); size > maxBytes {
			t.Errorf("%s allocates %d bytes at the start, want at most %d", match[1], size, maxBytes)
		}
	}
}
