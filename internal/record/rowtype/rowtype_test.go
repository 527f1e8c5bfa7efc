package rowtype

import (
	"bytes"
	"encoding/json"
	"regexp"
	"testing"

	"weir/internal/record/docbuffer"
)

func testRow(spelling docbuffer.Spelling) *Row {
	date, float := &Type{Value: docbuffer.Date}, &Type{Value: docbuffer.Float}
	return NewRow(spelling, map[string]*Type{
		"day": date, `a"b`: date, "x": float, "plain": nil,
		"price": {Value: docbuffer.Decimal, Detail: "2"},
		"took":  {Value: docbuffer.Duration, DetailOf: IntervalDetail},
		"user":  Struct(map[string]*Type{"born": date}),
		"byID":  Map(&Type{Value: docbuffer.Literal}, float),
	})
}

var referenceStart = regexp.MustCompile(`weir-typed:[0-9a-f]{16}`)

func TestMark(t *testing.T) {
	for _, c := range []struct {
		spelling   docbuffer.Spelling
		rows, want string
	}{
		{docbuffer.AsParquet, `{"plain":"2026-01-02","day":null,"x":1.0,"other":{"day":"NaN"}}`, ""},
		{docbuffer.AsParquet, `{"day":"1"}` + "\n" + `{"a\"b":[["2",null],[]]}`, `{"day":"Dq|1"}` + "\n" + `{"a\"b":[["Dq|2",null],[]]}`},
		{docbuffer.AsParquet, `{"x":[0.5,"NaN"],"price":9.5}`, `{"x":[0.5,"Fq|NaN"],"price":"Nq2=9.5"}`},
		{docbuffer.AsParquet, `{"user":[{"name":"a","born":"3"}],"byID":{"7":1.5}}`, `{"user":[{"name":"a","born":"Dq|3"}],"byID":{"Lq|7":1.5}}`},
		{docbuffer.AsPostgres, `{"x" : [1, 1e+20, 0.5]}`, `{"x" : ["Fg=1", 1e+20, 0.5]}`},
		{docbuffer.AsPostgres, `{"took":["-1 days +02:00:00.5","1 mon","3 days"]}`,
			`{"took":["Pg-P0DT79199.5S|-1 days +02:00:00.5","1 mon","PgP3DT0S|3 days"]}`},
	} {
		marked, buffers := testRow(c.spelling).Mark([]byte(c.rows), nil)
		if got := referenceStart.ReplaceAllString(string(marked), ""); c.want == "" && (got != c.rows || buffers != nil) || c.want != "" && got != c.want {
			t.Errorf("%s: got %s, want %s", c.rows, got, c.want)
		}
	}
}

func TestEachSpanHasItsOwnTypes(t *testing.T) {
	const row = `{"day":"1"}` + "\n"
	typed := testRow(docbuffer.AsParquet)
	marked, _ := MarkSpans([]Span{{len(row), typed}, {len(row), nil}, {1 << 30, typed}}, []byte(row+row+row), nil)
	const want = `{"day":"Dq|1"}` + "\n" + row + `{"day":"Dq|1"}` + "\n"
	if got := referenceStart.ReplaceAllString(string(marked), ""); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func FuzzMarkingKeepsTheText(f *testing.F) {
	f.Add([]byte(`{"day":["a\n",1],"x":[1,"NaN"],"took":"1 day 00:00:01","user":{"born":true},"byID":{"1":2}}`))
	f.Add([]byte(`{"day":[,{"user":`))
	f.Fuzz(func(t *testing.T, row []byte) {
		marked, buffers := testRow(docbuffer.AsPostgres).Mark(row, nil)
		if got := buffers.Untyped(marked); json.Valid(row) && (!json.Valid(marked) || !bytes.Equal(got, row)) {
			t.Errorf("%s became %s, whose text is %s", row, marked, got)
		}
	})
}
