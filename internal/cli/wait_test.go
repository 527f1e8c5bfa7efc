package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"testing"
	"time"

	"weir/internal/tier"
)

// Tests with real processes share their machine. So they wait for states, and their input lasts until they have seen what they came for.

// patience is how long a test waits for a state. It only ends a test that hangs.
const patience = 2 * time.Minute

// eventually reports whether ok comes true within the patience.
func eventually(ok func() bool) bool {
	for deadline := time.Now().Add(patience); !ok(); time.Sleep(10 * time.Millisecond) { // between two looks
		if time.Now().After(deadline) {
			return false
		}
	}
	return true
}

// sideBySide lets a test that mostly waits run beside others. A test that measures has the machine to itself.
func sideBySide(t *testing.T) {
	if tier.Running != tier.Figures {
		t.Parallel()
	}
}

// tools are the programs of tests and examples that a POSIX system may lack.
var tools = regexp.MustCompile(`\b(curl|ip|jq|nft|perl|python3)\b`)

// needTools ends the test if a pipeline file or a shell script names a tool that is not installed.
func needTools(t *testing.T, text string) {
	t.Helper()
	tier.Need(t, tools.FindAllString(text, -1)...)
}

// generator is a role whose tap gives so many lines, so many a second. Unlike a counter it goes on after a restart.
func generator(lines, rate int) string {
	return fmt.Sprintf("{tap: {generate: {records: %d, size: 100, rate: %d}}, records: line}", lines, rate)
}

// counter is a role whose tap gives the numbers from 1 on, so many a second, until endCounter ends it.
func counter(rate int) string {
	return fmt.Sprintf(`{records: line, tap: {exec: [perl, -e, '$| = 1; `+
		`do { print ++$n, "\n" for 1..%d; select(undef, undef, undef, 0.01) } until $n %% 100 == 0 && -e "end"; symlink $n, "last"']}}`, rate/100)
}

// endCounter ends the counter that runs in a directory. It returns the last number, a multiple of 100.
func endCounter(t *testing.T, dir string) (last int) {
	t.Helper()
	touch(t, filepath.Join(dir, "end"))
	if !eventually(func() bool {
		number, _ := os.Readlink(filepath.Join(dir, "last")) // a link is there whole or not at all
		last, _ = strconv.Atoi(number)
		return last > 0
	}) {
		t.Fatal("the counter does not end")
	}
	return last
}

// touch makes an empty file, for which a program waits.
func touch(t *testing.T, path string) {
	t.Helper()
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		t.Fatal(err)
	}
}
