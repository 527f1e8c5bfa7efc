package admin

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"strings"
	"sync"
	"time"

	"weir/node/api"
	"weir/node/names"
	"weir/node/runner"
	"weir/node/tap"
	"weir/stream"
)

// Put cuts a body into records as a put tap says, and brings them into its pipeline. It tells its progress until all are acked. It
// reads the body no faster than the links take the records.
func (a *Admin) Put(ctx context.Context, to *api.PutTo, tell func(...api.Put) error) error {
	in, r, err := a.putTo(api.Place{Pipeline: to.Pipeline, Role: to.Role}.Name())
	if err != nil {
		return err
	}
	if r.CSV && to.Files > 1 {
		return api.Misplaced.Errorf("role %s reads CSV, whose first row has the names: put one file at a time", in.Tap)
	}
	if r.Origin != nil {
		r.Origin = &tap.Origin{Host: to.Host, Path: to.Path}
	}
	t, err := tap.Stdin(to, r)
	if err != nil {
		return err
	}
	parts, err := t.Partitions(ctx)
	if err != nil {
		return err
	}
	reader, err := t.Open(ctx, parts[0], nil)
	if err != nil {
		return err
	}
	pr := &putReader{Reader: reader, in: in, stop: to.Stop}
	in.Reader = pr
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var injected error
	done := make(chan struct{})
	go func() { // ended by ctx or the end of the body
		defer close(done)
		injected = a.cfg.Runner.Inject(ctx, in)
	}()
	for running := true; running; {
		if err := tell(pr.progress()); err != nil { // the client has gone
			cancel()
			to.Stop()
			<-done
			return errors.Join(err, injected)
		}
		select {
		case <-time.After(api.TellEvery):
		case <-done:
			running = false
		}
	}
	switch err = injected; {
	case err == nil:
		err = pr.failed()
	case ctx.Err() != nil: // this node leaves, or the client has gone
		err = api.ErrLeft
	}
	last := pr.progress()
	if in.ID.Gen != 0 {
		last.Letters = a.cfg.Letters.Of(context.WithoutCancel(ctx), in.ID)
	}
	return errors.Join(tell(last), err)
}

// putTo finds a put tap by "pipeline" or "pipeline/role", and returns how it cuts its input.
func (a *Admin) putTo(name string) (*runner.Injection, tap.Config, error) {
	s := a.cfg.Consensus.State()
	if err := names.Check(s, name); err != nil {
		return nil, tap.Config{}, err
	}
	pipeline, role, _ := strings.Cut(name, "/")
	p, _ := s.Pipeline(pipeline)
	var taps []string
	for _, r := range p.Roles {
		if r.Put && (role == "" || role == r.Name) {
			taps = append(taps, r.Name)
		}
	}
	switch {
	case len(taps) == 0 && role != "":
		return nil, tap.Config{}, api.Misplaced.Errorf("role %s takes nothing from weir put: only one with tap: put does", name)
	case len(taps) == 0:
		return nil, tap.Config{}, api.Misplaced.Errorf("pipeline %s takes nothing from weir put: no role of it has tap: put", name)
	case len(taps) > 1:
		return nil, tap.Config{}, api.Misplaced.Errorf(
			"pipeline %s has several put taps: choose %s/%s", name, name, strings.Join(taps, " or "+name+"/"))
	}
	r, _ := p.Role(taps[0])
	cfg := tap.Config{Block: r.Records == "block", CSV: r.CSV, RecordMax: p.RecordMax, Log: a.cfg.Log}
	if text := r.Settings["csv"]; text != "" {
		if err := json.Unmarshal([]byte(text), &cfg.Dialect); err != nil {
			return nil, cfg, api.Errorf(http.StatusConflict, 78, "role %s has settings of csv that this node cannot read: %v", r.Name, err)
		}
	}
	if r.Origin {
		cfg.Origin = new(tap.Origin)
	}
	return &runner.Injection{Pipeline: pipeline, Tap: r.Name}, cfg, nil
}

// putReader counts the records and lines of a put that are read and acked. A position is the number of lines in the record. An error
// of the body counts as its end, so that the records before it are finished.
type putReader struct {
	stream.Reader
	in   *runner.Injection
	stop func()      // makes a blocked read of the body fail
	hook func() bool // keeps the end of ctx from calling stop; nil before the first Next

	mu    sync.Mutex
	done  api.Put
	ended bool  // the body is read to its end, or to err
	err   error // of the body
}

func (pr *putReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	if pr.hook == nil { // the same ctx comes with each call
		pr.hook = context.AfterFunc(ctx, pr.stop)
	}
	out, _, err := pr.Reader.Next(ctx)
	if err != nil {
		pr.hook()
	}
	pr.mu.Lock()
	defer pr.mu.Unlock()
	if err == nil {
		lines := stream.Lines(out.Body)
		pr.done.Read++
		pr.done.ReadL += lines
		out.Port = pr.in.Port
		return out, binary.AppendUvarint(nil, lines), nil
	}
	if ctx.Err() != nil {
		return stream.Out{}, nil, context.Cause(ctx)
	}
	if pr.ended = true; !errors.Is(err, io.EOF) {
		pr.err = err
		if code := stream.ExitCode(err); code > 0 {
			pr.err = api.Errorf(http.StatusUnprocessableEntity, code, "%s", err.Error())
		}
	}
	return stream.Out{}, nil, io.EOF
}

func (pr *putReader) Done(m stream.Position, _ error) {
	lines, _ := binary.Uvarint(m)
	pr.mu.Lock()
	defer pr.mu.Unlock()
	pr.done.Acked++
	pr.done.Lines += lines
}

func (pr *putReader) progress() api.Put {
	pr.mu.Lock()
	defer pr.mu.Unlock()
	pr.done.Name = pr.in.Pipeline + "/" + pr.in.Tap
	return pr.done
}

// failed says why the body was not read to its end.
func (pr *putReader) failed() error {
	pr.mu.Lock()
	defer pr.mu.Unlock()
	if !pr.ended {
		return api.Unavailable.Errorf("this node leaves: put the rest by another")
	}
	return pr.err
}
