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
	"weir/internal/exitcode"
	"weir/node/api"
	"weir/node/tap"
)

func newPut() *cobra.Command {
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
		Args:              takes(1, math.MaxInt, "a pipeline, or the role of one that takes lines as PIPELINE/ROLE, and files"),
	}
	client := newClient(cmd, "print JSON at the end")
	cmd.RunE = verb(func(cmd *cobra.Command, args []string) error {
		files, err := openAll(args[1:])
		if err != nil {
			return err
		}
		p := putRun{con: terminal.NewConsole(cmd.ErrOrStderr())}
		err = p.run(cmd.Context(), client.addr, args[0], files)
		return p.end(cmd.OutOrStdout(), client.json, err)
	})
	return cmd
}

// openAll opens the files; none, or one called -: stdin.
func openAll(paths []string) (files []*os.File, err error) {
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
			if info, stat := f.Stat(); stat == nil && info.IsDir() {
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

// putRun is one put.
type putRun struct {
	con         *terminal.Console
	progress    api.Put     // the last that the node said
	interrupted atomic.Bool // the input was ended by Ctrl-C
	read        error       // why not all of the input could be read
}

// run sends the files' lines to the pipeline or role of that name.
func (p *putRun) run(ctx context.Context, addr, name string, files []*os.File) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	body, feed := io.Pipe()
	fed := make(chan error, 1) // length 1: nobody may look
	go func() {                // ended by the input, or the pipe's end; where a terminal stays silent, with the process
		err := copyLines(feed, files)
		fed <- err
		feed.CloseWithError(err)
	}()
	signals := make(chan os.Signal, 2) // length 2: the second must not get lost behind the first
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM)
	done := make(chan struct{})
	var group sync.WaitGroup
	defer group.Wait()
	defer close(done)
	defer signal.Stop(signals)
	group.Go(func() { // ended by done
		for {
			select {
			case <-signals:
				if p.interrupted.Swap(true) {
					cancel(exitcode.ErrInterrupted)
				}
				feed.Close()
			case <-done:
				return
			}
		}
	})
	said := false
	err := flow(ctx, addr, putRoute(name, files), body, func(now api.Put) error {
		if p.interrupted.Load() && !said {
			said = true
			p.con.PrintLine("weir: interrupted: waiting for what is under way; interrupt again to stop at once")
		}
		p.progress = now
		p.con.SetProgress(fmt.Sprintf("%s: %s read, %s arrived", p.progress.Name, plural(p.progress.ReadL, "line"), count(p.progress.Lines)))
		return nil
	})
	p.con.SetProgress("")
	select {
	case p.read = <-fed:
		if errors.Is(p.read, io.ErrClosedPipe) { // we have closed it
			p.read = nil
		}
	default: // it waits for input that nobody wants any more
	}
	return err
}

// putRoute says to whom the files go, and where their lines come from: of several files, which are one text, only the machine.
func putRoute(name string, files []*os.File) string {
	pipeline, role, _ := strings.Cut(name, "/")
	host, _ := os.Hostname() // Linux always has one
	q := map[string]string{"role": role, "host": host, "files": strconv.Itoa(len(files))}
	if len(files) == 1 && files[0] != os.Stdin {
		path, err := filepath.Abs(files[0].Name())
		if err == nil {
			q["path"] = path
		}
	}
	return api.Path("POST /v1/pipelines/%s/records", pipeline) + query(q)
}

// end says how a put ended.
func (p *putRun) end(w io.Writer, asJSON bool, err error) error {
	progress := p.progress
	if asJSON && progress.Name != "" {
		if err := writeJSON(w, progress, false); err != nil {
			return err
		}
	}
	arrived := fmt.Sprintf("%s of %s that were read had arrived", count(progress.Lines), plural(progress.ReadL, "line"))
	_, gone := errors.AsType[*api.UnreachableError](err)
	switch {
	case p.read != nil:
		return fmt.Errorf("%w: %s", p.read, arrived)
	case progress.Name == "": // nothing has begun
		return err
	case errors.Is(err, exitcode.ErrInterrupted), err == nil && p.interrupted.Load():
		return exitcode.Errorf(exitcode.Interrupted, "interrupted: %s", arrived)
	case gone:
		return exitcode.Errorf(exitcode.Unreachable, "%w: %s", err, arrived)
	case err != nil:
		return fmt.Errorf("%w: %s", err, arrived)
	case progress.Letters > 0:
		return exitcode.Errorf(exitcode.Data, "%s put, of which came %s: weir dead list %s",
			plural(progress.Lines, "line"), plural(uint64(progress.Letters), "dead letter"), strings.Split(progress.Name, "/")[0])
	case asJSON:
		return nil
	}
	_, err = fmt.Fprintf(w, "%s: %s arrived\n", progress.Name, plural(progress.Lines, "line"))
	return err
}

// copyLines copies all files, and ends the last line of each that others follow.
func copyLines(to io.Writer, files []*os.File) error {
	for i, f := range files {
		end := &lastByte{Writer: to, last: '\n'}
		_, err := io.Copy(end, tap.Text(f))
		f.Close()
		if err == nil && end.last != '\n' && i < len(files)-1 {
			_, err = to.Write([]byte{'\n'})
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// lastByte remembers the last byte that was written.
type lastByte struct {
	io.Writer
	last byte
}

func (w *lastByte) Write(b []byte) (int, error) {
	if len(b) > 0 {
		w.last = b[len(b)-1]
	}
	return w.Writer.Write(b)
}

// completePut completes a pipeline or role, then files.
func completePut(cmd *cobra.Command, args []string, text string) ([]string, cobra.ShellCompDirective) {
	if len(args) > 0 {
		return nil, cobra.ShellCompDirectiveDefault
	}
	return completeNames(pausable)(cmd, args, text)
}
