package docbuffer

import (
	"strings"
	"testing"
)

// marked returns text in which each "@ starts a reference of m.
func marked(m Marker, text string) []byte {
	return []byte(strings.ReplaceAll(text, `"@`, string(m[:])))
}

func TestResultsGetTheSpellingOfTheirSource(t *testing.T) {
	pipe := NewPipeMarker()
	for _, c := range []struct{ sent, python, parquet, postgres string }{
		{`"@Tp|2026-01-02T03:04:00.500000+00:00"`,
			`"2026-01-02T03:04:00.500000+00:00"`, `"2026-01-02 03:04:00.5+00"`, `"2026-01-02T03:04:00.5+00:00"`},
		{`"@TpEurope/Paris|2026-01-02T03:04:10+01:00"`, `"2026-01-02T03:04:10+01:00"`, `"2026-01-02 03:04:10+01:00"`, `"2026-01-02T03:04:10+01:00"`},
		{`"@tp|03:04:00.000010-02:00"`, `"03:04:00.000010-02:00"`, `"03:04:00.00001-02:00"`, `"03:04:00.00001-02"`},
		{`["@Np|9.50","@Np|100","@Np|-0.00"]`, `["9.50","100","-0.00"]`, `[9.5,100,-0.0]`, `[9.5,100,-0.0]`},
		{`["@Np|1.50E+3","@Np|1.0E-7","@Np|0.000010"]`, `["1.50E+3","1.0E-7","0.000010"]`, `[1500,0.00000010,0.000010]`, `[1500,0.00000010,0.000010]`},
		{`["@Np=null","@Np|-Infinity","@Np|1E+9999"]`, `[null,"-Infinity","1E+9999"]`, `["NaN","-Infinity",1E+9999]`, `["NaN","-Infinity",1E+9999]`},
		{`{"@Np|1.50":"@Fp|NaN","@Fp|NaN":1}`, `{"1.50":null,"NaN":1}`, `{"1.5":"NaN","NaN":1}`, `{"1.5":null,"NaN":1}`},
	} {
		for spelling, want := range map[Spelling]string{AsPython: c.python, AsParquet: c.parquet, AsPostgres: c.postgres} {
			for _, dropsTypes := range []bool{false, true} {
				reader := PipeReader{Marker: pipe, Spelling: spelling, DropsTypes: dropsTypes}
				text, s := reader.Read(marked(pipe, c.sent), nil, nil, 1)
				if got, err := AppendText(nil, text, s); string(got) != want || err != nil || s.HasTypedValues() == dropsTypes {
					t.Errorf("%s as %c: got %s with the JSON %s and error %v, want %s", c.sent, spelling, text, got, err, want)
				}
			}
		}
	}
}

func TestFieldThatIsPassedOnKeepsItsReference(t *testing.T) {
	pipe, m := NewPipeMarker(), NewMarker(1)
	input := marked(m, `{"a":["@Nq2=9.5"],"b":"@Np|9.50","c":"@Fg|NaN","d":"@PqPT90S=90000","e":"@Tz|2026-01-02T03:04:05Z"}`)
	sent := marked(pipe, `{"a":["@Np|9.50"],"b":"@Np|9.50","c":"@Fp|NaN","d":"@Pp|PT90S","e":"@Tp|2026-01-02T03:04:05+00:00"}`)
	for _, spelling := range []Spelling{AsPython, AsParquet, AsPostgres} {
		reader := PipeReader{Marker: pipe, Spelling: spelling}
		if got, _ := reader.Read(sent, input, NewSet(m.Buffer()), 2); string(got) != string(input) {
			t.Errorf("as %c: got %s, want %s", spelling, got, input)
		}
	}
}

func TestRestoreTypes(t *testing.T) {
	m := NewMarker(1)
	original := marked(m, `{"o":{"day":"@Dp|2026-01-02","n":{"@Lp|1":"@Nq2=9.5"}},"s":"2026-01-02","both":["@Np|1","1"]}`)
	for output, want := range map[string]string{
		`{"day":"2026-01-02","s":"2026-01-02","n":{"1":9.5}}`: `{"day":"@Dp|2026-01-02","s":"2026-01-02","n":{"@Lp|1":"@Nq2=9.5"}}`,
		`{"when":["2026-01-02"],"day":"2026-01-03"}`:          `{"when":["@Dp|2026-01-02"],"day":"2026-01-03"}`,
		`{"both":["1"],"other":"2026-01-02"}`:                 `{"both":["1"],"other":"2026-01-02"}`,
	} {
		got := NewSet(m.Buffer()).RestoreTypes([]byte(output), original, map[string][]string{"when": {"day"}})
		if string(got) != string(marked(m, want)) {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestTypesChangeNeitherIDNorSize(t *testing.T) {
	text, s, json := typedRow()
	body, header := Pack(text, nil, s)
	if Sum(body, text, s) != Sum([]byte(json), []byte(json), nil) {
		t.Error("the ID differs from that of the JSON")
	}
	if IsLongerThan(body, header, len(json)) || !IsLongerThan(body, header, len(json)-1) || MayLackText(body, header) {
		t.Errorf("the record does not count as its %d bytes of JSON", len(json))
	}
}

func FuzzPipeReader(f *testing.F) {
	f.Add(`{"@Np|1.50":["@Tp|2026-01-02T03:04:00.500000+00:00","@Np|1E+3","@Pp|PT1S"]}`, `{"a":"@PqPT1S=1"}`)
	f.Add(`"@Np|"]]"@Tp|."@`, `"@`)
	pipe, m := NewPipeMarker(), NewMarker(1)
	f.Fuzz(func(t *testing.T, sent, input string) {
		reader, s := PipeReader{Marker: pipe, Spelling: AsParquet}, NewSet(m.Buffer())
		text, added := reader.Read(marked(pipe, sent), marked(m, input), s, 1)
		if _, err := AppendText(nil, s.RestoreTypes(StripTypes(text), marked(m, input), nil), Union(s, added)); err != nil {
			t.Errorf("%q has no JSON: %v", text, err)
		}
	})
}
