package step

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"weir/internal/configkey"
	"weir/internal/state"
	"weir/internal/state/operator"
	"weir/internal/state/store"
	"weir/internal/step/kind"
	"weir/stream"
)

// commandStep is a kind.Step that interprets the result of its filter as a command: pass, emit, long, fail, or the name
// of a port.
type commandStep struct{ linesTaken int }

func (*commandStep) Read(ctx context.Context, doc *kind.Document) (string, error) {
	v, err := doc.RunFilter(ctx, 0)
	if err != nil {
		return "", err
	}
	return string(v.AppendText(nil)), nil
}

func (o *commandStep) ApplyLine(_ *operator.Tx, line *kind.Line, command string) error {
	o.linesTaken++
	switch command {
	case "pass":
		line.Pass("")
	case "emit":
		line.Emit("", fmt.Append(nil, o.linesTaken))
	case "long":
		line.Emit("", make([]byte, 101))
	case "fail":
		line.Fail(errors.New("as told"))
	default:
		line.Pass(command)
	}
	return nil
}

func (*commandStep) Flush(*operator.Tx) error                            { return nil }
func (*commandStep) Advance(context.Context, *operator.Tx) (bool, error) { return false, nil }

func TestStatefulKindWithoutSettingsField(t *testing.T) {
	type settings struct{ Order string }
	original := Kinds
	t.Cleanup(func() { Kinds = original })
	Kinds = append(slices.Clone(Kinds), newStatefulKind(kind.Kind[settings, string]{
		Name:    "obey",
		Type:    configkey.Object[settings]{Keys: func(*settings) configkey.Set { return nil }}.Type(),
		Traits:  func(*settings) Traits { return Traits{Ports: []string{"edged", "edgeless"}} },
		Filters: func(s *settings) []string { return []string{s.Order} },
		Open:    func(*settings, kind.Env) kind.Step[string] { return new(commandStep) },
	}, nil))
	s := Settings{Other: settingsByKind{"obey": &settings{".[]"}}}
	if traits := TraitsOf(&s); traits.Name != "obey" || !traits.Stateful || !traits.ReadsJSON {
		t.Errorf("its traits are %+v", traits)
	}
	checkLines(t, "format", []string{StateFormat(&s)}, []string{`{"Other":{"obey":{"Order":".[]"}}}`})

	op, err := NewOperator(Config{Settings: s, RecordMax: 100})
	if err != nil {
		t.Fatal(err)
	}
	in := newBlock("1 in", `["pass"]`, `["emit"]`, `[]`, `["fail"]`, `["long"]`, `["edged"]`, `["edgeless"]`, `["pass"]`)
	checkLines(t, "output", runOperator(t, op, in, 5), []string{
		"dead [] line 3 of in: the filter has 0 outputs…",
		`dead ["fail"] line 4 of in: as told`,
		`dead ["long"] line 5 of in: its output has 101 bytes…`,
		`edged ["edged"]`,
		"[\"pass\"]\n2\n[\"pass\"]",
	})
}

// runOperator feeds one record to an operator, and returns the port, body and failure reason of its first n outputs.
func runOperator(t *testing.T, op operator.Operator, in stream.Out, n int) (outputs []string) {
	t.Helper()
	st := store.OpenInMemory()
	defer st.Close()
	tap, sink, err := operator.New(st, op, operator.Config{HasEdge: func(port string) bool { return port != "edgeless" }})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancelCause(t.Context())
	var group sync.WaitGroup
	defer group.Wait()
	defer cancel(nil)
	group.Go(func() { cancel(sink.(state.StepSink).Run(ctx)) }) // stopped by cancel
	sink.(state.StepSink).Prepare([]string{in.Header[stream.HeaderAt]}, true)
	if err := sink.Write(ctx, []stream.Record{{Out: in}}, stream.Seen{}); err != nil {
		t.Fatal(context.Cause(ctx))
	}
	reader, err := tap.Open(ctx, "", nil)
	if err != nil {
		t.Fatal(err)
	}
	defer reader.Close()
	for range n {
		out, _, err := reader.Next(ctx)
		if err != nil {
			t.Fatal(err)
		}
		outputs = append(outputs, strings.TrimSpace(fmt.Sprintf("%s %s %s", out.Port, out.Body, out.Header[stream.HeaderReason])))
	}
	return outputs
}

// The store rejects state that has a different format string, so these strings must never change.
func TestStateFormatsAreStable(t *testing.T) {
	for text, want := range map[string]string{
		"dedupe: {key: .id, within: 1s, time: .t}": `{"Dedupe":{"Key":".id","Within":1000000000}}`,
		"aggregate: {into: {n: count}, window: {size: 1s, time: .t, late: 1s, idle: 2s}}": `{"Aggregate":{"By":null,` +
			`"Into":[{"Name":"n","Expr":"count"}],"Window":{"Size":1000000000,"Time":".t"}}}`,
	} {
		var s Settings
		set := make(configkey.Set)
		for _, k := range Kinds {
			set.With(k.Keys(&s))
		}
		d := &configkey.Decoder{Source: text, Lookup: func(string) (string, bool) { return "", false }}
		n, err := d.ParseDocument()
		if err == nil {
			err = d.DecodeMapping(n, "role", set)
		}
		if err != nil {
			t.Fatal(err)
		}
		checkLines(t, text, []string{StateFormat(&s)}, []string{want})
	}
}
