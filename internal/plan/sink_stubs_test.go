package plan

import (
	"fmt"
	"strings"
	"testing"

	"weir/internal/connector/kinds"
	"weir/internal/pipefile"
	"weir/stream"
)

// TestSinkStubsRejectBadLines covers the checks that the stub of a sink makes in place of the real sink. The lines are
// sent as one record, and want lists the indices of the rejected lines.
func TestSinkStubsRejectBadLines(t *testing.T) {
	const lines = "{\"id\":1,\"k\":\"a\"}\n{\"k\":\"b\"}\nnot JSON\n\n{\"id\":5,\"k\":\"c\"}"
	for _, tc := range []struct {
		sink    string
		headers kinds.HeaderFidelity
		want    string
	}{
		{"{sqlite: {file: db, table: t}}", kinds.RealHeaders, "[]"},
		{"{sqlite: {file: db, table: t, columns: {id: json:id}}}", kinds.RealHeaders, "[2]"},
		{"{sqlite: {file: db, table: t, columns: {id: json:id}, upsert: id}}", kinds.RealHeaders, "[1 2]"},
		{"{postgres: {url: 'postgres://h/db', table: t, columns: {id: json:id}, upsert: id}}", kinds.RealHeaders, "[1 2]"},
		{"{sqlite: {file: db, table: t, columns: {id: 'header:id'}, upsert: id}}", kinds.RealHeaders, "[0 1 2 3 4]"},
		{"{sqlite: {file: db, table: t, columns: {id: 'header:id'}, upsert: id}}", kinds.UnknownHeaders, "[]"},
		{"{kafka: {brokers: h, topic: t, key: json:id}}", kinds.RealHeaders, "[]"},
		{"{kafka: {brokers: h, topic: 't-{json:id}'}}", kinds.RealHeaders, "[2 3]"},
		{"{http: 'http://h/'}", kinds.RealHeaders, "[]"},
		{"{http: 'http://h/{json:id}'}", kinds.RealHeaders, "[1 2]"},
		{"{file: out}", kinds.RealHeaders, "[]"},
		{"{file: 'out/{json:k}.txt'}", kinds.RealHeaders, "[2]"},
		{"{file: out.csv, csv: true}", kinds.RealHeaders, "[2]"},
		{"{stdout: true, csv: true}", kinds.RealHeaders, "[2]"},
		{"{file: out.parquet, columns: {id: int, k: int}}", kinds.RealHeaders, "[0 1 2 4]"},
		{"{s3: 's3://bucket/part-{n}.csv', csv: true}", kinds.RealHeaders, "[2]"},
		{"{s3: 's3://bucket/{id}'}", kinds.RealHeaders, "[]"},
		{"{s3: 's3://bucket/{key}'}", kinds.RealHeaders, "[0]"},
		{"{directory: out, name: '{id}'}", kinds.RealHeaders, "[]"},
		{"{directory: out, name: '{key}'}", kinds.RealHeaders, "[0]"},
		{"{directory: out, name: '{key}'}", kinds.UnknownHeaders, "[]"},
	} {
		text := "pipeline: p\ngraph: in -> out\nroles:\n  in: {tap: stdin}\n  out: {sink: " + tc.sink + "}\n"
		f, err := pipefile.Parse("/p/weir.yaml", []byte(text), nil, Resolve)
		if err != nil {
			t.Error(err)
			continue
		}
		rejectLines, err := kinds.RejectFuncOf(f.Roles["out"].Sink, tc.headers)
		var indices []int
		if err == nil && rejectLines != nil {
			for _, l := range rejectLines(&stream.Record{Out: stream.Out{Body: []byte(lines)}}) {
				indices = append(indices, l.Index)
			}
		}
		if got := fmt.Sprint(indices); got != tc.want || err != nil {
			t.Errorf("%s refuses the lines %s, want %s: %v", tc.sink, got, tc.want, err)
		}
	}
}

// A sink of numbered files retains the columns of its first rows, so it may reject a later record that it would accept by itself.
func TestSinkStubsRetainInferredColumns(t *testing.T) {
	rejectLines, err := kinds.RejectFuncOf(&kinds.Sink{File: "out-{n}.csv", CSV: true}, kinds.RealHeaders)
	if err != nil {
		t.Fatal(err)
	}
	countRejected := func(body string) int { return len(rejectLines(&stream.Record{Out: stream.Out{Body: []byte(body)}})) }
	if first, later := countRejected(strings.Repeat("{\"a\":1}\n", 10_000)), countRejected(`{"b":1}`); first != 0 || later != 1 {
		t.Errorf("it refuses %d of the first rows and %d with another field, want 0 and 1", first, later)
	}
}
