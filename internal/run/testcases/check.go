package testcases

// This file holds the outputs of a case against its expectations, and updates expected files.

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"weir/internal/base/jsonl"
	"weir/internal/pipefile/casefile"
	"weir/internal/step/jq"
)

// An output is what one place got.
type output struct {
	records  []string   // lines, or whole files
	runs     [][]string // Each has some of the records, in an order that the pipeline promises.
	hasFiles bool
	reason   string // of the first dead letter
}

// text returns the content of an expected file that matches the output.
func (out output) text() string {
	if out.hasFiles && len(out.records) == 1 {
		return out.records[0]
	}
	return joinLines(out.records)
}

// judge fills in a result. It updates files only if all else is as expected, so that no broken run becomes the standard.
func (r *Runner) judge(ctx context.Context, watches []watch, outputs []output, res *Result) {
	fail := func(w watch, problem string) {
		if problem != "" {
			res.Failures = append(res.Failures, fmt.Sprintf("%s: %s %s", w.Pos, w.Place, problem))
		}
	}
	for i, w := range watches {
		fail(w, w.check(ctx, outputs[i]))
	}
	update := r.Update && len(res.Failures) == 0
	for i, w := range watches {
		if w.File == "" {
			continue
		}
		switch problem := w.checkFile(outputs[i]); {
		case problem == "" || !r.Update:
			fail(w, problem)
		case !update:
			fail(w, "is not updated, since the case fails for another reason")
		case r.settled[identity(w.File)]:
			fail(w, problem+"\n--update leaves the file alone, since the pipeline, an input or another expectation has it too")
		default:
			if err := writeExpected(w.File, outputs[i].text()); err != nil {
				fail(w, "cannot be updated: "+err.Error())
			} else {
				res.Updated = append(res.Updated, shortPath(w.File))
			}
		}
		r.settle(w.File)
	}
}

// check returns what completes the sentence "PLACE ...", or "" if all is well. It does not look at an expected file.
func (w watch) check(ctx context.Context, out output) string {
	problem := ""
	switch n := len(out.records); {
	case w.implied && n > 0:
		problem = "has dead letters, and the case expects none there" + listed("+", out.records)
	case w.Count != casefile.AnyCount && w.Count != n:
		problem = fmt.Sprintf("has a count of %d, not %d%s", n, w.Count, listed(" ", out.records))
	case w.All != "":
		problem = checkAll(ctx, w.All, out.records)
	case w.Lines != nil && out.hasFiles:
		problem = differs("the list", w.Lines, out)
	case w.Lines != nil:
		problem = differs("the list", splitLines(joinLines(w.Lines)), out)
	}
	if problem != "" && out.reason != "" {
		problem += "\nthe first reason: " + out.reason
	}
	return problem
}

// checkFile is check for the expected file. That has whole files one after the other, so the order of their lines counts.
func (w watch) checkFile(out output) string {
	want, err := readExpected(w.Expect)
	switch {
	case err != nil:
		return "has no expected file: " + err.Error()
	case out.hasFiles && len(out.records) == 1 && canonical(want) == canonical(out.text()):
		return ""
	case out.hasFiles:
		lines := splitLines(out.text())
		out = output{records: lines, runs: [][]string{lines}}
	}
	lines := splitLines(want)
	if isJSONLines(out.records) { // Blank lines mean nothing in that format, and editors add them.
		lines = slices.DeleteFunc(lines, func(line string) bool { return jsonl.IsBlank([]byte(line)) })
	}
	return differs(shortPath(w.File), lines, out)
}

// isJSONLines reports whether there are lines, and each is a JSON object.
func isJSONLines(lines []string) bool {
	return len(lines) > 0 && !slices.ContainsFunc(lines, func(line string) bool { return !strings.HasPrefix(line, "{") || !json.Valid([]byte(line)) })
}

// errMixed fails a record for which jq would find that "200" >= 500, or that a missing field is below any limit.
var errMixed = errors.New("a number is compared with text, null or another type: use tonumber, or check the type first")

// checkAll checks that a filter gives only true values for each record, and at least one. A record that is no JSON is a string to it.
func checkAll(ctx context.Context, filter string, records []string) string {
	if len(records) == 0 {
		return "has no records, so all shows nothing: write [] if that is meant"
	}
	program, err := jq.Compile(filter)
	if err != nil {
		return "has a wrong filter: " + err.Error()
	}
	machine := program.NewMachine(bytesMax)
	var failed []string
	why := ""
	for _, record := range records {
		if machine.Load([]byte(record)) != nil {
			quoted, _ := json.Marshal(record) // A text can be encoded,
			_ = machine.Load(quoted)          // and is JSON then.
		}
		values, err := machine.Run(ctx, 0)
		if err == nil && machine.OrderedMixedTypes() {
			err = errMixed
		}
		if err != nil && why == "" {
			why = "\nthe first error: " + cmp.Or(context.Cause(ctx), err).Error()
		}
		if err != nil || len(values) == 0 || slices.ContainsFunc(values, func(v jq.Value) bool { return !v.Truthy() }) {
			failed = append(failed, record)
		}
	}
	if len(failed) == 0 {
		return ""
	}
	return fmt.Sprintf("fails all: %s, in %d of %d records%s%s", filter, len(failed), len(records), listed("+", failed), why)
}

func readExpected(e Expect) (string, error) {
	data, err := readFile(e.File, func(f *os.File) io.Reader { return f })
	if errors.Is(err, errNoFile) {
		err = fmt.Errorf("%w, and weir test --update writes it", err)
	}
	if err != nil {
		return "", refuse(e.Pos, "cannot read %s, which %s expects: %v", shortPath(e.File), e.Place, err)
	}
	return string(data), nil
}

func writeExpected(path, text string) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o777); err != nil {
		return err
	}
	return os.WriteFile(path, []byte(text), 0o666)
}

func isMissing(path string) bool {
	_, err := os.Stat(path)
	return errors.Is(err, fs.ErrNotExist)
}

// settle keeps Update from writing files.
func (r *Runner) settle(paths ...string) {
	if r.settled == nil {
		r.settled = make(map[string]bool)
	}
	for _, path := range paths {
		r.settled[identity(path)] = true
	}
}

// identity returns the same for all paths that lead to one file.
func identity(path string) string {
	abs, _ := filepath.Abs(path)            // It has worked for the pipeline file.
	target, _ := filepath.EvalSymlinks(abs) // A missing file has none.
	return cmp.Or(target, abs)
}
