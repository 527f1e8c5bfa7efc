package cli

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

	"weir/internal/cli/simpage"
	"weir/internal/exitcode"
	"weir/sim"
	"weir/sim/check"
)

// addSimFiles adds the flags that save a run.
func addSimFiles(cmd *cobra.Command, cfg *simConfig) {
	cmd.Flags().StringVar(&cfg.HTML, "html", "", "write the run to `FILE` as a self-contained web page")
	cmd.Flags().StringVar(&cfg.History, "history", "", "write the run's events to `FILE` as JSON Lines, compressed if it ends in .gz")
}

// checkSimFiles refuses, before the run, a file that could not be written or would replace an input.
func checkSimFiles(cfg simConfig) error {
	inputs := []string{cfg.File, cfg.Scenario}
	for _, input := range cfg.Inputs {
		_, ofTap, _ := strings.Cut(input, "=")
		inputs = append(inputs, input, ofTap)
	}
	for _, out := range []struct{ flag, path string }{{"--html", cfg.HTML}, {"--history", cfg.History}} {
		var problem string
		switch ext := filepath.Ext(out.path); {
		case out.path == "":
			continue
		case cfg.Print:
			problem = "it saves one run, so leave out --print"
		case out.path == "-" || isDirectory(out.path):
			problem = "name a file"
		case !isDirectory(filepath.Dir(out.path)):
			problem = "create its directory first"
		case ext == ".yaml" || ext == ".yml" || namesFile(out.path, inputs):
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

// namesFile reports whether path and one of the others are the same existing file.
func namesFile(path string, others []string) bool {
	info, _ := os.Stat(path) // Without one, SameFile is false.
	for _, other := range others {
		if its, _ := os.Stat(other); os.SameFile(info, its) {
			return true
		}
	}
	return false
}

// simSaved is what a report has saved so far.
type simSaved struct {
	run, violation bool
	dir            string // for violations without a file of the user's; "" = not made yet
	err            error  // the first; it does not keep the report from being printed
}

// save writes a run's files. Those of the flags get the first run that violates a guarantee, or else the first run. Every violation is
// saved, since its seed may not fail again: in a temporary directory, if there is no file for it or that cannot be written.
func (r *simReport) save(s sim.Scenario, res *sim.Result) {
	if errors.Is(res.Err, sim.ErrUndisturbed) { // The pipeline fails without any fault.
		return
	}
	asked := !r.saved.run || !res.Held() && !r.saved.violation
	ext := ".jsonl"
	if r.saved.violation {
		ext += ".gz" // A range of seeds may have thousands.
	}
	r.saved.run = true
	r.saved.violation = r.saved.violation || !res.Held()
	page := simpage.Run{Scenario: s.Name, About: s.About, Command: r.command(res.Seed), Notes: r.sum.Model, Placement: s.Placement(), Result: res}
	for _, file := range []struct {
		what, path, ext string
		write           func(io.Writer) error
	}{
		{"history", r.cfg.History, ext, func(w io.Writer) error { return writeHistory(w, res) }},
		{"page", r.cfg.HTML, ".html", func(w io.Writer) error { return simpage.Write(w, page) }},
	} {
		path := file.path
		saved := asked && path != "" && r.saved.check(saveFile(path, file.write))
		if !saved && !res.Held() && r.saved.makeDir() {
			path = filepath.Join(r.saved.dir, fmt.Sprintf("seed-%d%s", res.Seed, file.ext))
			saved = r.saved.check(saveFile(path, file.write))
		}
		if saved {
			r.con.SetProgress("")
			fmt.Fprintf(r.w, "%s of seed %d: %s\n", file.what, res.Seed, path)
		}
	}
}

// check keeps the first error, and reports whether err is nil.
func (s *simSaved) check(err error) bool {
	if err != nil && s.err == nil {
		s.err = exitcode.Errorf(exitcode.Disk, "save the run: %w", err)
	}
	return err == nil
}

func (s *simSaved) makeDir() bool {
	var err error
	if s.dir == "" {
		s.dir, err = os.MkdirTemp("", "weir-violation-")
	}
	return s.check(err)
}

// outcome adds a failed save to the result of the report. A violation keeps its exit code.
func (s *simSaved) outcome(reported error) error {
	if s.err != nil && s.violation {
		return exitcode.Errorf(exitcode.Failed, "%v", s.err)
	}
	return cmp.Or(s.err, reported)
}

// saveFile creates a file, which is compressed if its name ends in .gz.
func saveFile(path string, write func(io.Writer) error) error {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	buffer := bufio.NewWriter(f)
	if filepath.Ext(path) == ".gz" {
		packer := gzip.NewWriter(buffer)
		err = cmp.Or(write(packer), packer.Close())
	} else {
		err = write(buffer)
	}
	return cmp.Or(err, buffer.Flush(), f.Close())
}

// writeHistory writes a line for each event and each violation, by time, and last the error of a run that broke.
func writeHistory(w io.Writer, res *sim.Result) (err error) {
	lines := json.NewEncoder(w)
	lines.SetEscapeHTML(false)
	var now float64
	write := func(e check.Entry) {
		now = e.Seconds
		err = cmp.Or(err, lines.Encode(e))
	}
	left := slices.Clone(res.Violations)
	slices.SortStableFunc(left, func(a, b check.Violation) int { return cmp.Compare(a.At, b.At) })
	for e := range cmp.Or(res.History, new(check.History)).Entries {
		for ; len(left) > 0 && left[0].Entry().Seconds < e.Seconds; left = left[1:] {
			write(left[0].Entry())
		}
		write(e)
	}
	for i := range left {
		write(left[i].Entry())
	}
	if res.Err != nil {
		write(check.Entry{Seconds: now, Kind: "error", Text: res.Err.Error()})
	}
	return err
}
