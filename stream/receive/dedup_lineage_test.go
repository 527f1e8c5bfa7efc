package receive

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/sinkhandler"
)

// textReader is a Reader of the given bodies.
type textReader []string

func (ts *textReader) Next(context.Context) (stream.Out, stream.Position, error) {
	if len(*ts) == 0 {
		return stream.Out{}, nil, io.EOF
	}
	body := []byte((*ts)[0])
	*ts = (*ts)[1:]
	return stream.Out{Body: body}, body, nil
}

func (*textReader) Done(stream.Position, error) {}
func (*textReader) Close() error                { return nil }

// scriptedHandler returns a handler that emits the outputs described by the words of script. "a+b" is a block of two
// lines, "side:a" goes to the port "side", and "!a" turns a line into a dead letter. "?a" does the same through the
// handler's error.
func scriptedHandler(script string) stream.Handler {
	return batchHandlerFunc(func(ctx context.Context, b *stream.Batch) (err error) {
		for word := range strings.FieldsSeq(strings.ReplaceAll(script, "+", "\x00")) {
			out := stream.Out{Body: []byte(strings.ReplaceAll(word, "\x00", "\n"))}
			if port, body, has := strings.Cut(word, ":"); has {
				out = stream.Out{Port: port, Body: []byte(body)}
			}
			switch word[0] {
			case '!':
				err = b.PoisonLine(ctx, 0, stream.FailedLine{Body: out.Body, Err: errors.New("bad")})
			case '?':
				return stream.PoisonLines(errors.New("bad"), out.Body, "1")
			default:
				err = b.To(0).Emit(ctx, out)
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
}

// runAttempt sends one source record through a graph into a sink that has just started. The sink gets no low-water mark
// for the record.
func runAttempt(t *testing.T, graph, root, script string, store *statefulSink) (st sinkhandler.Stats) {
	synctest.Test(t, func(t *testing.T) {
		sink := sinkhandler.New(sinkhandler.Config{Sink: store, Hooks: &datapath.Hooks{Bug: datapath.BugNoMarks, Reached: func(string) {}, Watch: func(datapath.Event) {}}})
		cl := newTestCluster(t, graph, map[string]testRole{
			"work": {handler: scriptedHandler(script)}, "a": {handler: passThrough}, "b": {handler: passThrough},
			"merge": {handler: joinWithCommas, gather: &datapath.Assembly{}}, "sink": {sink: sink},
		})
		cl.startAll()
		_, done := cl.rig.source(cl.tap, cl.budget, &textReader{root})
		cl.waitForSource(done)
		st = sink.Stats()
	})
	return st
}

// A source record is delivered twice, and a role produces different outputs the second time.
func TestFirstResultWins(t *testing.T) {
	const (
		fork  = "tap -> work -> a, b; a -> sink; b -> sink"
		ports = "tap -> work -> a -> sink; work.side -> b -> sink"
		merge = "tap -> work -> a, b -> merge -> sink"
	)
	for name, c := range map[string]struct {
		graph         string // the default is one role between the tap and the sink
		first, second string
		missing       string // a line of the first result that the sink does not store
		changed       bool   // the source record has a different body the second time
		want          string
		repeats       bool
	}{
		"one, then another":         {first: "a", second: "x", want: "a"},
		"one, then several":         {first: "a", second: "x y z", want: "a"},
		"several, then one":         {first: "a b c", second: "x", want: "a b c"},
		"several, then more":        {first: "a b", second: "a x y", want: "a b"},
		"one, then none":            {first: "a", want: "a"},
		"none, then one":            {second: "x", want: "x"},
		"half, then the same":       {first: "a b c", missing: "b", second: "a b c", want: "a b c"},
		"half, then others":         {first: "a b", missing: "b", second: "x y", want: "a x y", repeats: true},
		"the last half, then one":   {first: "a b", missing: "a", second: "x", want: "b x", repeats: true},
		"the last half, then more":  {first: "a b", missing: "a", second: "x y z", want: "b x y z", repeats: true},
		"halves that do not fit":    {first: "a b", missing: "a", second: "x b", want: "b x"},
		"a letter, then none":       {first: "a !b", second: "a+b", want: "a a b", repeats: true},
		"failed lines, then none":   {first: "a ?b", second: "a+b", want: "a a b", repeats: true},
		"no edge, then none":        {first: "a lost:b", second: "a+b", want: "a a b", repeats: true},
		"a letter each time":        {first: "a !b", second: "a !b", want: "a"},
		"another input":             {first: "a", changed: true, second: "x", want: "a x", repeats: true},
		"another input, as several": {first: "a b", changed: true, second: "x", want: "a b x", repeats: true},
		"two ways":                  {graph: fork, first: "a", second: "x", want: "a a"},
		"another port":              {graph: ports, first: "a", second: "side:x", want: "a"},
		"two ports":                 {graph: ports, first: "a side:b", second: "x", want: "a b"},
		"one of two ports":          {graph: ports, first: "a side:b", missing: "b", second: "x", want: "a x", repeats: true},
		"stderr is no part":         {graph: "tap -> work -> sink; work.err -> a -> sink", first: "a err:e", second: "x", want: "a e"},
		"merged":                    {graph: merge, first: "a", second: "x", want: "a,a"},
		"several merged":            {graph: merge, first: "a b", second: "x", want: "a,a b,b"},
		"Keyed":                     {first: "a+b+c", second: "x+y", want: "a b c"},
		"Keyed, half":               {first: "a+b+c", missing: "b", second: "a+b+c", want: "a b c"},
	} {
		t.Run(name, func(t *testing.T) {
			graph, store, root := cmp.Or(c.graph, "tap -> work -> sink"), newStatefulSink(), "the root"
			store.reject = func(rs []stream.Record) error {
				if slices.ContainsFunc(rs, func(r stream.Record) bool { return string(r.Body) == c.missing }) {
					return stream.Poison(errors.New("not stored"))
				}
				return nil
			}
			if st := runAttempt(t, graph, root, c.first, store); st.Nondeterministic > 0 {
				t.Errorf("%d records of the first result are said to repeat lines", st.Nondeterministic)
			}
			if store.reject = nil; c.changed {
				root = "another root"
			}
			st := runAttempt(t, graph, root, c.second, store)
			got := strings.Join(slices.Sorted(strings.FieldsSeq(strings.Join(store.written, " "))), " ")
			if got != c.want || c.repeats != (st.Nondeterministic > 0) {
				t.Errorf("the sink has %q and says that %d records may repeat lines; want %q and %v", got, st.Nondeterministic, c.want, c.repeats)
			}
		})
	}
}

// statefulSink is an in-memory Sink that stores its dedup set. If reject is set, it can make a Write fail.
type statefulSink struct {
	written    []string
	dedupState map[uint64][]byte
	calls      int
	reject     func(rs []stream.Record) error
}

func (k *statefulSink) Load(_ context.Context, source uint64) ([]byte, error) {
	return k.dedupState[source], nil
}

func (k *statefulSink) Write(ctx context.Context, rs []stream.Record, seen stream.Seen) error {
	k.calls++
	if k.reject != nil {
		if err := k.reject(rs); err != nil {
			return err
		}
	}
	for _, r := range rs {
		k.written = append(k.written, string(r.Body))
	}
	if seen.Whole {
		k.dedupState[seen.Source] = nil
	}
	k.dedupState[seen.Source] = append(k.dedupState[seen.Source], seen.Bytes...)
	return nil
}

func (k *statefulSink) Close() error { return nil }

func newStatefulSink() *statefulSink { return &statefulSink{dedupState: make(map[uint64][]byte)} }
