// Package virtualtime runs a function with a simulated clock, outside of a test, and reports where it hangs.
package virtualtime

import (
	"errors"
	"fmt"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
)

// Run runs f in a testing/synctest bubble, which lets a simulation of minutes finish in seconds. The clock
// stands still while any goroutine of f runs, and jumps to the next timer when all are blocked. The call returns when f
// and all its goroutines have exited. If a goroutine blocks forever, the error shows its stack.
//
// Go does not promise that synctest.Test works with a zero testing.T outside of tests, so TestRunInVirtualTime checks
// that. A simulation with --realtime uses the real clock, and does not depend on synctest.
func Run(f func() error) error {
	done := make(chan error, 1)
	// Use a separate goroutine, because the testing package may end it with runtime.Goexit. It always reports on done.
	go func() {
		err := errors.New("virtual time: the testing package ended the run")
		defer func() {
			if p := recover(); p != nil {
				err = fmt.Errorf("virtual time: %v\n%s", p, Stacks())
			}
			done <- err
		}()
		var result error
		synctest.Test(new(testing.T), func(*testing.T) { result = CatchPanic(f) })
		err = result
	}()
	return <-done
}

// CatchPanic calls f and turns a panic into an error. Otherwise the testing package would terminate the process.
func CatchPanic(f func() error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("panic: %v\n%s", p, dumpStacks())
		}
	}()
	return f()
}

// maxStackDumpBytes limits a dump of all goroutines. It is enough for a few hundred of them.
const maxStackDumpBytes = 1 << 20

// dumpStacks returns the stacks of all goroutines.
func dumpStacks() string {
	b := make([]byte, maxStackDumpBytes)
	return string(b[:runtime.Stack(b, true)])
}

// Stacks returns the stacks of the goroutines that run in virtual time. Of several stacks with the same
// source locations, it keeps only the first.
func Stacks() string {
	var kept []string
	seen := make(map[string]bool)
	for stack := range strings.SplitSeq(dumpStacks(), "\n\n") {
		head, body, _ := strings.Cut(stack, "\n")
		if !strings.Contains(head, "synctest bubble") || seen[stackLocations(body)] {
			continue
		}
		seen[stackLocations(body)] = true
		kept = append(kept, stack)
	}
	return strings.Join(kept, "\n\n")
}

// stackLocations returns the file names and line numbers of one stack, concatenated.
func stackLocations(body string) string {
	var files []string
	for line := range strings.Lines(body) {
		if strings.HasPrefix(line, "\t") {
			file, _, _ := strings.Cut(line, " +0x")
			files = append(files, file)
		}
	}
	return strings.Join(files, "")
}
