package simcmd

import (
	"bufio"
	"cmp"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"weir/internal/base/exact"
	"weir/internal/failure/exitcode"
	"weir/sim"
	"weir/sim/internal/check"
	"weir/sim/internal/simpage"
)

// addOutputFlags adds the flags with which "weir sim" saves a run as an HTML page or as an event history.
func addOutputFlags(cmd *cobra.Command, cfg *config) {
	cmd.Flags().StringVar(&cfg.HTML, "html", "", "write the run to `FILE` as a self-contained web page")
	cmd.Flags().StringVar(&cfg.History, "history", "", "write the run's events to `FILE` as JSON Lines, compressed if it ends in .gz")
}

// checkOutputPaths rejects an output path that could not be written or would overwrite an input. It is called before
// the simulation, which may take a long time.
func checkOutputPaths(cfg config) error {
	inputs := []string{cfg.File, cfg.Scenario}
	// An input is a path, or has the form TAP=PATH.
	for _, input := range cfg.Inputs {
		_, path, _ := strings.Cut(input, "=")
		inputs = append(inputs, input, path)
	}
	for _, out := range []struct{ flag, path string }{{"--html", cfg.HTML}, {"--history", cfg.History}} {
		var problem string
		switch ext := filepath.Ext(out.path); {
		case out.path == "":
			continue
		case cfg.Print: // --print only prints the scenario, and runs nothing
			problem = "it saves one run, so leave out --print"
		case out.path == "-" || isDirectory(out.path):
			problem = "name a file"
		case !isDirectory(filepath.Dir(out.path)):
			problem = "create its directory first"
		case ext == ".yaml" || ext == ".yml" || isSameFileAsAny(out.path, inputs):
			problem = "that would replace an input; name the file to write"
		case filepath.Clean(cfg.HTML) == filepath.Clean(cfg.History):
			problem = "give --history another file"
		default:
			continue
		}
		return exitcode.Errorf(exitcode.Usage, "%s %s: %s", out.flag, out.path, problem)
	}
	return nil
}

func isDirectory(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}

// isSameFileAsAny reports whether path exists and is the same file as one of others.
func isSameFileAsAny(path string, others []string) bool {
	info, _ := os.Stat(path) // On error, SameFile reports false.
	for _, other := range others {
		if otherInfo, _ := os.Stat(other); os.SameFile(info, otherInfo) {
			return true
		}
	}
	return false
}

// savedRunFiles tracks which files "weir sim" has saved so far, while it reports on the runs of one or more seeds.
type savedRunFiles struct {
	sawRun, sawViolation bool   // whether any run, and any violating run, has been seen
	tempDir              string // for runs with a violation that cannot go to --html or --history; empty until needed
	err                  error  // the first failure to save; the results of the runs are printed regardless
}

// saveRun writes the history and the HTML page of a run. The paths from --history and --html receive the first run that
// violates a guarantee, or else the first run.
//
// Every violating run is saved, because runs are not fully reproducible, and the same seed may pass the next time. Such
// a run goes to a temporary directory if those paths were not given, are taken or cannot be written.
func (r *reporter) saveRun(s sim.Scenario, res *sim.Result) {
	if errors.Is(res.Err, sim.ErrUndisturbed) { // The pipeline fails even without faults.
		return
	}
	// res.Held() is true if all guarantees held, so !res.Held() means that the run has a violation.
	useFlagPaths := !r.files.sawRun || !res.Held() && !r.files.sawViolation
	ext := ".jsonl"
	if r.files.sawViolation {
		ext += ".gz" // A range of seeds may produce thousands of violations.
	}
	r.files.sawRun = true
	r.files.sawViolation = r.files.sawViolation || !res.Held()
	page := simpage.Run{Scenario: s.Name, About: s.About, Command: r.reproCommand(res.Seed), Notes: r.summary.Model, Placement: s.Placement(), Result: res}
	if exact.Enabled && (r.cfg.HTML != "" || !res.Held()) {
		note := new(strings.Builder)
		writeBuildInfo(note, "digest "+historyDigest(res)+"; ")
		page.Notes = append(slices.Clone(page.Notes), strings.TrimSpace(note.String()))
	}
	for _, file := range []struct {
		label, path, ext string
		write            func(io.Writer) error
	}{
		{"history", r.cfg.History, ext, func(w io.Writer) error { return writeHistory(w, res) }},
		{"page", r.cfg.HTML, ".html", func(w io.Writer) error { return simpage.Write(w, page) }},
	} {
		path := file.path
		saved := useFlagPaths && path != "" && r.files.recordOutcome(saveFile(path, file.write))
		if !saved && !res.Held() && r.files.ensureTempDir() {
			path = filepath.Join(r.files.tempDir, strings.ReplaceAll(r.runName(res.Seed), " ", "-")+file.ext)
			saved = r.files.recordOutcome(saveFile(path, file.write))
		}
		if saved {
			r.console.SetProgress("") // Clear the progress line on the console.
			fmt.Fprintf(r.w, "%s of %s: %s\n", file.label, r.runName(res.Seed), path)
		}
	}
}

// recordOutcome stores err in s.err if it is the first failure, and reports whether err is nil.
func (s *savedRunFiles) recordOutcome(err error) bool {
	if err != nil && s.err == nil {
		s.err = exitcode.Errorf(exitcode.Disk, "save the run: %w", err)
	}
	return err == nil
}

// ensureTempDir creates the temporary directory if necessary, and reports whether it exists.
func (s *savedRunFiles) ensureTempDir() bool {
	var err error
	if s.tempDir == "" {
		s.tempDir, err = os.MkdirTemp("", "weir-violation-")
	}
	return s.recordOutcome(err)
}

// finalError returns the error with which the command exits. reportErr is the error that results from the runs
// themselves. A failure to save takes precedence over it, but gets the exit code for a violation if there was one.
func (s *savedRunFiles) finalError(reportErr error) error {
	if s.err != nil && s.sawViolation {
		return exitcode.Errorf(exitcode.Failed, "%v", s.err)
	}
	return cmp.Or(s.err, reportErr)
}

// saveFile creates the file at path and fills it by calling write. It compresses the file if the name ends in .gz.
func saveFile(path string, write func(io.Writer) error) error {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	buffer := bufio.NewWriter(f)
	if filepath.Ext(path) == ".gz" {
		zw := gzip.NewWriter(buffer)
		writeErr := write(zw)
		closeErr := zw.Close()
		err = cmp.Or(writeErr, closeErr)
	} else {
		err = write(buffer)
	}
	flushErr := buffer.Flush()
	closeErr := f.Close()
	return cmp.Or(err, flushErr, closeErr)
}

// writeHistory writes the events and violations of a run as JSON Lines, ordered by time. If the run was aborted, the
// last line is its error.
func writeHistory(w io.Writer, res *sim.Result) (err error) {
	enc := json.NewEncoder(w)
	enc.SetEscapeHTML(false)
	var now float64
	write := func(e check.Entry) {
		now = e.Seconds
		if err == nil {
			err = enc.Encode(e)
		}
	}
	pending := slices.Clone(res.Violations)
	slices.SortStableFunc(pending, func(a, b check.Violation) int { return cmp.Compare(a.At, b.At) })
	for e := range cmp.Or(res.History, new(check.History)).Entries {
		for ; len(pending) > 0 && pending[0].Entry().Seconds < e.Seconds; pending = pending[1:] {
			write(pending[0].Entry())
		}
		write(e)
	}
	for i := range pending {
		write(pending[i].Entry())
	}
	if res.Err != nil {
		write(check.Entry{Seconds: now, Kind: "error", Text: res.Err.Error()})
	}
	return err
}
