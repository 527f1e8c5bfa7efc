package clitest

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// ProcessTagEnv tags a test's processes and all their descendants.
const ProcessTagEnv = "TEST_MARK"

// TagProcesses puts a random tag into the environment, by which TaggedProcesses finds all descendants of this test. It
// returns the tag.
func TagProcesses(t *testing.T) string {
	t.Helper()
	tag := rand.Text()
	t.Setenv(ProcessTagEnv, tag)
	return tag
}

// TaggedProcesses lists the other processes that have tag in their environment. Without /proc it finds none.
func TaggedProcesses(tag string) []string {
	var found []string
	environs, _ := filepath.Glob("/proc/[0-9]*/environ")
	for _, path := range environs {
		env, err := os.ReadFile(path)
		dir := filepath.Dir(path)
		if err != nil || filepath.Base(dir) == strconv.Itoa(os.Getpid()) {
			continue // The process has exited, or is this one.
		}
		if slices.Contains(strings.Split(string(env), "\x00"), ProcessTagEnv+"="+tag) {
			cmdline, _ := os.ReadFile(filepath.Join(dir, "cmdline"))
			found = append(found, fmt.Sprintf("%s: %q", filepath.Base(dir), bytes.ReplaceAll(cmdline, []byte{0}, []byte{' '})))
		}
	}
	return found
}

// AwaitTaggedExit waits until no process has tag. The kernel may take a moment to terminate orphans.
func AwaitTaggedExit(tag string, timeout time.Duration) error {
	deadline := time.Now().Add(timeout)
	for {
		found := TaggedProcesses(tag)
		if len(found) == 0 {
			return nil
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("still running after %s: %s", timeout, strings.Join(found, ", "))
		}
		time.Sleep(10 * time.Millisecond) // poll interval
	}
}

// ParseJSONLog returns the entries of a JSON log, without their timestamps.
func ParseJSONLog(t *testing.T, log string) (objects []map[string]any) {
	t.Helper()
	for line := range strings.Lines(log) {
		var o map[string]any
		if err := json.Unmarshal([]byte(line), &o); err != nil || o["time"] == nil || o["level"] == nil || o["msg"] == nil {
			t.Fatalf("%q is no object with time, level and msg, in:\n%s", line, log)
		}
		delete(o, "time")
		objects = append(objects, o)
	}
	return objects
}
