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

	"weir/internal/connector/text"
	"weir/internal/plan/rerun"
	"weir/node/api"
	"weir/node/internal/inject"
	"weir/node/internal/names"
	"weir/stream"
)

// Put serves `weir put`, which feeds a pipeline through a role with `tap: put`. It splits the request body into records
// as that tap is configured to, injects them into the pipeline from this node, and sends progress updates until all of
// them are acked. Backpressure reaches the client: the body is read no faster than the links accept records.
func (a *Admin) Put(ctx context.Context, req *api.PutTo, send func(...api.Put) error) error {
	// An injection is a request to this node's runner to emit records on behalf of a tap.
	injection, cfg, err := a.findPutTap(api.Place{Pipeline: req.Pipeline, Role: req.Role}.Name())
	if err != nil {
		return err
	}
	if cfg.CSV && req.Files > 1 {
		// Misplaced is the error class for a request that does not apply to this pipeline.
		return api.Misplaced.Errorf("role %s reads CSV, whose first row has the names: put one file at a time", injection.Tap)
	}
	// If the tap labels records with their origin, use the client's host and file path.
	if cfg.Origin != nil {
		cfg.Origin = &text.Origin{Host: req.Host, Path: req.Path}
	}
	// Reuse the tap that reads stdin to split the request body into records. That tap has a single partition.
	t, err := text.Stdin(req, cfg)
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
	// req is also the reader of the request body, and req.Stop makes a blocked read fail.
	pr := &putReader{Reader: reader, injection: injection, interrupt: req.Stop}
	injection.Reader = pr
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var injectErr error
	done := make(chan struct{})
	go func() { // exits when ctx is done or the body ends
		defer close(done)
		injectErr = a.cfg.Runner.Injections.Inject(ctx, injection)
	}()
	for running := true; running; {
		if err := send(pr.progress()); err != nil { // the client has disconnected
			cancel()
			req.Stop()
			<-done
			return errors.Join(err, injectErr)
		}
		select {
		case <-time.After(api.TellEvery): // the interval between progress updates
		case <-done:
			running = false
		}
	}
	switch err = injectErr; {
	case err == nil:
		err = pr.readError()
	case ctx.Err() != nil: // this node is leaving, or the client has disconnected
		err = api.ErrLeft // tells the client that the node is shutting down
	}
	last := pr.progress()
	// Inject assigns the ID of the records' source, including its generation. If it got that far, count the dead letters
	// with that ID in the whole cluster.
	if injection.ID.Gen != 0 {
		last.Letters = a.cfg.Letters.Of(context.WithoutCancel(ctx), injection.ID)
	}
	return errors.Join(send(last), err)
}

// findPutTap finds the put tap that "pipeline" or "pipeline/role" refers to. It returns an injection, a request
// to this node's runner to emit records on behalf of that tap, and the settings for splitting the input into records.
func (a *Admin) findPutTap(name string) (*inject.Injection, text.Config, error) {
	s := a.cfg.Consensus.State()
	if err := names.Check(s, name); err != nil {
		return nil, text.Config{}, err
	}
	pipeline, role, _ := strings.Cut(name, "/")
	p, _ := s.Pipeline(pipeline)
	var taps []string
	for _, r := range p.Roles {
		if r.Put && (role == "" || role == r.Name) { // r.Put marks a role with `tap: put`
			taps = append(taps, r.Name)
		}
	}
	switch {
	case len(taps) == 0 && role != "":
		return nil, text.Config{}, api.Misplaced.Errorf("role %s does not accept input from weir put: only one with tap: put does", name)
	case len(taps) == 0:
		return nil, text.Config{}, api.Misplaced.Errorf("pipeline %s does not accept input from weir put: none of its roles has tap: put", name)
	case len(taps) > 1:
		return nil, text.Config{}, api.Misplaced.Errorf(
			"pipeline %s has several put taps: choose %s/%s", name, name, strings.Join(taps, " or "+name+"/"))
	}
	r, _ := p.Role(taps[0])
	cfg := text.Config{Block: r.Records == "block", CSV: r.CSV, RecordMax: p.RecordMax, Log: a.cfg.Log}
	if text := r.Settings["csv"]; text != "" {
		if err := json.Unmarshal([]byte(text), &cfg.Dialect); err != nil {
			// Exit code 78 is EX_CONFIG.
			return nil, cfg, api.Errorf(http.StatusConflict, 78, "role %s has settings of csv that this node cannot read: %v", r.Name, err)
		}
	}
	fingerprint, _ := rerun.ParseFingerprint(p.PlanFingerprint) // Without one, no field is required.
	cfg = text.WithUpsertedFields(cfg, fingerprint.Roles[r.Name].Upserted)
	if r.Origin {
		cfg.Origin = new(text.Origin)
	}
	return &inject.Injection{Pipeline: pipeline, Tap: r.Name}, cfg, nil
}

// putReader wraps the reader of a request body, and counts the records and lines that have been read and acked. Done
// receives only a record's position, so Next encodes the record's number of lines as its position. A read error is
// reported as the end of the input, so that the records before it are still processed.
type putReader struct {
	stream.Reader
	injection *inject.Injection
	// interrupt makes a blocked read of the body fail.
	interrupt func()
	// stopAfterFunc cancels the context.AfterFunc that calls interrupt when Next's context ends. It is nil before the first
	// call of Next.
	stopAfterFunc func() bool

	mu       sync.Mutex // guards the fields below
	counts   api.Put
	finished bool  // the body has been read to its end, or up to err
	err      error // the error from reading the body
}

// Next returns the next record of the body. When the body ends or fails, it returns io.EOF.
func (pr *putReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	if pr.stopAfterFunc == nil { // every call passes the same ctx
		pr.stopAfterFunc = context.AfterFunc(ctx, pr.interrupt)
	}
	out, _, err := pr.Reader.Next(ctx)
	if err != nil {
		pr.stopAfterFunc()
	}
	pr.mu.Lock()
	defer pr.mu.Unlock()
	if err == nil {
		lines := stream.Lines(out.Body)
		pr.counts.Read++         // records read
		pr.counts.ReadL += lines // lines read
		out.Port = pr.injection.Port
		return out, binary.AppendUvarint(nil, lines), nil
	}
	if ctx.Err() != nil {
		return stream.Out{}, nil, context.Cause(ctx)
	}
	if pr.finished = true; !errors.Is(err, io.EOF) {
		pr.err = err
		if code := stream.ExitCode(err); code > 0 {
			pr.err = api.Errorf(http.StatusUnprocessableEntity, code, "%s", err.Error())
		}
	}
	return stream.Out{}, nil, io.EOF
}

// Done counts a record as acked.
func (pr *putReader) Done(pos stream.Position, _ error) {
	lines, _ := binary.Uvarint(pos)
	pr.mu.Lock()
	defer pr.mu.Unlock()
	pr.counts.Acked++
	pr.counts.Lines += lines // lines acked
}

// progress returns a snapshot of the counts.
func (pr *putReader) progress() api.Put {
	pr.mu.Lock()
	defer pr.mu.Unlock()
	pr.counts.Name = pr.injection.Pipeline + "/" + pr.injection.Tap
	return pr.counts
}

// readError returns the reason why the body was not read to its end, or nil if it was.
func (pr *putReader) readError() error {
	pr.mu.Lock()
	defer pr.mu.Unlock()
	if !pr.finished {
		return api.Unavailable.Errorf("this node is shutting down: send the rest through another node")
	}
	return pr.err
}
