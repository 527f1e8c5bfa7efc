package testcases

// `weir test` runs a pipeline on the input of a test case. The case has an expectation for each role or port whose output
// it checks. An expectation may give a count of records, a jq filter that all must satisfy, a list of lines, or an expected
// file, which holds the correct output. This file checks the expectations, and rewrites the expected files for --update.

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
	"weir/internal/expr/jq"
	"weir/internal/pipefile/casefile"
)

// actualOutput holds the records that were collected at one role or port while a test case ran.
type actualOutput struct {
	records       []string   // lines, or the contents of whole files
	orderedGroups [][]string // subsets of records within which the pipeline guarantees the order, so that it is checked
	hasFiles      bool       // the records are whole files
	firstReason   string     // failure reason of the first dead letter, if any
}

// text returns the content of an expected file that matches the output.
func (out actualOutput) text() string {
	if out.hasFiles && len(out.records) == 1 {
		return out.records[0]
	}
	return joinLines(out.records)
}

// evaluate checks each expectation against the output with the same index, and records the failures in res. With
// r.Update, it rewrites expected files only if all other checks pass, so that a broken run never becomes the baseline.
func (r *Runner) evaluate(ctx context.Context, expectations []expectation, outputs []actualOutput, res *Result) {
	fail := func(e expectation, problem string) {
		if problem != "" {
			// Pos is where the case has the expectation, and Place is the checked ROLE or ROLE.PORT.
			res.Failures = append(res.Failures, fmt.Sprintf("%s: %s %s", e.Pos, e.Place, problem))
		}
	}
	for i, e := range expectations {
		fail(e, e.checkInline(ctx, outputs[i]))
	}
	update := r.Update && len(res.Failures) == 0
	for i, e := range expectations {
		if e.File == "" {
			continue
		}
		switch problem := e.checkFile(outputs[i]); {
		case problem == "" || !r.Update:
			fail(e, problem)
		case !update:
			fail(e, "is not updated, since the case fails for another reason")
		case r.protected[canonicalPath(e.File)]: // The file serves another purpose too.
			fail(e, problem+"\n--update leaves the file alone, since the pipeline, an input or another expectation has it too")
		default:
			if err := writeExpected(e.File, outputs[i].text()); err != nil {
				fail(e, "cannot be updated: "+err.Error())
			} else {
				res.Updated = append(res.Updated, shortPath(e.File))
			}
		}
		r.protectFiles(e.File) // A later expectation must not overwrite what this one has checked or written.
	}
}

// checkInline checks the parts of an expectation that are written in the case itself: the count, the `all` filter and
// the list of lines. It returns "" on success, and otherwise a description that reads as a sentence when it follows
// the name of the role or port.
func (e expectation) checkInline(ctx context.Context, out actualOutput) string {
	problem := ""
	switch n := len(out.records); {
	case e.implicit && n > 0: // weir has added this expectation for a dead-letter port that the case does not mention.
		problem = "has dead letters, and the case expects none there" + formatLines("+", out.records)
	case e.Count != casefile.AnyCount && e.Count != n:
		problem = fmt.Sprintf("has a count of %d, not %d%s", n, e.Count, formatLines(" ", out.records))
	case e.All != "":
		problem = checkAllFilter(ctx, e.All, out.records)
	case e.Lines != nil && out.hasFiles: // Each item of the list is the content of one file.
		problem = describeMismatch("the list", e.Lines, out)
	case e.Lines != nil: // An item of the list may hold several lines.
		problem = describeMismatch("the list", splitLines(joinLines(e.Lines)), out)
	}
	if problem != "" && out.firstReason != "" {
		problem += "\nthe first reason: " + out.firstReason
	}
	return problem
}

// checkFile compares out with the expected file, and returns a description as checkInline does. Records that are whole
// files are concatenated in the expected file, so the order of their lines matters.
func (e expectation) checkFile(out actualOutput) string {
	want, err := readExpected(e.Expect)
	switch {
	case err != nil:
		return "has no expected file: " + err.Error()
	case out.hasFiles && len(out.records) == 1 && canonicalLine(want) == canonicalLine(out.text()):
		return ""
	case out.hasFiles:
		lines := splitLines(out.text())
		out = actualOutput{records: lines, orderedGroups: [][]string{lines}}
	}
	lines := splitLines(want)
	if isJSONLines(out.records) { // Blank lines have no meaning in JSON Lines, and editors add them.
		lines = slices.DeleteFunc(lines, func(line string) bool { return jsonl.IsBlank([]byte(line)) })
	}
	return describeMismatch(shortPath(e.File), lines, out)
}

// isJSONLines reports whether lines is not empty and each line is a JSON object.
func isJSONLines(lines []string) bool {
	return len(lines) > 0 && !slices.ContainsFunc(lines, func(line string) bool { return !strings.HasPrefix(line, "{") || !json.Valid([]byte(line)) })
}

// errMixedTypes fails a record for which a filter compares values of different types. Otherwise jq would find that
// "200" >= 500, or that a missing field is below any limit.
var errMixedTypes = errors.New("a number is compared with text, null or another type: use tonumber, or check the type first")

// checkAllFilter checks an `all` expectation: for each record, the jq filter must produce at least one value, and only
// true values. A record that is not JSON is passed to the filter as a string. It returns "" on success, and otherwise a
// description of the failure.
func checkAllFilter(ctx context.Context, filter string, records []string) string {
	if len(records) == 0 {
		return "has no records, so all checks nothing: write [] if that is intended"
	}
	program, err := jq.Compile(filter)
	if err != nil {
		return "has an invalid filter: " + err.Error()
	}
	evaluator := program.NewMachine(maxTextBytes)
	var failed []string
	firstErr := ""
	for _, record := range records {
		if evaluator.Load([]byte(record)) != nil {
			quoted, _ := json.Marshal(record) // Encoding a string cannot fail.
			_ = evaluator.Load(quoted)        // The encoded string is valid JSON.
		}
		values, err := evaluator.Run(ctx, 0)             // 0 selects the program's only filter.
		if err == nil && evaluator.OrderedMixedTypes() { // The filter has compared a number with another type, as with < or >=.
			err = errMixedTypes
		}
		if err != nil && firstErr == "" {
			firstErr = "\nthe first error: " + cmp.Or(context.Cause(ctx), err).Error()
		}
		if err != nil || len(values) == 0 || slices.ContainsFunc(values, func(v jq.Value) bool { return !v.Truthy() }) {
			failed = append(failed, record)
		}
	}
	if len(failed) == 0 {
		return ""
	}
	return fmt.Sprintf("fails all: %s, in %d of %d records%s%s", filter, len(failed), len(records), formatLines("+", failed), firstErr)
}

func readExpected(e Expect) (string, error) {
	data, err := readBoundedFile(e.File, func(f *os.File) io.Reader { return f }) // The file is read as it is, without decoding.
	if errors.Is(err, errNoFile) {
		err = fmt.Errorf("%w, and weir test --update writes it", err)
	}
	if err != nil {
		return "", errorAt(e.Pos, "cannot read %s, which %s expects: %v", shortPath(e.File), e.Place, err)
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

// protectFiles prevents --update from overwriting the given files.
func (r *Runner) protectFiles(paths ...string) {
	if r.protected == nil {
		r.protected = make(map[string]bool)
	}
	for _, path := range paths {
		r.protected[canonicalPath(path)] = true
	}
}

// canonicalPath returns an absolute path with symlinks resolved, so that all paths to one file compare equal.
func canonicalPath(path string) string {
	abs, _ := filepath.Abs(path)            // Abs has already succeeded for the pipeline file.
	target, _ := filepath.EvalSymlinks(abs) // empty if the file is missing
	return cmp.Or(target, abs)
}
