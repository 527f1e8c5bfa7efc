package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/spf13/cobra"

	"weir/internal/base/terminal"
	"weir/internal/connector/text"
	"weir/internal/failure/exitcode"
	"weir/node/api"
)

// newPutCommand returns "weir put", which sends lines to a running pipeline that has a role with `tap: put`.
func newPutCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "put PIPELINE[/ROLE] [FILE...]",
		Short: "Send lines to a pipeline and wait until they are processed",
		Long: `put sends the lines of files, or of stdin (also named -), to a pipeline that has a role with tap: put. It
decompresses .gz and .zst files. It reads only as fast as the pipeline accepts records, and waits while the pipeline
is paused or a role has no node.

put exits 0 when the output of every line has reached the sinks. It exits 65 if some lines became dead letters, or a
line is longer than record-max. If it ends early, it reports how many lines were acknowledged; lines in flight may
have been delivered too.

The first Ctrl-C ends the input and waits for the records in flight. A second one stops the waiting.`,
		Example:           "  tail -n 100 orders.jsonl | weir put enrich\n  weir put enrich/orders orders-*.jsonl",
		ValidArgsFunction: completePut,
		Args:              argsBetween(1, math.MaxInt, "a pipeline, or its put tap as PIPELINE/ROLE, and files"),
	}
	client := newNodeClient(cmd, "print JSON at the end")
	cmd.RunE = wrapRunE(func(cmd *cobra.Command, args []string) error {
		files, err := openInputFiles(args[1:])
		if err != nil {
			return err
		}
		p := putSession{console: terminal.NewConsole(cmd.ErrOrStderr())}
		err = p.run(cmd.Context(), client.addr, args[0], files)
		return p.reportResult(cmd.OutOrStdout(), client.asJSON, err)
	})
	return cmd
}

// openInputFiles opens the files at paths. The path "-" and an empty list stand for stdin.
func openInputFiles(paths []string) (files []*os.File, err error) {
	if len(paths) == 0 {
		return []*os.File{os.Stdin}, nil
	}
	for _, path := range paths {
		if path == "-" {
			files = append(files, os.Stdin)
			continue
		}
		f, err := os.Open(path)
		if err == nil {
			if info, statErr := f.Stat(); statErr == nil && info.IsDir() {
				err = fmt.Errorf("%s is a directory: name the files in it", path)
			}
		}
		if err != nil {
			return nil, exitcode.Wrap(exitcode.Usage, err)
		}
		files = append(files, f)
	}
	return files, nil
}

// A putSession is one invocation of "weir put". It streams the input as the body of a single HTTP request, so the
// pipeline's backpressure reaches the input. The response is a stream of progress updates, which count the lines that
// the node has read and those that have been acked by the sinks.
type putSession struct {
	console *terminal.Console // prints messages and the progress line to stderr
	// progress is the node's latest update. Its field ReadL is the number of lines read, Lines the number of lines acked,
	// and Letters the number of dead letters. Name is the receiving tap, as PIPELINE/ROLE.
	progress    api.Put
	interrupted atomic.Bool // set by the first Ctrl-C
	readErr     error       // why the input could not be read completely
}

// run sends the lines of files to target, which is PIPELINE or PIPELINE/ROLE, and waits until they are acked. The first
// signal ends the input but keeps waiting. The second one cancels the request.
func (p *putSession) run(ctx context.Context, addr, target string, files []*os.File) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	body, bodyWriter := io.Pipe()
	copied := make(chan error, 1) // buffered, since run may have returned
	// This goroutine exits at the end of the input, or when the pipe is closed. run does not wait for it, because a read
	// from a terminal cannot be interrupted.
	go func() {
		err := concatFiles(bodyWriter, files)
		copied <- err
		bodyWriter.CloseWithError(err)
	}()
	signals := make(chan os.Signal, 2) // buffered, so that the second signal is not lost
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM)
	done := make(chan struct{})
	var group sync.WaitGroup
	defer group.Wait()
	defer close(done)
	defer signal.Stop(signals)
	group.Go(func() { // exits when done is closed
		for {
			select {
			case <-signals:
				if p.interrupted.Swap(true) {
					cancel(exitcode.ErrInterrupted)
				}
				bodyWriter.Close()
			case <-done:
				return
			}
		}
	})
	notified := false
	err := streamFromNode(ctx, addr, putRoute(target, files), body, func(update api.Put) error {
		if p.interrupted.Load() && !notified {
			notified = true
			p.console.PrintLine("weir: interrupted: waiting for records in flight; interrupt again to stop immediately")
		}
		p.progress = update
		p.console.SetProgress(fmt.Sprintf("%s: %s read, %s arrived", p.progress.Name, formatPlural(p.progress.ReadL, "line"), formatCount(p.progress.Lines)))
		return nil
	})
	p.console.SetProgress("")
	select {
	case p.readErr = <-copied:
		if errors.Is(p.readErr, io.ErrClosedPipe) { // The signal handler has closed the pipe.
			p.readErr = nil
		}
	default: // The goroutine is blocked on input that is no longer needed.
	}
	return err
}

// putRoute returns the API route that sends lines to target. Its query also describes their origin: the host, the
// number of files and, if there is just one, its path.
func putRoute(target string, files []*os.File) string {
	pipeline, role, _ := strings.Cut(target, "/")
	host, _ := os.Hostname() // never fails on Linux
	q := map[string]string{"role": role, "host": host, "files": strconv.Itoa(len(files))}
	if len(files) == 1 && files[0] != os.Stdin {
		path, err := filepath.Abs(files[0].Name())
		if err == nil {
			q["path"] = path
		}
	}
	return api.Path("POST /v1/pipelines/%s/records", pipeline) + encodeQuery(q)
}

// reportResult prints the outcome, and returns the error that determines the exit code. err is the result of run.
func (p *putSession) reportResult(w io.Writer, asJSON bool, err error) error {
	progress := p.progress
	if asJSON && progress.Name != "" {
		if err := writeJSON(w, progress, false); err != nil {
			return err
		}
	}
	ackedSummary := fmt.Sprintf("%s of %s that were read had arrived", formatCount(progress.Lines), formatPlural(progress.ReadL, "line"))
	_, unreachable := errors.AsType[*api.UnreachableError](err)
	switch {
	case p.readErr != nil:
		return fmt.Errorf("%w: %s", p.readErr, ackedSummary)
	case progress.Name == "": // The node has sent no update, so nothing was read.
		return err
	case errors.Is(err, exitcode.ErrInterrupted), err == nil && p.interrupted.Load():
		return exitcode.Errorf(exitcode.Interrupted, "interrupted: %s", ackedSummary)
	case unreachable:
		return exitcode.Errorf(exitcode.Unreachable, "%w: %s", err, ackedSummary)
	case err != nil:
		return fmt.Errorf("%w: %s", err, ackedSummary)
	case progress.Letters > 0:
		return exitcode.Errorf(exitcode.Data, "%s sent, resulting in %s: weir dead list %s",
			formatPlural(progress.Lines, "line"), formatPlural(uint64(progress.Letters), "dead letter"), strings.Split(progress.Name, "/")[0])
	case asJSON:
		return nil
	}
	_, err = fmt.Fprintf(w, "%s: %s arrived\n", progress.Name, formatPlural(progress.Lines, "line"))
	return err
}

// concatFiles copies files to dst, decompressing them if necessary, and closes them. It adds a newline between two
// files if the first does not end with one.
func concatFiles(dst io.Writer, files []*os.File) error {
	for i, f := range files {
		tracker := &lastByteWriter{Writer: dst, last: '\n'}
		_, err := io.Copy(tracker, text.Decompress(f)) // text.Decompress decompresses .gz and .zst files.
		f.Close()
		if err == nil && tracker.last != '\n' && i < len(files)-1 {
			_, err = dst.Write([]byte{'\n'})
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// A lastByteWriter records the last byte that is written through it.
type lastByteWriter struct {
	io.Writer
	last byte
}

func (w *lastByteWriter) Write(b []byte) (int, error) {
	if len(b) > 0 {
		w.last = b[len(b)-1]
	}
	return w.Writer.Write(b)
}

// completePut completes the first argument with pipelines and roles, and the others with file names.
func completePut(cmd *cobra.Command, args []string, text string) ([]string, cobra.ShellCompDirective) {
	if len(args) > 0 {
		return nil, cobra.ShellCompDirectiveDefault
	}
	return newNameCompleter(pipelineAndRoleNames)(cmd, args, text)
}
