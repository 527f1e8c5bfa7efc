package plan_test

import (
	"testing"

	"weir/internal/connector/text"
	"weir/internal/pipefile"
	"weir/internal/plan"
)

func TestWhichBinaryValuesBecomeBuffers(t *testing.T) {
	for _, c := range []struct {
		input, role, output string
		want                text.BufferUse
	}{
		{"in.parquet", "{function: 'f.py:f'}", "out.jsonl", text.LongBuffers},
		{"in.parquet", "{function: 'f.mjs:f'}", "out.jsonl", text.AllBuffers},
		{"in.parquet", "{jq: 'select(.n)'}", "out.parquet", text.LongBuffers},
		{"in.parquet", "{jq: 'select(.n)'}", "out.parquet, types: infer", text.AllBuffers},
		{"in.parquet", "{jq: 'select(.n)'}", "out.jsonl", text.NoBuffers},
		{"in.jsonl", "{function: 'f.py:f'}", "out.parquet", text.NoBuffers},
	} {
		file := "pipeline: p\ngraph: in -> a -> out\nroles:\n  in: {tap: {file: " + c.input + "}}\n  a: " + c.role + "\n  out: {sink: {file: " + c.output + "}}\n"
		f, err := pipefile.Parse("/p/weir.yaml", []byte(file), nil, plan.Resolve)
		if err != nil {
			t.Fatal(err)
		}
		cfg := plan.New(f, plan.RunMode{}).TapConfig("in", plan.Blocks).Env.Text
		if got := text.NewFramingRule(cfg, text.FrameGrowingBlocks).Buffers; got != c.want {
			t.Errorf("%s -> %s -> %s: got %q, want %q", c.input, c.role, c.output, got, c.want)
		}
	}
}
