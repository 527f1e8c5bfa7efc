package table

import (
	"strings"
	"testing"

	"weir/internal/base/fieldpath"
	"weir/internal/connector/file/write"
	"weir/internal/connector/store/storetest"
	"weir/internal/expr/jq"
	"weir/stream"
)

// A JSON path selects the same value for a column as it does for the key of a record.
func TestColumnPathsMatchKeyPaths(t *testing.T) {
	const line = "\ufeff" + `{"a.b":null,"a":{"b":1},"@t":0,"@t":"\u0041","x y":[5,{"z":true}],"c.d":2}` + "\r"
	for path, want := range map[string]string{"a.b": "", ".a.b": "1", "@t": "A", "x y.0": "5", `.["x y"][1].z`: "true", `c\.d`: "2"} {
		values, err := newValueExtractor([]Column{{Name: "c", JSON: path}, {Name: "raw"}}, nil, nil).extractValues(t.Context(), &Row{Body: []byte(line)})
		if err != nil {
			t.Fatal(err)
		}
		key := fieldpath.AppendCanonicalKey(nil, fieldpath.Parse(path).Find([]byte(line)))
		if string(values[0].Text) != want || string(key) != want || string(values[1].Text) != line[3:len(line)-1] {
			t.Errorf("json:%s is %q, as a key %q, want %q; the line is %q", path, values[0].Text, key, want, values[1].Text)
		}
	}
}

// The first rows are all inspected and later ones only sampled, but each row has the same weight in the counts.
func TestNullCountsAreSampledEvenly(t *testing.T) {
	s := WarnOfNullColumns(write.Discard(), []Column{{Name: "early", JSON: "a"}, {Name: "late", JSON: "b"}}, nil)
	rs := storetest.NumberedRecords(0, 1)
	rs[0].Body = []byte(strings.Repeat(`{"a":1,"B":1}`+"\n\n", nullWarningRows) + strings.Repeat(`{"b":1}`+"\n", 2*nullWarningRows))
	if err := s.Write(t.Context(), rs, stream.Seen{}); err != nil {
		t.Fatal(err)
	}
	got := s.(fieldpath.MissingCounter).Missing()
	if !got[0].Most() || got[1].Most() || got[1].Lines != 3*nullWarningRows || got[1].Near != "json:.B" {
		t.Errorf("counted %+v", got)
	}
}

func TestExtractJSONFields(t *testing.T) {
	const rejected, null = "refused", "NULL"
	for _, tc := range []struct{ path, line, want string }{
		{"a.b.c", `{"a":{"b":{"c":1}}}`, "1"},
		{"a.b.c", `{"a":{"b":{"c":1},"b.c":2}}`, "2"},
		{"a.b.c", `{"a":{"b.c":2},"a.b.c":3}`, "3"},
		{"a.b.c", `{"a.b":{"c":4}}`, null},
		{"a.b", `{"a":[1]}`, null},
		{"a.b", `{"a":"b"}`, null},
		{"a.", `{"a":{"":false}}`, "false"},
		{"a", ` {"a":1,"\u0061":"x\ty\ud83d\ude00"}` + "\r", "x\ty😀"},
		{"a", `{"a":1.50}`, "1.50"},
		{"a", `{"a":{"z":1,"b":"\n"}}`, `{"z":1,"b":"\n"}`},
		{`"]|\(1)<`, `{"\"]|\\(1)<":5}`, "5"},
		{"a", `{"a":1} x`, rejected},
		{"a", `{"a":1,"b":tru}`, rejected},
		{"a", "{\"a\":1,\"b\":\"\xff\"}", rejected},
		{"a", `[{"a":1}]`, rejected},
		{"a", ``, rejected},
		{"a", `{"a":1,"b":` + strings.Repeat("[", 100_000) + strings.Repeat("]", 100_000) + "}", rejected},
	} {
		values, err := newValueExtractor([]Column{{Name: "c", JSON: tc.path}}, nil, nil).extractValues(t.Context(), &Row{Body: []byte(tc.line)})
		got := null
		switch {
		case stream.IsPoison(err):
			got = rejected
		case err != nil:
			t.Fatal(err)
		case values[0].Kind != jq.Null:
			got = string(values[0].Text)
		}
		if got != tc.want {
			t.Errorf("json:%s of %.60s is %q, want %q", tc.path, tc.line, got, tc.want)
		}
	}
}
