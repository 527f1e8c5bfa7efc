package worker

// This file provides $WEIR_INPUT. For a large file on this machine, that is normally a link. A program that fails on a link,
// or tries to write through it, gets a private copy on its next attempt.

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"weir/internal/base/wait"
	"weir/internal/fileref"
)

const (
	// defaultInputName names $WEIR_INPUT for a record without a usable name.
	defaultInputName = "input"
	// maxInputNameBytes is NAME_MAX of the common file systems.
	maxInputNameBytes = 255
	// maxSearchedScriptBytes limits the files that are searched for linkSensitiveTools. A larger one is data.
	maxSearchedScriptBytes = 1 << 20
	// writerPollInterval is how long a process that opens a linked input for writing waits until it is noticed.
	writerPollInterval = 50 * time.Millisecond
	// maxKillWait limits the wait for killed processes, which may be stuck in disk I/O.
	maxKillWait = 5 * time.Second
)

var errInputWriter = errors.New("killed because its read-only $WEIR_INPUT was opened for writing: edit a copy of the file instead")

// linkSensitiveTools succeed on a symbolic link, but describe or archive the link itself, or change the original's metadata.
var linkSensitiveTools = []string{"7z", "chmod", "chown", "cpio", "du", "file", "find", "ls", "rsync", "stat", "tar", "touch"}

// namesLinkSensitiveTool reports whether a command, or a script that it names, mentions one of linkSensitiveTools. Relative
// paths start at dir. A false match only costs a copy.
func namesLinkSensitiveTool(command []string, dir string) bool {
	isTool := func(word string) bool {
		module, _, _ := strings.Cut(word, ".") // as in tarfile.open
		return slices.Contains(linkSensitiveTools, path.Base(word)) || module == "tarfile" || strings.Contains(word, "lstat")
	}
	return slices.ContainsFunc(splitCodeWords(strings.Join(command, " ")), func(word string) bool {
		script := word
		if !path.IsAbs(script) {
			script = path.Join(dir, script)
		}
		return isTool(word) || slices.ContainsFunc(splitCodeWords(readScriptCode(script)), isTool)
	})
}

func splitCodeWords(code string) []string {
	return strings.FieldsFunc(code, func(r rune) bool { return strings.ContainsRune(" \t\r\n,;|&()`'\"", r) })
}

// readScriptCode returns a text file without its comment lines, or "" for any other path.
func readScriptCode(name string) string {
	if info, err := os.Stat(name); err != nil || !info.Mode().IsRegular() || info.Size() == 0 || info.Size() > maxSearchedScriptBytes {
		return ""
	}
	text, err := os.ReadFile(name)
	if err != nil || bytes.IndexByte(text, 0) >= 0 {
		return ""
	}
	isComment := func(line string) bool { return strings.HasPrefix(strings.TrimSpace(line), "#") }
	return strings.Join(slices.DeleteFunc(strings.Split(string(text), "\n"), isComment), "\n")
}

// placeInput creates $WEIR_INPUT.
func (run *fileRun) placeInput(ctx context.Context) (err error) {
	p, r := run.prog, run.record
	_, name := path.Split(r.Header[fileref.HeaderName])
	if name == "" || name == "." || name == ".." || len(name) > maxInputNameBytes || strings.ContainsRune(name, 0) {
		name = defaultInputName
	}
	body := r.Body
	if !r.IsFile() {
		body = append(bytes.Clone(body), '\n')
	}
	if err := run.ensureWorkspace(ctx); err != nil {
		return err
	}
	preferCopy := r.Attempt > 1 || p.attempts == 1 || p.usesLinkSensitiveTool || p.failedOnLink.Load()
	run.inputPath, err = run.workspace.PlaceInput(ctx, name, run.input, body, preferCopy)
	return err
}

func (run *fileRun) hasLinkedInput() bool {
	return run != nil && run.input != nil && run.input.IsLinked()
}

// recordFailure makes the role use copies after a failure on a link, and links again if a copy has not helped.
func (run *fileRun) recordFailure(err error) {
	p := run.prog
	if p.failedOnLink.Store(run.hasLinkedInput()); run.hasLinkedInput() {
		p.linkWarning.Do(func() {
			p.stderrLog.log.Warn("a program failed while $WEIR_INPUT was a link, so its next attempt gets a copy",
				"input", fileref.Describe(run.record.Header), "err", err)
		})
	}
}

// guardInput kills a started process if anyone tries to write its linked input. The kernel does not tell who that is, but
// another writer would spoil the result too. run may be nil.
func (run *fileRun) guardInput(cmd *process, fail func(error)) (stop func()) {
	if !run.hasLinkedInput() {
		return func() {}
	}
	ctx, cancel := context.WithCancel(context.Background())
	var guard sync.WaitGroup
	guard.Go(func() { // exits on stop, after a last check
		for !run.input.HasBlockedWriter() {
			if wait.Sleep(ctx, writerPollInterval) != nil && !run.input.HasBlockedWriter() {
				return
			}
		}
		fail(errInputWriter)
		cmd.tree.Kill()
		// A killed process that has yet to run would still complete its open, and truncate the file.
		for killedAt := time.Now(); time.Since(killedAt) < maxKillWait; time.Sleep(writerPollInterval) {
			if processes, _ := cmd.tree.Usage(); processes == 0 {
				return
			}
		}
	})
	return func() { cancel(); guard.Wait() }
}
